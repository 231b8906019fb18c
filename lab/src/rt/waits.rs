//! Describes where the threads of a failed run wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::task::{FOR_REPLY, Task, short};

/// A wait for a lock is reported once it has lasted this long.
const LONG: Duration = Duration::from_millis(100);

/// The threads of a run, by id.
pub(super) type Tasks = BTreeMap<u64, Arc<Task>>;

/// Describes each lock that threads have long been waiting for. The text gives the source line that
/// took the lock, what the holder is doing, and the lines that wait for the lock. It is empty if
/// there is no such lock.
pub(super) fn describe_lock_waits(tasks: &Tasks, now: Duration) -> String {
    let mut awaited: BTreeMap<(u64, String), BTreeSet<String>> = BTreeMap::new();
    for task in tasks.values() {
        if let Some((wait, since)) = task.state.lock().wait
            && let Some(holder) = wait.holder.filter(|_| now.saturating_sub(since) >= LONG)
        {
            awaited.entry((holder.task, short(holder.at))).or_default().insert(short(wait.at));
        }
    }
    let describe = |((holder, taken_at), lines): ((u64, String), BTreeSet<String>)| {
        let holder = tasks.get(&holder)?;
        Some(format!(
            "the lock taken at {taken_at}\n    is held by {holder}, which {}\n    and is awaited at {}",
            activity(holder),
            Vec::from_iter(lines).join(", ")
        ))
    };
    list("Threads wait for locks:", awaited.into_iter().filter_map(describe))
}

/// Looks for a lock that a thread holds during an RPC, while other threads have long been waiting
/// for it. Returns a message with the source line that took the lock.
pub(super) fn lock_held_in_call(tasks: &Tasks, now: Duration) -> Option<String> {
    let wait_of = |task: &Arc<Task>| task.state.lock().wait;
    let long_waits = tasks.values().filter_map(wait_of).filter(|(_, since)| now >= *since + LONG);
    let mut holders = long_waits.filter_map(|(wait, _)| wait.holder);
    let is_in_call = |id| tasks.get(&id).and_then(wait_of).is_some_and(|it| it.0.what == FOR_REPLY);
    let holder = holders.find(|holder| is_in_call(holder.task))?;
    Some(format!("the lock taken at {} is held during a call", short(holder.at)))
}

/// What each thread does.
pub(super) fn describe_threads(tasks: &Tasks) -> String {
    list("All threads:", tasks.values().map(|task| format!("{task} {}", activity(task))))
}

fn activity(task: &Task) -> String {
    let state = task.state.lock();
    match state.wait {
        Some((wait, _)) => format!("{} at {}", wait.what, short(wait.at)),
        None => format!("was last seen at {}", short(state.last_seen)),
    }
}

/// Formats `items` as a list under `heading`. Equal items are listed once, with their count.
fn list(heading: &str, items: impl Iterator<Item = String>) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for item in items {
        *counts.entry(item).or_default() += 1;
    }
    if counts.is_empty() {
        return String::new();
    }
    let line = |(item, count): (String, usize)| match count {
        1 => format!("\n  {item}"),
        _ => format!("\n  {count} times: {item}"),
    };
    format!("\n{heading}{}", counts.into_iter().map(line).collect::<String>())
}
