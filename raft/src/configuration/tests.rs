//! Majorities, membership changes, and the first entry of a new cluster.

use super::*;

fn of(voters: std::ops::Range<u64>) -> Configuration {
    Configuration::of_voters(voters.map(PeerId))
}

fn set(ids: &[u64]) -> BTreeSet<PeerId> {
    ids.iter().copied().map(PeerId).collect()
}

#[test]
fn a_majority_is_more_than_half() {
    for (size, needed) in [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3)] {
        let configuration = of(0..size);
        assert!(configuration.has_majority(|p| p.0 < needed), "{needed} of {size}");
        assert!(!configuration.has_majority(|p| p.0 + 1 < needed), "{} of {size}", needed - 1);
    }
    assert!(!of(0..0).has_majority(|_| true), "no voters are no majority");
}

#[test]
fn the_majority_value_is_the_median() {
    assert_eq!(of(0..3).majority_value(|p| [7, 9, 3][p.0 as usize]), 7);
    assert_eq!(of(0..4).majority_value(|p| [7, 9, 3, 1][p.0 as usize]), 3);
    assert_eq!(of(0..1).majority_value(|_| 5), 5);
}

#[test]
fn a_joint_configuration_needs_both_majorities() {
    let joint = Configuration { outgoing: of(3..6).voters, ..of(0..3) };
    assert!(!joint.has_majority(|p| p.0 < 3));
    assert!(joint.has_majority(|p| p.0 % 3 < 2));
    assert_eq!(joint.majority_value(|p| p.0), 1);
}

#[test]
fn a_learner_becomes_a_voter_in_two_steps_and_the_replaced_voter_retires() {
    let learning = of(1..4).with_learner(PeerId(4), "d".to_owned());
    assert!(learning.is_learner(PeerId(4)) && learning.has_majority(|p| p.0 < 3));
    assert!(!learning.has_majority(|p| p.0 > 2), "a learner counts in nothing");
    let joint = learning.joint(set(&[1, 2, 4]), &BTreeSet::new());
    assert!(joint.is_joint() && joint.is_voter(PeerId(3)) && joint.is_voter(PeerId(4)));
    assert!(!joint.has_majority(|p| p.0 == 1 || p.0 == 4), "no majority of the old ones");
    assert_eq!(joint.to_string(), "{1,2,4}&{1,2,3}");
    let settled = joint.settled();
    assert!(!settled.is_joint() && settled.is_retired(PeerId(3)));
    assert_eq!(settled.members(), set(&[1, 2, 4]));
    assert_eq!(settled.address(PeerId(4)), Some("d"));
}

#[test]
fn removing_a_learner_needs_no_joint_configuration() {
    let learning = of(1..4).with_learner(PeerId(4), "d".to_owned());
    let left = learning.joint(set(&[1, 2, 3]), &set(&[4]));
    assert_eq!(left, of(1..4));
}

#[test]
fn a_configuration_survives_encoding_and_decoding() {
    let one = of(1..4).with_learner(PeerId(4), "host:1".to_owned());
    for configuration in [one.joint(set(&[1, 4]), &set(&[])), one, of(0..0)] {
        assert_eq!(Configuration::decode(&configuration.encode()).unwrap(), configuration);
    }
}

#[test]
fn an_inconsistent_configuration_is_refused() {
    let learner_and_voter = Configuration { learners: set(&[1]), ..of(1..4) };
    let only_old = Configuration { outgoing: set(&[1]), ..Configuration::default() };
    let stranger = Configuration { addresses: [(PeerId(9), String::new())].into(), ..of(1..4) };
    let undead = Configuration { retired: set(&[1]), ..of(1..4) };
    for wrong in [learner_and_voter, only_old, stranger, undead] {
        let error = Configuration::decode(&wrong.encode()).unwrap_err();
        assert!(error.to_string().contains("contradict"), "{error}");
    }
}

fn entry(index: u64, kind: EntryKind, data: &[u8]) -> Entry {
    Entry { id: EntryId::new(index, 3), tag: kind.tag(), data: data.into() }
}

/// Bootstraps a new cluster from the snapshot and entries of node 2, which is in term 5. Returns
/// the id of the new configuration entry, its voters, and its retired members.
fn begun(
    snapshot: Option<&SnapshotMeta>,
    entries: &[Entry],
    first: u64,
) -> Result<(EntryId, String, Vec<u64>), String> {
    let first = (PeerId(first), "here".to_owned());
    let entry = first_of_new_cluster((PeerId(2), 5), snapshot, entries, first);
    let entry = entry.map_err(|error| error.to_string())?;
    assert_eq!(entry.tag, EntryKind::Configuration.tag());
    let members = Configuration::decode(&entry.data).unwrap();
    let retired = members.retired().iter().map(|peer| peer.0).collect();
    Ok((entry.id, members.to_string(), retired))
}

#[test]
fn a_new_cluster_has_one_voter_and_retires_all_former_members() {
    let of = |ids: &[u64]| Configuration::of_voters(ids.iter().copied().map(PeerId)).encode();
    let meta = |configuration| SnapshotMeta { last_included: EntryId::new(7, 2), configuration };
    let snapshot = meta(of(&[1, 2, 3]));
    let expected =
        |index, retired: &[u64]| Ok((EntryId::new(index, 6), "{9}".to_owned(), retired.to_vec()));
    assert_eq!(begun(Some(&snapshot), &[], 9), expected(8, &[1, 2, 3]));
    let log = [
        entry(8, EntryKind::Configuration, &of(&[1, 2, 4])),
        entry(9, EntryKind::Configuration, &of(&[2, 4, 5])),
        entry(10, EntryKind::Command, b"x"),
    ];
    assert_eq!(begun(Some(&snapshot), &log, 9), expected(11, &[2, 4, 5]));

    // The log has no configuration entry yet, so node 2 knows of no member but itself.
    assert_eq!(begun(None, &[entry(1, EntryKind::Command, b"x")], 9), expected(2, &[2]));
    let error = begun(Some(&snapshot), &log, 4).unwrap_err();
    assert!(error.contains("node 4 was a member") && error.contains("6 is free"), "{error}");
    let strange = meta(b"?".as_slice().into());
    assert!(begun(Some(&strange), &[], 9).unwrap_err().contains("cannot be read"));
}
