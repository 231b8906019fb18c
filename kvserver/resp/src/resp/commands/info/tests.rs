//! The formatting of sizes with human-readable units.

use super::human;

#[test]
fn sizes_are_formatted_with_human_readable_units() {
    assert_eq!(human(0), "0B");
    assert_eq!(human(1023), "1023B");
    assert_eq!(human(1536), "1.5K");
    assert_eq!(human(3 << 30), "3.0G");
    assert_eq!(human(5 << 40), "5.0T");
}
