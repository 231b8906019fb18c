//! Names what an import leaves out or finds different, and counts the keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use oarlock_cli::output::say;
use oarlock_cli::progress::ProgressReporter;
use oarlock_keyspace::key::Kind;
use oarlock_keyspace::rdb_file::{FileError, KeyRecord};
use parking_lot::Mutex;

use super::files::Reader;
use super::time::UnixClock;

/// A longer key is shown by its beginning.
const KEY_BYTES_SHOWN: usize = 200;

/// Collects and prints the outcome for the keys of an import. Any thread may add to it.
pub(super) struct Report<'a> {
    pub(super) progress: &'a ProgressReporter,
    /// Tells which keys count as expired.
    pub(super) clock: UnixClock,
    /// The databases that the cluster does not have, with its reason.
    missing_databases: BTreeMap<u64, String>,
    counts: Mutex<Counts>,
    /// The keys that the cluster has refused, by their numbers.
    refused: Mutex<BTreeSet<u64>>,
    /// The database and name of each key that was not imported. Keys of a database that the cluster lacks altogether
    /// are not listed.
    left_out: Mutex<BTreeSet<(u64, Vec<u8>)>>,
    /// The descriptions of skipped data that is neither a key nor a library.
    left_out_other: Mutex<BTreeSet<String>>,
    /// The notes that have been printed.
    notes: Mutex<BTreeSet<String>>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) left_out_keys: u64,
    pub(super) left_out_libraries: u64,
    /// The kinds of skipped data that is neither a key nor a library.
    pub(super) left_out_other: u64,
    pub(super) expired: u64,
    pub(super) same: u64,
    pub(super) different: u64,
}

impl<'a> Report<'a> {
    pub(super) fn new(
        progress: &'a ProgressReporter,
        clock: UnixClock,
        missing_databases: BTreeMap<u64, String>,
    ) -> Self {
        Self {
            progress,
            clock,
            missing_databases,
            counts: Mutex::default(),
            refused: Mutex::default(),
            left_out: Mutex::default(),
            left_out_other: Mutex::default(),
            notes: Mutex::default(),
        }
    }

    pub(super) fn counts(&self) -> Counts {
        *self.counts.lock()
    }

    /// Returns the reason why the cluster cannot store the key of `record`, or `None` if the RDB file shows no such
    /// reason. The cluster may still refuse the key when it is written.
    pub(super) fn obstacle(
        &self,
        reader: &mut Reader,
        record: &KeyRecord,
    ) -> Result<Option<String>, FileError> {
        if let Some(why) = self.missing_databases.get(&record.db) {
            return Ok(Some(why.clone()));
        }
        if let Some(obstacle) = reader.obstacle(record)? {
            return Ok(Some(obstacle.to_string()));
        }
        let is_bloated = record.kind() == Some(Kind::String) && !record.fits_restore();
        Ok(is_bloated.then(|| "its encoding is too long for RESTORE".to_owned()))
    }

    pub(super) fn leave_out(&self, record: &KeyRecord, why: impl Display) {
        self.counts.lock().left_out_keys += 1;
        if self.has_database(record.db) {
            self.left_out.lock().insert((record.db, record.key.clone()));
        }
        self.print(format_args!("left out: {}: {why}", name_of(record)));
    }

    pub(super) fn leave_out_library(&self, code: &[u8], why: impl Display) {
        let first_line =
            code.split(|byte| *byte == b'\n').next().unwrap_or_default().escape_ascii();
        self.counts.lock().left_out_libraries += 1;
        self.print(format_args!("left out: the functions \"{first_line}\": {why}"));
    }

    /// Reports skipped data that is neither a key nor a library. Repeated calls with the same text count once.
    pub(super) fn leave_out_other(&self, what: impl Display) {
        if self.left_out_other.lock().insert(what.to_string()) {
            self.counts.lock().left_out_other += 1;
            self.print(format_args!("left out: {what}"));
        }
    }

    /// Everything that was passed to [`leave_out_other`](Self::leave_out_other).
    pub(super) fn other_data_left_out(&self) -> Vec<String> {
        self.left_out_other.lock().iter().cloned().collect()
    }

    /// Prints a note that does not affect the exit code, unless the same note has been printed before.
    pub(super) fn note(&self, text: impl Display) {
        if self.notes.lock().insert(text.to_string()) {
            self.print(format_args!("note: {text}"));
        }
    }

    /// Notes that the cluster has refused the key with this `number`.
    pub(super) fn refuse(&self, number: u64, record: &KeyRecord, error: &str) {
        self.refused.lock().insert(number);
        self.leave_out(record, error);
    }

    pub(super) fn is_refused(&self, number: u64) -> bool {
        self.refused.lock().contains(&number)
    }

    pub(super) fn count_expired(&self) {
        self.counts.lock().expired += 1;
    }

    /// Notes how a key in the cluster differs from the one in the file, if it does.
    pub(super) fn compared(&self, record: &KeyRecord, difference: Option<&str>) {
        let Some(difference) = difference else { return self.counts.lock().same += 1 };
        self.counts.lock().different += 1;
        self.print(format_args!("differs: {}: {difference}", name_of(record)));
    }

    pub(super) fn has_database(&self, db: u64) -> bool {
        !self.missing_databases.contains_key(&db)
    }

    /// Records and prints that `key` has a different value in the running source than in the cluster. Does nothing if
    /// the key was already reported as not imported.
    pub(super) fn differs_from_source(&self, key: &(u64, Vec<u8>)) {
        if !self.left_out.lock().contains(key) {
            let mut counts = self.counts.lock();
            counts.same = counts.same.saturating_sub(1);
            counts.different += 1;
            self.print(format_args!(
                "differs: {}: the running source has another value",
                name_of_key(key.0, &key.1)
            ));
        }
    }

    /// Prints a line on standard output. Errors are ignored, because the exit code still reports the outcome.
    pub(super) fn print(&self, line: impl Display) {
        self.progress.erase();
        _ = say(line);
    }
}

pub(super) fn name_of(record: &KeyRecord) -> String {
    name_of_key(record.db, &record.key)
}

pub(super) fn name_of_key(db: u64, key: &[u8]) -> String {
    let shown = key[..key.len().min(KEY_BYTES_SHOWN)].escape_ascii();
    let rest = if key.len() > KEY_BYTES_SHOWN { "…" } else { "" };
    format!("key \"{shown}{rest}\" of database {db}")
}
