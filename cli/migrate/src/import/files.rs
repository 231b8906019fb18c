//! The RDB files of an import, as one sequence of records.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail, ensure};
use oarlock_cli::progress::{ProgressReporter, clock};
use oarlock_keyspace::key::Kind;
use oarlock_keyspace::rdb_file::{FileError, KeyRecord, RdbReader, Record};

use super::{append_only, sizes};

pub(super) type Reader = RdbReader<File>;

/// The largest collection that is written with a single `RESTORE`. A larger one is written in pieces, so that no single
/// command keeps the store busy for long.
const RESTORE_BYTES_MAX: u64 = 1 << 20;

/// RDB files that have been read completely and verified.
pub(super) struct Files {
    paths: Vec<PathBuf>,
    /// If set, only this database is imported.
    only_db: Option<u64>,
    /// The longest value that the cluster takes.
    value_bytes_max: usize,
    pub(super) checksums: Vec<u64>,
    /// How many keys each database has.
    pub(super) key_counts: BTreeMap<u64, u64>,
    /// The code of each library of functions.
    pub(super) libraries: BTreeSet<Vec<u8>>,
}

impl Files {
    /// Reads every value of the files, and their checksums.
    pub(super) fn check(
        paths: Vec<PathBuf>,
        only_db: Option<u64>,
        value_bytes_max: usize,
        progress: &ProgressReporter,
    ) -> anyhow::Result<Self> {
        let mut files = Self {
            paths,
            only_db,
            value_bytes_max,
            checksums: Vec::new(),
            key_counts: BTreeMap::new(),
            libraries: BTreeSet::new(),
        };
        for path in files.paths.clone() {
            let checked = files.check_file(&path, progress);
            checked.with_context(|| format!("cannot import {}", path.display()))?;
        }
        Ok(files)
    }

    fn check_file(&mut self, path: &Path, progress: &ProgressReporter) -> anyhow::Result<()> {
        let metadata = path.metadata()?;
        append_only::refuse_directory(path)?;
        ensure!(metadata.is_file(), "it must be a regular file, since it is read several times");

        let mut reader = match RdbReader::open(File::open(path)?) {
            Err(error @ FileError::NoRdbFile) => bail!(
                "{error}. Unpack a compressed file first; a Valkey with `rdbcompression lz4` must save it again with `yes`. An append-only file is not read. {}",
                append_only::FIX
            ),
            opened => opened?.for_values_of(self.value_bytes_max),
        };
        let mut sections = BTreeMap::new();
        let mut offset = reader.position();
        while let Some(record) = reader.next_record().map_err(with_fix)? {
            if let Record::Functions(_) = record {
                self.libraries.insert(reader.library_code().to_vec());
            }
            if let Record::Key(record) = record
                && self.wants(&record)
            {
                reader.visit(&record, |_| Ok::<_, FileError>(()))?;
                *self.key_counts.entry(record.db).or_default() += 1;
                sections.entry(record.db).or_insert(Section { offset, key_count: 0 }).key_count +=
                    1;
            }
            offset = reader.position();
            progress.update(|| {
                let percent = 100 * reader.position() / metadata.len();
                format!("checking {}: {percent} %, {}", path.display(), clock(progress.elapsed()))
            });
        }
        self.checksums.push(reader.verify_checksum()?);
        for (db, section) in sections {
            section.check_count(path, db, progress);
        }
        if reader.is_append_only_base() {
            progress.erase();
            append_only::check_base(path)?;
        }
        Ok(())
    }

    fn wants(&self, record: &KeyRecord) -> bool {
        self.only_db.is_none_or(|db| db == record.db)
    }

    pub(super) fn key_count(&self) -> u64 {
        self.key_counts.values().sum()
    }

    /// Calls `take` with each record and the number of keys before it. `doing` is the label of the progress line.
    pub(super) fn for_each(
        &self,
        (doing, progress): (&str, &ProgressReporter),
        mut take: impl FnMut(&mut Reader, Record, u64) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let total = self.key_count();
        let mut number = 0;
        for path in &self.paths {
            let changed = || format!("{} cannot be read again", path.display());
            let mut reader = RdbReader::open(File::open(path).with_context(changed)?)
                .with_context(changed)?
                .for_values_of(self.value_bytes_max);
            while let Some(record) = reader.next_record().with_context(changed)? {
                let is_key = match &record {
                    Record::Key(key) if !self.wants(key) => continue,
                    other => matches!(other, Record::Key(_)),
                };
                take(&mut reader, record, number)?;
                number += u64::from(is_key);
                progress.update(|| {
                    format!("{doing}: {number} of {total} keys, {}", clock(progress.elapsed()))
                });
            }
        }
        Ok(())
    }
}

/// The part of a file that has one database.
struct Section {
    offset: u64,
    key_count: u64,
}

impl Section {
    /// Warns if the number of keys differs from the one that the file declares.
    ///
    /// This is not an error, because Redis loads such a file, and a tool that filters keys may write one.
    fn check_count(&self, path: &Path, db: u64, progress: &ProgressReporter) {
        if let Some(declared) = sizes::declared(path, self.offset, db)
            && !declared.contains(&self.key_count)
        {
            progress.print(&format!(
                "warning: {} says that database {db} has {} keys, but {} were found. Load it with Redis, and import from that server",
                path.display(), declared.end(), self.key_count
            ));
        }
    }
}

fn with_fix(error: FileError) -> anyhow::Error {
    /// The opcode and the types of Redis 8.10's hash templates.
    const OF_TEMPLATES: [u8; 5] = [242, 29, 30, 31, 32];

    match error {
        FileError::UnknownType { number, .. } if OF_TEMPLATES.contains(&number) => anyhow!(
            "{error}. Redis 8.10 writes that for hashes that share a template, which HIMPORT and \
             the settings hash-min-template-entries and hash-rdb-load-min-template-entries make. \
             Set both to 0, and rewrite those hashes with DEL and HSET; an import with --scan \
             lists them. Dragonfly uses some of these numbers for JSON and for expiring members, \
             and --scan lists those keys too"
        ),
        FileError::UnknownType { .. } => anyhow!(
            "{error}. From a running server, an import with --scan lists such keys, and imports the others"
        ),
        _ => error.into(),
    }
}

/// Whether the key is written with one `RESTORE`, instead of in pieces.
pub(super) fn is_small(record: &KeyRecord) -> bool {
    record.kind() == Some(Kind::String)
        || (record.fits_restore() && record.unpacked_bytes <= RESTORE_BYTES_MAX)
}
