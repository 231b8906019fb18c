//! Maintains the *heads* in a bucket. A head is a small object that contains the name of the most recently uploaded
//! object. Each group's log has one head, and the backups have another.
//!
//! Heads reveal that a bucket has lost its newest objects. Without them, such a bucket would look as if the cluster had
//! simply stopped earlier. The loss of a head is detectable too, because a head has a fixed name. A head is updated
//! only after the object that it names has been uploaded, so it may lag behind but is never ahead.
//!
//! A log gets a new object every second, but its head is overwritten only once a minute. A versioned bucket keeps every
//! overwritten version, and servers slow down or refuse writes when one name has too many. To cover the time in
//! between, each upload is followed by a *receipt*: an empty object with the log object's name, in another folder.

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::time::{Duration, Instant};

use oarlock_bucket::Bucket;
use oarlock_sync::threads::Thread;

use super::layout::{BACKUPS, ClusterFolder, damaged, exists, name_of, pack, unpack};
use super::log_objects::{LogObject, Pages};
use super::parallel;
use crate::error::Error;
use crate::names::{time_in, time_of};

/// The content of a head while there is no object to name yet.
const EMPTY: &str = "empty";

/// How long a failed read of a head is retried. The time is short, because a restore reads the heads only after it has
/// restored the data, and the operator should not then have to wait long for a failing bucket.
const CHECK_PATIENCE: Duration = Duration::from_secs(5);

/// The minimum time between two writes of a log's head by one node.
const HEAD_INTERVAL: Duration = Duration::from_secs(60);

/// A group, its newest object, and the result of recording that object: whether the head was written too.
type Attempt = (u64, LogObject, Result<bool, Error>);

/// Writes receipts and heads on another thread, so that no entry waits for them.
pub(super) struct Writer {
    cluster: ClusterFolder,
    /// For each group, the newest object that has no receipt yet.
    due: BTreeMap<u64, LogObject>,
    /// When this node last wrote each group's head.
    written_at: BTreeMap<u64, Instant>,
    /// Whether an upload has failed since the last attempt began.
    had_outage: bool,
    writing: Option<Thread<Vec<Attempt>>>,
    error: Option<Error>,
}

impl Writer {
    pub(super) fn new(cluster: ClusterFolder) -> Self {
        Self {
            cluster,
            due: BTreeMap::new(),
            written_at: BTreeMap::new(),
            had_outage: false,
            writing: None,
            error: None,
        }
    }

    /// Records that an upload has failed. The bucket may come back without its heads, so the next attempt checks them.
    pub(super) fn note_outage(&mut self) {
        self.had_outage = true;
    }

    /// Why the last attempt has failed.
    pub(super) fn error(&self) -> Option<&Error> {
        self.error.as_ref()
    }

    /// Records the objects that were `sent`, and starts writing their receipts and the heads that are due, unless an
    /// earlier attempt is still running.
    pub(super) fn advance(&mut self, sent: impl Iterator<Item = (u64, LogObject)>) {
        self.due.extend(sent);
        if self.writing.as_ref().is_none_or(Thread::is_finished) {
            self.end_attempt();
            self.begin_attempt();
        }
    }

    /// Makes a last attempt, and waits for it.
    pub(super) fn finish(&mut self) {
        self.end_attempt();
        self.begin_attempt();
        self.end_attempt();
    }

    fn begin_attempt(&mut self) {
        if self.due.is_empty() {
            return;
        }
        let cluster = self.cluster.clone();
        let due = self.due.clone();
        let is_late = self.error.is_some();
        let had_outage = std::mem::take(&mut self.had_outage) || is_late;
        let written_at = self.written_at.clone();
        let write_newest = move |group: u64, newest: &LogObject| -> Result<bool, Error> {
            cluster.receipts_of(group).put(&newest.name, &[])?;

            let is_recent = written_at.get(&group).is_some_and(|at| at.elapsed() < HEAD_INTERVAL);
            if is_recent && (!had_outage || exists(&cluster.heads(), &name_of(group))?) {
                return Ok(false);
            }
            // This is a retry after a failure. While this node could not reach the bucket, other nodes may have
            // uploaded later objects, and the head must not be set back to an older one.
            if is_late && goes_up_to(&cluster.log_of(group), newest.last + 1)? {
                return Ok(false);
            }
            write(&cluster, &name_of(group), &newest.name)?;
            Ok(true)
        };
        let attempt = move |(group, newest)| {
            let result = write_newest(group, &newest);
            (group, newest, result)
        };
        match Thread::optional("bucket-request").spawn(move || parallel::map(due, attempt)) {
            Ok(thread) => self.writing = Some(thread),
            Err(reason) => self.error = Some(Error::io("cannot start a thread".to_owned(), reason)),
        }
    }

    fn end_attempt(&mut self) {
        let Some(thread) = self.writing.take() else { return };
        self.error = None;
        for (group, newest, result) in thread.join().unwrap_or_else(|panic| resume_unwind(panic)) {
            match result {
                Ok(has_written_head) => {
                    self.due.retain(|of, due| (*of, &*due) != (group, &newest));
                    if has_written_head {
                        self.written_at.insert(group, Instant::now());
                    }
                }
                Err(error) => self.error = Some(error),
            }
        }
    }
}

/// Creates the head for a new log of `group`. This must happen before its first object is written, and before a backup
/// relies on it.
///
/// If the log already has objects but no head, this does not create one. Whatever deleted the head may have deleted the
/// newest objects too, and a new head would hide that. The head is written again with a later object, and any
/// lost entries then show as a gap before that object.
pub(super) fn create(cluster: &ClusterFolder, group: u64) -> Result<(), Error> {
    match cluster.heads().get(&name_of(group)) {
        Err(oarlock_bucket::Error::Missing(_)) if goes_up_to(&cluster.log_of(group), 0)? => Ok(()),
        Err(oarlock_bucket::Error::Missing(_)) => write(cluster, &name_of(group), EMPTY),
        found => Ok(found.map(drop)?),
    }
}

/// Whether `cluster` has the head of any log.
pub(crate) fn is_any_in(cluster: &ClusterFolder) -> Result<bool, Error> {
    Ok(cluster.heads().objects()?.iter().any(|head| head.name != BACKUPS))
}

/// Creates the head for the backups, before the first manifest. An existing head is kept even if all manifests are
/// gone.
pub(super) fn create_for_backups(cluster: &ClusterFolder) -> Result<(), Error> {
    match cluster.heads().get(BACKUPS) {
        Err(oarlock_bucket::Error::Missing(_)) => write(cluster, BACKUPS, EMPTY),
        found => Ok(found.map(drop)?),
    }
}

/// Records that the manifest `newest` is written.
pub(super) fn record_backup(cluster: &ClusterFolder, newest: &str) -> Result<(), Error> {
    write(cluster, BACKUPS, newest)
}

fn write(cluster: &ClusterFolder, head: &str, newest: &str) -> Result<(), Error> {
    cluster.heads().put(head, &pack(newest.as_bytes()))?;
    Ok(())
}

/// Reads the object name in `head`, if there is one, and parses it with `parse`.
///
/// If `is_required` is set, a missing head is an error. A head is created before the first object, so it is required
/// once an object exists. The caller must look for objects before it calls this. If it looked afterwards, a head and an
/// object that were created in between would be mistaken for a lost head.
fn read<T>(
    cluster: &ClusterFolder,
    head: &str,
    is_required: bool,
    parse: impl FnOnce(String) -> Option<T>,
) -> Result<Option<T>, Error> {
    let heads = cluster.heads().with_patience(CHECK_PATIENCE);
    let packed = match heads.get(head) {
        Err(oarlock_bucket::Error::Missing(_)) if !is_required => return Ok(None),
        packed => packed?,
    };
    let content = unpack(&heads, head, &packed)?;
    if content == EMPTY.as_bytes() {
        return Ok(None);
    }
    let newest = String::from_utf8(content).ok().and_then(parse);
    newest.map(Some).ok_or_else(|| damaged(&heads, head, &"it names no object of its kind"))
}

/// Fails if `cluster` has lost its newest backup, or if the head is too damaged or unavailable to rule that out.
pub(crate) fn check_backups(cluster: &ClusterFolder) -> Result<(), Error> {
    let backups = cluster.backups().with_patience(CHECK_PATIENCE);
    let is_required = backups.objects()?.iter().any(|it| time_in(&it.name).is_some());
    let newest = read(cluster, BACKUPS, is_required, |name| time_in(&name).and(Some(name)))?;
    let Some(newest) = newest else { return Ok(()) };

    // It is not a loss if the named backup was a scheduled one and a later scheduled backup exists, because the
    // schedule deletes its old backups.
    let replaces = |name: &str| time_of(&newest).is_some_and(|time| time_of(name) > Some(time));
    let is_listed = backups.objects()?.iter().any(|it| it.name == newest || replaces(&it.name));
    if is_listed || exists(&backups, &newest)? {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "{} is missing: it was the newest backup",
        backups.address_of(&newest)
    )))
}

/// Checks that the newest backup is not lost, like [`check_backups`], but reuses the caller's listing of the backups.
/// `was_listed` returns whether that listing contains the manifest with the given name. The head object records the
/// name of the newest manifest. If that manifest was listed, reading the head is the only request to the bucket.
/// Otherwise this function falls back to [`check_backups`].
pub(super) fn check_listed_backups(
    cluster: &ClusterFolder,
    was_listed: impl FnOnce(&str) -> bool,
) -> Result<(), Error> {
    let newest = read(cluster, BACKUPS, false, Some)?;
    if newest.as_deref().is_some_and(was_listed) { Ok(()) } else { check_backups(cluster) }
}

/// Checks that the bucket has not lost the end of the log of `group`. `reached` is the last index that the caller has
/// read. Fails if the head or a receipt names later entries that are not in the bucket, or if the head itself is
/// missing or unreadable.
///
/// A log must have a head if it has objects, or if it is known to have been started (`is_known`).
pub(crate) fn check_log(
    cluster: &ClusterFolder,
    group: u64,
    reached: u64,
    is_known: bool,
) -> Result<(), Error> {
    let log = cluster.log_of(group).with_patience(CHECK_PATIENCE);
    let is_required = is_known || goes_up_to(&log, 0)?;
    let head = read(cluster, &name_of(group), is_required, |name| LogObject::named(name, 0))?;
    let receipts = cluster.receipts_of(group).with_patience(CHECK_PATIENCE);
    let later = Pages::from(&receipts, reached.saturating_add(1)).collect::<Result<Vec<_>, _>>()?;
    let newest = later.into_iter().flatten().chain(head).max_by_key(|object| object.last);
    let Some(newest) = newest else { return Ok(()) };

    // The head may be beyond `reached` without any loss, because a running cluster keeps uploading while the log is
    // read. So check whether the bucket has those later entries.
    if newest.last <= reached || goes_up_to(&log, newest.last)? || exists(&log, &newest.name)? {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "{} is missing: the log had entries up to {}, and ends with entry {reached}",
        log.address_of(&newest.name),
        newest.last
    )))
}

/// Whether `log` has the entry at `index`, or a later one.
fn goes_up_to(log: &Bucket, index: u64) -> Result<bool, Error> {
    for page in Pages::from(log, index) {
        if !page?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}
