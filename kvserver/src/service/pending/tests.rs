//! What follows from each reply.

use oarlock_keyspace::Bytes;

use super::*;

const LEADER: Leader = (1, Some(PeerId(1)));

/// A write that was sent so many times, each time to another leader.
fn sent(attempts: u32) -> PendingRequest {
    let key = Bytes::from(b"k");
    let mut request = PendingRequest::new(vec![Op::GetDel { key }], Box::new(drop));
    (1..=attempts).for_each(|attempt| send(&mut request, attempt));
    request
}

fn send(request: &mut PendingRequest, attempt: u32) {
    let leader = (Term::from(attempt), LEADER.1);
    let sent = request.begin_attempt(leader, &Arc::new(RequestIds::new()));
    assert!(matches!(sent, Attempt::Send(_, number) if number == attempt));
}

#[test]
fn lack_of_room_ends_only_requests_that_were_not_executed() {
    for refusal in [KvReply::Busy, KvReply::NoSpace] {
        let refusal = || Some(refusal.clone());
        assert!(matches!(sent(1).on_reply(1, refusal()), Next::End(Err(_))));
        let mut lost = sent(1);
        assert_eq!(lost.on_reply(1, None), Next::Retry(PAUSE));
        send(&mut lost, 2);
        assert_eq!(lost.on_reply(2, refusal()), Next::Retry(PAUSE));
        // The first attempt is still under way, perhaps to a leader that is gone for good.
        assert_eq!(sent(2).on_reply(2, refusal()), Next::Retry(PAUSE));
    }
}

#[test]
fn a_leader_is_not_asked_again_while_its_reply_is_awaited() {
    let ids = Arc::new(RequestIds::new());
    let not_leader = || Some(KvReply::NotLeader { leader: None });
    let mut request = sent(2);
    request.on_reply(1, not_leader());
    let last = (2, LEADER.1);
    assert!(matches!(request.begin_attempt(last, &ids), Attempt::UnderWay));
    request.on_reply(2, not_leader());
    assert!(matches!(request.begin_attempt(last, &ids), Attempt::Send(_, 3)));
}

#[test]
fn an_attempt_whose_answers_are_forgotten_does_not_end_an_earlier_one() {
    let mut request = sent(2);
    let forgotten = || Some(KvReply::Refused(Refused::Forgotten));
    assert_eq!(request.on_reply(2, forgotten()), Next::Wait);
    let unknown = ExecuteError::UnknownResult { id: None, term: 2 };
    assert_eq!(request.on_reply(1, forgotten()), Next::End(Err(unknown)));
}

#[test]
fn a_request_begins_again_only_if_no_attempt_was_executed() {
    let no_session = || Some(KvReply::Refused(Refused::NoSession { renew_at: 7 }));
    let mut request = sent(2);
    assert_eq!(request.on_reply(1, no_session()), Next::Wait);
    assert_eq!(request.on_reply(2, no_session()), Next::Retry(Duration::ZERO));
    assert!(request.number.is_none());
    let mut request = sent(2);
    assert_eq!(request.on_reply(1, None), Next::Retry(PAUSE));
    assert!(matches!(request.on_reply(2, no_session()), Next::End(Err(_))));
}
