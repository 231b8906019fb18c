//! Reads a process's use of processor, memory and disk from `/proc`. A missing value counts as 0.

use std::time::Duration;

use oarlock_processes::Process;

/// The kernel reports processor time in ticks of this length.
const TICK_MILLIS: u64 = 10;

/// The resident memory of a process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Resident {
    pub(crate) anonymous_bytes: u64,
    /// Mapped files: the program and the snapshot.
    pub(crate) file_bytes: u64,
}

fn read(process: &Process, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{}/{file}", process.id())).unwrap_or_default()
}

/// User and system time: fields 14 and 15 of `stat`.
pub(crate) fn cpu_time(process: &Process) -> Duration {
    let stat = read(process, "stat");
    // Field 2 is the name in parentheses, which may contain spaces.
    let after_name = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let fields = after_name.split_whitespace().skip(11).take(2);
    let ticks: u64 = fields.filter_map(|field| field.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * TICK_MILLIS)
}

pub(crate) fn resident(process: &Process) -> Resident {
    let bytes = |name| process.status_field(name).unwrap_or(0) << 10;
    Resident { anonymous_bytes: bytes("RssAnon"), file_bytes: bytes("RssFile") }
}

/// The bytes that the process has caused to be written to disk.
pub(crate) fn written_bytes(process: &Process) -> u64 {
    let io = read(process, "io");
    let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    bytes.and_then(|bytes| bytes.parse().ok()).unwrap_or(0)
}
