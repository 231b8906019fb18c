//! Checks that at feature level 5, two groups produce the same log entries, replies and snapshots as release 0.5.0.

use super::level_three::replay;
use super::*;

#[test]
fn the_entries_answers_and_snapshots_of_two_groups_are_as_released() {
    assert_eq!(replay(Level::FIVE), 0x0665_4174_9392_fd86);
}
