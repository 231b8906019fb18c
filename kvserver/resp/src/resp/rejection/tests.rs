//! Which commands belong to a rejected pipeline.

use super::*;

#[test]
fn rejection_covers_commands_that_follow_without_a_pause_for_a_limited_time() {
    let mut rejected = RejectedPipeline::new(CommandError::Syntax, 100);
    assert!(rejected.covers(99) && !rejected.covers(100));
    let now = Instant::now();
    assert!(!rejected.continues(now));
    rejected.extend(150, now, now);
    assert!(rejected.covers(149) && !rejected.covers(150));
    assert!(rejected.continues(now + PAUSE_MAX / 2) && !rejected.continues(now + PAUSE_MAX));
    let last = (1..=100).map(|n| now + PAUSE_MAX / 2 * n).find(|&now| {
        let continues = rejected.continues(now);
        rejected.extend(150, now, now);
        !continues
    });
    assert_eq!(last, Some(now + DURATION_MAX), "a connection that is always busy is served again");
    rejected.extend(150 + REJECTED_BYTES_MAX, now, now);
    assert!(rejected.covers(99 + REJECTED_BYTES_MAX) && !rejected.covers(100 + REJECTED_BYTES_MAX));
}
