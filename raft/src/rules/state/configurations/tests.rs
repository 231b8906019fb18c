//! The configuration in force while the log grows, is truncated and compacted.

use super::*;

fn of(voters: u64) -> Configuration {
    Configuration::of_voters((1..=voters).map(PeerId))
}

/// No stored configuration, and two in the log: two voters at index 2, and three at index 5.
fn two_in_log() -> Configurations {
    let mut configurations = Configurations::new(None, of(1));
    for (index, voters) in [(2, 2), (5, 3)] {
        let tag = EntryKind::Configuration.tag();
        let data = of(voters).encode().into();
        let entry = Entry { id: EntryId::new(index, 1), tag, data };
        assert_eq!(configurations.appended(&entry), Ok(true));
    }
    configurations
}

#[test]
fn the_latest_configuration_in_the_log_is_in_force_until_it_is_truncated() {
    let mut configurations = two_in_log();
    assert_eq!((configurations.latest(), configurations.latest_index()), (&of(3), 5));
    assert!(!configurations.truncated_from(6), "it is still there");
    assert!(configurations.truncated_from(4));
    assert_eq!((configurations.latest(), configurations.latest_index()), (&of(2), 2));
    assert!(configurations.truncated_from(1) && !configurations.is_stored());
    assert_eq!((configurations.latest(), configurations.latest_index()), (&of(1), 0));
}

#[test]
fn a_snapshot_gets_the_configuration_at_its_last_entry_not_the_latest() {
    let mut configurations = two_in_log();
    let voters = |index| configurations.at(index).voters().len();
    assert_eq!([1, 2, 4, 5, 6].map(voters), [1, 2, 2, 3, 3]);
    configurations.compacted(4);
    assert_eq!((configurations.at(4), configurations.latest()), (&of(2), &of(3)));
    configurations.compacted(7);
    assert_eq!((configurations.latest(), configurations.latest_index()), (&of(3), 0));
    assert!(configurations.is_stored());
}

#[test]
fn an_installed_snapshot_sets_the_base_and_later_configurations_follow_the_log() {
    let mut kept = two_in_log();
    kept.installed(4, of(7), true);
    assert_eq!((kept.at(4), kept.latest()), (&of(7), &of(3)));
    let mut dropped = two_in_log();
    dropped.installed(4, of(7), false);
    assert_eq!((dropped.latest(), dropped.latest_index()), (&of(7), 0));
}
