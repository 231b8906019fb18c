//! Knows the keys in which the workers of job queues keep their books. A full store takes writes to these keys
//! from its reserve. A command that [moves a job on](moves_job_on) needs none: its refusal would lose that job.
//!
//! A worker registers, locks its job and records the result with the same commands by which producers add data.
//! Only the names of the keys, or the fields of a job, tell the two apart. These names belong to the level.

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
    ":stalled-check",
];

/// So is the key in which Sidekiq notes the queue of each job that it pushes.
const SIDEKIQ_QUEUES: &str = "queues";

/// So is each key of RQ, unless it holds waiting jobs and so goes on with one of these.
const RQ_QUEUES: &[&str] = &["deferred:", "queue:", "rl:", "scheduled:"];

/// No such key is longer.
const KEY_BYTES_MAX: usize = 1024;

/// The token of a lock is no longer.
const TOKEN_BYTES_MAX: usize = 256;

/// A producer of Sidekiq pushes its job within this many seconds of making it.
const NEW_JOB_SECONDS: f64 = 0.25;

/// Sidekiq 8 counts in milliseconds, and earlier versions in seconds. A time above this is in milliseconds.
const SECONDS_MAX: f64 = 1e11;

/// Whether there are `keys`, and all of them are of the books.
pub(crate) fn are_books(keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> bool {
    let mut keys = keys.into_iter().peekable();
    keys.peek().is_some() && keys.all(|key| is_of_books(key.as_ref()))
}

/// Whether the command with these `words` is a worker's, although the name of its key does not show that.
pub(crate) fn is_of_worker(words: &[impl AsRef<[u8]>]) -> bool {
    is_note_of_bullmq(words) || is_sent_by_celery_task(words)
}

/// Whether the command pushes the retry of a task, or the next task of a chain. Celery drops those if they are refused.
fn is_sent_by_celery_task(words: &[impl AsRef<[u8]>]) -> bool {
    let [name, _, message] = words else { return false };
    let has_parent =
        |text: &str| text.contains(r#""parent_id": ""#) && text.contains(r#""delivery_tag": "#);
    name.as_ref().eq_ignore_ascii_case(b"lpush")
        && str::from_utf8(message.as_ref()).is_ok_and(has_parent)
}

/// Whether the command with these `words` is one by which `BullMQ` renews a lock or describes a queue. Many other
/// programs have keys with the same endings, so the arguments decide too.
fn is_note_of_bullmq(words: &[impl AsRef<[u8]>]) -> bool {
    let [_, key, first, rest @ ..] = words else { return false };
    let key = key.as_ref();
    let first = first.as_ref();
    let expires = matches!(rest, [option, _] if option.as_ref() == b"PX");
    (key.ends_with(b":lock") && expires && first.len() <= TOKEN_BYTES_MAX)
        || (key.ends_with(b":meta") && first == b"opts.maxLenEvents")
}

/// Whether the command with these `words` moves a job that the store has taken already. The rest of its transaction
/// may put that job, or those that depend on it, into a queue.
pub(crate) fn moves_job_on(words: &[impl AsRef<[u8]>]) -> bool {
    let [name, key, .., element] = words else { return false };
    let key = key.as_ref();
    let element = element.as_ref();
    let age = || key.starts_with(b"queue:").then(|| age_of_sidekiq_job(element)).flatten();
    match &*name.as_ref().to_ascii_lowercase() {
        b"zrem" => {
            key.starts_with(b"rq:wip:")
                || key.starts_with(b"rq:scheduled:")
                || key.starts_with(b"rq:ready:")
                || key.ends_with(b"unacked_index")
        }
        // Sidekiq removes a due job with one command and pushes it with another, so a refusal would lose it.
        b"lpush" => words.len() == 3 && age().is_some_and(|seconds| seconds > NEW_JOB_SECONDS),
        b"zadd" => matches!(key, b"retry" | b"dead") && age_of_sidekiq_job(element).is_some(),
        // A worker that stops gives its jobs back.
        b"rpush" => age().is_some(),
        _ => false,
    }
}

/// How many seconds old a `job` of Sidekiq was when it was pushed.
fn age_of_sidekiq_job(job: &[u8]) -> Option<f64> {
    let job = str::from_utf8(job).ok()?;
    let seconds_after = |label: &str| {
        let (_, rest) = job.rsplit_once(label)?;
        let time: f64 = rest.split([',', '}']).next()?.parse().ok()?;
        Some(if time > SECONDS_MAX { time / 1000.0 } else { time })
    };
    Some(seconds_after("\"enqueued_at\":")? - seconds_after("\"created_at\":")?)
}

fn is_of_books(key: &[u8]) -> bool {
    key.len() <= KEY_BYTES_MAX
        && str::from_utf8(key).is_ok_and(|key| {
            let holds_no_jobs = |name: &str| !RQ_QUEUES.iter().any(|it| name.starts_with(it));
            key == SIDEKIQ_QUEUES
                || key.strip_prefix("rq:").is_some_and(holds_no_jobs)
                || ENDINGS.iter().any(|ending| key.ends_with(ending))
                || PARTS.iter().any(|part| key.contains(part))
        })
}
