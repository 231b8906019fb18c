//! Knows the keys in which the workers of job queues keep their books. A full store takes writes to these keys
//! from its reserve.
//!
//! A worker registers, locks its job and records the result with the same commands by which producers add data.
//! Only the names of the keys tell the two apart. No name here holds waiting jobs. The names belong to the level.

/// A key is of the books if it has one of these parts. A library may put a prefix before its names.
const PARTS: &[&str] = &[
    // RQ.
    ":intermediate:first_seen:",
    // Celery.
    "_kombu.",
    "celery-task-meta-",
    "celery-taskset-meta-",
    ".reply.celery.pidbox",
    // Sidekiq.
    "stat:failed",
    "stat:processed",
];

/// So is a key that ends with one of these.
const ENDINGS: &[&str] = &[
    // Celery.
    "unacked",
    "unacked_index",
    "unacked_mutex",
    // BullMQ.
    ":lock",
    ":meta",
    ":stalled-check",
];

/// So are these keys of Sidekiq.
const NAMES: &[&str] = &["dead", "retry"];

/// So is each key of RQ, unless it holds waiting jobs and so goes on with one of these.
const RQ_QUEUES: &[&str] = &["deferred:", "queue:", "rl:", "scheduled:"];

/// No such key is longer.
const KEY_BYTES_MAX: usize = 1024;

/// Whether there are `keys`, and all of them are of the books.
pub(crate) fn are_books(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> bool {
    let mut keys = keys.into_iter().peekable();
    keys.peek().is_some() && keys.all(|key| is_of_books(key.as_ref()))
}

/// Whether the command with these `words` takes a job off the running or the scheduled ones. The rest of its
/// transaction may put that job, or those that depend on it, into a queue.
pub(crate) fn moves_job_on(words: &[impl AsRef<[u8]>]) -> bool {
    let [name, key, ..] = words else { return false };
    let key = key.as_ref();
    name.as_ref().eq_ignore_ascii_case(b"zrem")
        && (key.starts_with(b"rq:wip:")
            || key.starts_with(b"rq:scheduled:")
            || key.ends_with(b"unacked_index"))
}

fn is_of_books(key: &[u8]) -> bool {
    key.len() <= KEY_BYTES_MAX
        && str::from_utf8(key).is_ok_and(|key| {
            let holds_no_jobs = |name: &str| !RQ_QUEUES.iter().any(|it| name.starts_with(it));
            NAMES.contains(&key)
                || key.strip_prefix("rq:").is_some_and(holds_no_jobs)
                || ENDINGS.iter().any(|ending| key.ends_with(ending))
                || PARTS.iter().any(|part| key.contains(part))
        })
}
