//! Reads a process's use of processor, memory and disk from `/proc`. A missing value counts as 0.

use std::time::Duration;

/// The kernel reports processor time in ticks of this length.
const TICK_MILLIS: u64 = 10;

/// The resident memory of a process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Resident {
    pub(crate) anonymous_bytes: u64,
    /// Mapped files: the program and the snapshot.
    pub(crate) file_bytes: u64,
}

fn read(pid: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

/// User and system time: fields 14 and 15 of `stat`.
pub(crate) fn cpu_time(pid: u32) -> Duration {
    let stat = read(pid, "stat");
    // Field 2 is the name in parentheses, which may contain spaces.
    let after_name = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let fields = after_name.split_whitespace().skip(11).take(2);
    let ticks: u64 = fields.filter_map(|field| field.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * TICK_MILLIS)
}

pub(crate) fn resident(pid: u32) -> Resident {
    let status = read(pid, "status");
    let bytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        let kib = line.split_whitespace().next().and_then(|number| number.parse::<u64>().ok());
        kib.unwrap_or(0) << 10
    };
    Resident { anonymous_bytes: bytes("RssAnon:"), file_bytes: bytes("RssFile:") }
}

/// The bytes that the process has caused to be written to disk.
pub(crate) fn written_bytes(pid: u32) -> u64 {
    let io = read(pid, "io");
    let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    bytes.and_then(|bytes| bytes.parse().ok()).unwrap_or(0)
}
