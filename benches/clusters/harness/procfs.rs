//! Reads a process's processor time from `/proc`. A missing value counts as 0.

use std::time::Duration;

use oarlock_processes::Process;

/// The kernel reports processor time in ticks of this length.
const TICK_MILLIS: u64 = 10;

/// User and system time: fields 14 and 15 of `stat`.
pub(crate) fn cpu_time(process: &Process) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.id())).unwrap_or_default();
    // Field 2 is the name in parentheses, which may contain spaces.
    let after_name = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let fields = after_name.split_whitespace().skip(11).take(2);
    let ticks: u64 = fields.filter_map(|field| field.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * TICK_MILLIS)
}
