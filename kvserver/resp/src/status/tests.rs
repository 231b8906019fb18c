//! The texts that are made from a status: its fields, and the reason why there is no leader.

use super::*;

fn member(id: u64, silence: Option<u64>) -> MemberStatus {
    MemberStatus {
        id: PeerId(id),
        role: MemberRole::Voter,
        peer_addr: None,
        client_addr: None,
        match_index: silence.map(|_| 3),
        last_contact: silence.map(Duration::from_millis),
    }
}

fn status(role: NodeRole, leader: Option<u64>) -> NodeStatus {
    NodeStatus {
        id: PeerId(1),
        role,
        term: 7,
        leader: leader.map(PeerId),
        commit_index: 3,
        last_applied: 3,
        last_index: 4,
        first_index: 1,
        raft_state_bytes: 10,
        has_room: true,
        trouble: None,
        write_takes: Duration::ZERO,
        keys: 2,
        data_bytes: 5,
        sessions: 1,
        members: vec![member(1, None), member(2, Some(4100)), member(3, Some(20))],
    }
}

#[test]
fn reason_names_the_silent_members() {
    let why = |role, leader| status(role, leader).why_no_leader(Duration::from_secs(1));
    assert_eq!(why(NodeRole::Leader, Some(1)), "2 of 3 voters reachable, need 2 (n2 silent 4.1s)");
    assert_eq!(
        why(NodeRole::Candidate, None),
        "n1 is candidate in term 7 and knows none; 2 of 3 voters must reach each other"
    );
    assert_eq!(why(NodeRole::Follower, Some(3)), "n3 leads term 7 and does not answer");
}

#[test]
fn reason_names_the_full_disk_of_the_leader() {
    let status = NodeStatus { has_room: false, ..status(NodeRole::Leader, Some(1)) };
    let why = status.why_no_leader(Duration::from_secs(1));
    assert!(why.starts_with("n1 leads term 7, but its disk is full"), "{why}");
}

#[test]
fn the_text_has_a_line_for_each_fact_and_member() {
    let text = status(NodeRole::Leader, Some(1)).to_string();
    assert!(text.contains("role:leader\nterm:7\nleader:n1\n"), "{text}");
    assert!(text.contains("member_n1:addr=unknown,role=voter\n"), "{text}");
    assert!(
        text.contains("member_n3:addr=unknown,role=voter,match_index=3,last_contact_ms=20\n"),
        "{text}"
    );
}

#[test]
fn a_leader_with_a_majority_is_reported_as_busy_rather_than_missing() {
    let second = Duration::from_secs(1);
    let leader = status(NodeRole::Leader, Some(1));
    assert!(leader.is_leader_busy(None, second));
    assert!(!leader.is_leader_busy(None, second / 100), "both followers are silent");

    let follower = status(NodeRole::Follower, Some(3));
    assert!(follower.is_leader_busy(Some(PeerId(3)), second));
    assert!(!follower.is_leader_busy(None, second), "the call to the leader has failed");
    assert!(!status(NodeRole::Candidate, None).is_leader_busy(None, second));
}
