//! Finds out which calls return while a group is down.

use std::time::Duration;

use crate::rt;
use crate::shards::GroupId;
use crate::simulated::Sharded;

/// If no call has returned for this long, the remaining calls are taken to be blocked.
pub(super) const SILENCE: Duration = Duration::from_secs(2);

/// Returns the keys that are served while `group` is down, in ascending order.
///
/// Crashes the group, and runs `check` for each of the keys `0..keys` at once. A key counts as served
/// if its check returns before [`SILENCE`] sets in. Then restarts the group, so that the remaining
/// checks return too.
pub(super) fn served_without(
    cluster: &Sharded,
    group: GroupId,
    keys: usize,
    check: impl Fn(usize) + Sync,
) -> Vec<usize> {
    cluster.crash_group(group);
    let (on_checked, checked) = rt::channel();
    rt::scope(|scope| {
        for key in 0..keys {
            let check = &check;
            let on_checked = &on_checked;
            scope.spawn(move || {
                check(key);
                on_checked.send(key).expect("the test holds the other end");
            });
        }

        let mut served: Vec<_> =
            std::iter::from_fn(|| checked.recv_timeout(SILENCE).ok()).collect();
        served.sort_unstable();
        cluster.start_group(group);
        served
    })
}
