//! Checks that a slot migration at feature level 1 writes the same bytes as release 0.1.0.

use super::digests::Digest;
use super::*;

/// This covers every encoding of a migration. The log entries contain its pages and cursors, and the snapshots contain
/// its phases and the replies to its steps.
#[test]
fn the_entries_and_snapshots_of_a_move_are_as_released() {
    let key = |number: u64| format!("{TAG}{}", number % 23).as_str().into();
    let write = |number: u64| match number % 4 {
        0 => Op::Del { keys: vec![key(number)] },
        1 => Op::Put { key: key(number), value: vec![7; number as usize].into() },
        _ => Op::SetExpiring {
            key: key(number),
            value: "v".into(),
            condition: Condition::Always,
            get: false,
            expiry: Expiry::AfterMillis(number * 10),
        },
    };

    let mut groups = TwoGroups::new();
    groups.apply(FIRST, (0..23).map(write).collect());
    let mut digest = Digest(0);
    let mut number = 0;
    groups.migrate(200, |groups, _| {
        number += 5;
        groups.now += Duration::from_millis(7);
        groups.execute_with_id(FIRST, write(number), Some(Numbering::new(number % 3).next(number)));
        digest.write(&groups.first.machine.to_bytes());
        digest.write(&groups.second.machine.to_bytes());
    });

    for entry in groups.first.log.iter().chain(&groups.second.log) {
        digest.write(&entry.data);
    }
    assert_eq!(digest.0, 0x3c42_5795_9db8_9733);
}
