//! A hash of log entries, replies and snapshots. Tests compare it with the hash that a released version produced, to
//! show that the formats have not changed.

use oarlock_kvserver::Level;

use super::level_three::replay;

/// The digest of the same generated log at each released level. A release adds a row.
const RELEASED: [(Level, u64); 3] = [
    (Level::THREE, 0x8269_6b27_08f1_2b41),
    (Level::FOUR, 0x7133_f188_eca5_a545),
    (Level::FIVE, 0x0665_4174_9392_fd86),
];

#[test]
fn the_entries_answers_and_snapshots_of_two_groups_are_as_released() {
    for (level, released) in RELEASED {
        assert_eq!(replay(level), released, "at level {level}");
    }
}

/// FNV-1a, which no version of Rust changes.
pub(super) struct Digest(pub(super) u64);

impl Digest {
    pub(super) fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
    }
}
