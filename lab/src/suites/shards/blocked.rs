//! Finds out which calls return while a group is down.

use std::time::Duration;

use crate::harness::ShardCluster;
use crate::rt;
use crate::shards::GroupId;
use crate::suites::common::by_time;

/// If no call has returned for this long, the remaining calls are taken to be blocked.
pub(super) const SILENCE: Duration = Duration::from_secs(2);

/// In real time, the longest that a call for an available key may take when many new clerks start
/// at once.
const SLOW_CALL_MAX: Duration = Duration::from_secs(20);

/// Returns the keys that are served while `group` is down, in ascending order.
///
/// Crashes the group, and runs `check` for each of the keys `0..keys` at once. Collects the keys
/// whose checks return, until no check has returned for [`SILENCE`]. In real time, it waits longer
/// for each of the first `awaited` results. Then restarts the group, so that the blocked checks
/// return too.
pub(super) fn served_without(
    cluster: &ShardCluster,
    group: GroupId,
    keys: usize,
    awaited: usize,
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

        let silence =
            |count| if count < awaited { by_time(SILENCE, SLOW_CALL_MAX) } else { SILENCE };
        let mut served = Vec::new();
        while let Ok(key) = checked.recv_timeout(silence(served.len())) {
            served.push(key);
        }
        served.sort_unstable();
        cluster.start_group(group);
        served
    })
}
