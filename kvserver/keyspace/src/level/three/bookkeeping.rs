//! Recognises the *bookkeeping keys*, in which job queue workers record their progress. A full store still accepts
//! writes to these keys, as long as they fit into the *reserve*: extra space above the store's limit.
//!
//! A command that [advances a job](advances_job) is accepted even if the reserve is used up, because refusing it would
//! lose that job.
//!
//! A worker registers itself, locks its job and records the result with the same commands that producers use to add
//! data. Only the key names, or the fields of a job, distinguish a worker's commands from a producer's. The names in
//! this file decide which log entries are refused, so they are part of the feature level and must not change.

use super::reserve::{Full, Reserve};
use crate::bytes::Bytes;
use crate::commands::spec::Spec;
use crate::level::Level;

/// A key that contains one of these is a bookkeeping key. They match anywhere, because a library may add a prefix.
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

/// A key that ends with one of these is a bookkeeping key.
const ENDINGS: &[&str] = &[
    // Celery.
    "unacked",
    // BullMQ.
    ":stalled-check",
];

/// Every key that begins with `rq:` is a bookkeeping key, unless one of these follows: those keys hold waiting jobs.
const RQ_QUEUES: &[&str] = &["deferred:", "queue:", "rl:", "scheduled:"];

/// A longer key is never a bookkeeping key.
const KEY_BYTES_MAX: usize = 1024;

/// The maximum length of a lock token, a task's delivery tag or a queue name.
const TOKEN_BYTES_MAX: usize = 256;

/// The length of the nonce in the name of a Sidekiq process, which is `HOST:PID:NONCE`.
const NONCE_DIGITS: usize = 12;

/// A Sidekiq producer pushes a new job within this many seconds of creating it. If the job is older, a worker is taken
/// to be requeuing a job that the store has already accepted.
const NEW_JOB_SECONDS: f64 = 0.25;

/// Sidekiq 8 counts in milliseconds, and earlier versions in seconds. A time above this is in milliseconds.
const SECONDS_MAX: f64 = 1e11;

impl Full {
    /// Whether a full store at the feature level `level` refuses a command.
    pub(crate) fn refuses<H>(self, level: Level, command: &Spec<H>, arguments: &[Bytes]) -> bool {
        command.needs_room_at(level, arguments)
            && !may_add(self.reserve, command.keys_in(arguments), arguments)
    }
}

/// Whether a full store with this `reserve` accepts the command with these `keys` and `words`.
fn may_add(
    reserve: Reserve,
    keys: impl IntoIterator<Item = impl AsRef<[u8]>>,
    words: &[impl AsRef<[u8]>],
) -> bool {
    let mut keys = keys.into_iter().peekable();
    let is_from_worker = || {
        is_bullmq_bookkeeping(words)
            || is_sidekiq_heartbeat(words)
            || task_sent_by_celery_task(words).is_some()
    };
    (keys.peek().is_some() && keys.all(|key| may_add_to(reserve, key.as_ref())))
        || (reserve != Reserve::Absent && registers_sidekiq_queue(words))
        || (reserve == Reserve::Left && is_from_worker())
}

/// Whether a full store with this `reserve` accepts every write to `key`.
pub(super) fn may_add_to(reserve: Reserve, key: &[u8]) -> bool {
    let is_taken = |key: &str| match reserve {
        Reserve::Absent => false,
        Reserve::Spent => is_essential_key(key),
        Reserve::Left => is_essential_key(key) || is_bookkeeping_key(key),
    };
    key.len() <= KEY_BYTES_MAX && str::from_utf8(key).is_ok_and(is_taken)
}

/// The Celery task that the command pushes, if another task sent it: a retry, a child, or the next task of a chain.
fn task_sent_by_celery_task(words: &[impl AsRef<[u8]>]) -> Option<&str> {
    let [name, _, message] = words else { return None };
    let message = name.as_ref().eq_ignore_ascii_case(b"lpush").then_some(message.as_ref())?;
    let task = str::from_utf8(message).ok()?;
    (task.contains(r#""parent_id": ""#) && task.contains(r#""delivery_tag": "#)).then_some(task)
}

fn is_celery_retry(words: &[impl AsRef<[u8]>]) -> bool {
    let retries = task_sent_by_celery_task(words).and_then(|it| it.split_once(r#""retries": "#));
    retries.is_some_and(|(_, count)| count.starts_with(|digit| matches!(digit, '1'..='9')))
}

/// Whether this is the `SADD` with which Sidekiq registers a queue before each push. If it is refused, Sidekiq enqueues
/// no more due jobs until its next poll.
fn registers_sidekiq_queue(words: &[impl AsRef<[u8]>]) -> bool {
    let [name, key, queue] = words else { return false };
    name.as_ref().eq_ignore_ascii_case(b"sadd")
        && key.as_ref() == b"queues"
        && queue.as_ref().len() <= TOKEN_BYTES_MAX
}

/// Whether this is a command with which a Sidekiq process reports itself or its running jobs.
fn is_sidekiq_heartbeat(words: &[impl AsRef<[u8]>]) -> bool {
    let [name, key, first, ..] = words else { return false };
    let key = key.as_ref();
    let first = first.as_ref();
    let process = match &*name.as_ref().to_ascii_lowercase() {
        b"sadd" if key == b"processes" => Some(first),
        b"hset" | b"hmset" if first == b"info" => Some(key),
        b"hset" => key.strip_suffix(b":work").or(key.strip_suffix(b":workers")),
        _ => None,
    };
    let nonce = process.and_then(|process| process.splitn(3, |byte| *byte == b':').nth(2));
    nonce.is_some_and(|it| it.len() == NONCE_DIGITS && it.iter().all(u8::is_ascii_hexdigit))
}

/// Whether this is a command with which `BullMQ` renews a lock or writes a queue's metadata.
///
/// Many other programs have keys with the same endings, so the arguments are checked too.
fn is_bullmq_bookkeeping(words: &[impl AsRef<[u8]>]) -> bool {
    let [_, key, first, rest @ ..] = words else { return false };
    let key = key.as_ref();
    let first = first.as_ref();
    let expires = matches!(rest, [option, _] if option.as_ref() == b"PX");
    (key.ends_with(b":lock") && expires && first.len() <= TOKEN_BYTES_MAX)
        || (key.ends_with(b":meta") && first == b"opts.maxLenEvents")
}

/// Whether the command moves a job that the store has already accepted to its next stage, such as from scheduled to
/// queued. The rest of the command's transaction is then accepted too, because it may enqueue that job or the jobs that
/// depend on it.
pub(super) fn advances_job(words: &[impl AsRef<[u8]>]) -> bool {
    let [name, key, .., element] = words else { return false };
    let key = key.as_ref();
    let element = element.as_ref();
    let age = || key.starts_with(b"queue:").then(|| sidekiq_job_age(element)).flatten();
    match &*name.as_ref().to_ascii_lowercase() {
        b"zrem" => {
            key.starts_with(b"rq:wip:")
                || key.starts_with(b"rq:scheduled:")
                || key.starts_with(b"rq:ready:")
                || key.ends_with(b"unacked_index")
        }
        // Celery has already popped the task, and drops it if this `ZADD` or the `LPUSH` of a retry is refused.
        b"zadd" if key.ends_with(b"unacked_index") => {
            words.len() == 4 && element.len() <= TOKEN_BYTES_MAX
        }
        b"lpush" if is_celery_retry(words) => true,
        // Sidekiq removes a due job with one command and pushes it with another, so a refusal would lose it.
        b"lpush" => words.len() == 3 && age().is_some_and(|seconds| seconds > NEW_JOB_SECONDS),
        b"zadd" => matches!(key, b"retry" | b"dead") && sidekiq_job_age(element).is_some(),
        // A worker that shuts down returns its jobs to the queue.
        b"rpush" => age().is_some(),
        _ => false,
    }
}

/// The age of a Sidekiq `job` when it was pushed, in seconds.
fn sidekiq_job_age(job: &[u8]) -> Option<f64> {
    let job = str::from_utf8(job).ok()?;
    let seconds_after = |label: &str| {
        let (_, rest) = job.rsplit_once(label)?;
        let time: f64 = rest.split([',', '}']).next()?.parse().ok()?;
        Some(if time > SECONDS_MAX { time / 1000.0 } else { time })
    };
    Some(seconds_after("\"enqueued_at\":")? - seconds_after("\"created_at\":")?)
}

/// Whether a Celery worker needs `key` to start or to send a retry. These keys do not grow with the number of jobs, so
/// they stay writable when the reserve is used up.
fn is_essential_key(key: &str) -> bool {
    key.contains("_kombu.binding.") || key.ends_with("unacked_mutex")
}

fn is_bookkeeping_key(key: &str) -> bool {
    let holds_no_jobs = |name: &str| !RQ_QUEUES.iter().any(|it| name.starts_with(it));
    key.strip_prefix("rq:").is_some_and(holds_no_jobs)
        || ENDINGS.iter().any(|ending| key.ends_with(ending))
        || PARTS.iter().any(|part| key.contains(part))
}
