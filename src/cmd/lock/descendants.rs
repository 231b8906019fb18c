//! The processes that descend from this one, whatever their process group or session.

use std::{fs, io};

use oarlock_cli::output;
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{self, Pid, Signal, WaitOptions};

/// The processes about which the user has already been warned that signalling them is not permitted. Each is reported
/// only once.
static REPORTED: Mutex<Vec<Pid>> = Mutex::new(Vec::new());

/// Makes this process a subreaper: orphaned descendants become its children, so none can escape.
pub(super) fn adopt_orphans() -> io::Result<()> {
    Ok(process::set_child_subreaper(Some(process::getpid()))?)
}

/// Sends `signal` to all descendants. Parents are signalled before their children: a shell that saw its child exit
/// first would start its next command.
pub(super) fn signal_all(signal: Signal) {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    let mut others: Vec<(Pid, Pid)> = pids.filter_map(|pid| Some((pid, parent_of(pid)?))).collect();
    let mut parents = vec![process::getpid()];
    while let Some(parent) = parents.pop() {
        for (child, _) in others.extract_if(.., |(_, its_parent)| *its_parent == parent) {
            signal_one(child, signal);
            parents.push(child);
        }
    }
}

/// Sends `signal` to the process `pid`, if it still exists. If permission is denied, as it is for a command run by
/// `sudo`, warns the user once per process. Never blocks.
pub(super) fn signal_one(pid: Pid, signal: Signal) {
    if process::kill_process(pid, signal) != Err(Errno::PERM) {
        return;
    }
    let mut reported = REPORTED.lock();
    if reported.contains(&pid) {
        return;
    }
    reported.push(pid);

    let pid = pid.as_raw_pid();
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
    let text = format!(
        "oarlock: not permitted to signal process {pid} ({}), which runs as another user and can \
         outlive the lock; waiting for it. End it with `sudo kill {pid}`, and next time run \
         `oarlock lock` as that user",
        name.trim_end()
    );
    // Print from another thread, because a write to standard error may block. If no thread can be started, the message
    // is dropped.
    let _ = Thread::optional("remark").spawn_detached(move || output::remark(text));
}

/// Kills all descendants, and returns when none is left.
pub(super) fn kill_all() {
    loop {
        signal_all(Signal::KILL);
        if matches!(process::wait(WaitOptions::empty()), Err(Errno::CHILD)) {
            return;
        }
    }
}

fn parent_of(pid: Pid) -> Option<Pid> {
    let stat = fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
    // "pid (name) state parent …", where the name may hold any byte.
    let behind_name = str::from_utf8(stat.rsplit(|byte| *byte == b')').next()?).ok()?;
    Pid::from_raw(behind_name.split_whitespace().nth(1)?.parse().ok()?)
}
