//! Decides whether the finished tasks of a stopped job can be reused by the job that is requested
//! now.
//!
//! A job's *identity* consists of hashes of its input, commands and options, and is stored in the job's working folder.
//! The hashes do not depend on the program's version, and use a fixed algorithm. A job that was stopped by one release
//! can therefore be resumed by the next.

use std::collections::BTreeMap;
use std::fs;
use std::hash::Hasher as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use oarlock_mapreduce::engine::input::Split;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

/// The size limit for hashing the contents of a file that a command uses. For a larger file, only its length and
/// modification time are hashed.
const HASHED_BYTES_MAX: u64 = 48 << 20;

/// SipHash-1-3 with a zero key, over bytes that are the same on every machine.
#[derive(Default)]
pub(super) struct StableHash(SipHasher13);

impl StableHash {
    /// The hash of `value` as JSON.
    fn hash_json(value: &impl Serialize) -> u64 {
        let mut hash = Self::default();
        hash.add_bytes(&serde_json::to_vec(value).expect("plain data can be encoded"));
        hash.finish()
    }

    pub(super) fn add_bytes(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    pub(super) fn add_number(&mut self, number: u64) {
        self.add_bytes(&number.to_le_bytes());
    }

    pub(super) fn add_path(&mut self, path: &Path) {
        self.add_number(path.as_os_str().len() as u64);
        self.add_bytes(path.as_os_str().as_bytes());
    }

    /// Adds a file's length, and the time of its last change.
    pub(super) fn add_metadata(&mut self, metadata: &fs::Metadata) {
        self.add_number(metadata.len());
        self.add_number(metadata.mtime().cast_unsigned());
        self.add_number(metadata.mtime_nsec().cast_unsigned());
    }

    pub(super) fn finish(&self) -> u64 {
        self.0.finish()
    }
}

/// Everything that the results of a job's tasks depend on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// The hash of the input files.
    pub(crate) input: u64,
    /// The hash of the way in which the input is divided into map tasks.
    pub(crate) splits: u64,
    pub(crate) map: Phase,
    pub(crate) reduce: Phase,
    /// Whether small files share a map process.
    pub(crate) shares_processes: bool,
}

impl Identity {
    /// A non-zero hash of this identity, which distinguishes this job from other jobs.
    pub(super) fn number(&self) -> u64 {
        StableHash::hash_json(self).max(1)
    }
}

/// The code and the settings of the map phase or the reduce phase.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Phase {
    /// The hash of the commands and options.
    settings: u64,
    /// The files that the commands use, each with its hash.
    files: BTreeMap<String, u64>,
    /// The environment variables and glob patterns that the commands use, each with a hash of what it expands to.
    #[serde(default)]
    surroundings: BTreeMap<String, u64>,
}

impl Phase {
    pub(crate) fn new(settings: &impl Serialize, files: impl IntoIterator<Item = PathBuf>) -> Self {
        let with_hash = |path: PathBuf| Some((path.to_str()?.to_owned(), hash_file(&path)?));
        let files = files.into_iter().filter_map(with_hash).collect();
        Self { settings: StableHash::hash_json(settings), files, surroundings: BTreeMap::new() }
    }

    /// Adds the environment variables and glob patterns that the commands use. Each item of `values` is a name to show
    /// to the user, and what the variable or pattern expands to.
    pub(crate) fn with_surroundings(
        mut self,
        values: impl Iterator<Item = (String, Vec<u8>)>,
    ) -> Self {
        self.surroundings.extend(values.map(|(name, value)| (name, StableHash::hash_json(&value))));
        self
    }

    /// Compares this phase with the `earlier` version that the stopped job ran. Returns a description of a difference
    /// for the user, or `None` if there is none.
    ///
    /// A file that did not exist earlier does not count as a change, because the job's own commands
    /// may have written it. The exception is a file that a glob pattern matches.
    pub(crate) fn change_since(&self, earlier: &Self) -> Option<String> {
        if self.settings != earlier.settings {
            return Some("the commands or options have changed".to_owned());
        }

        let mut values = earlier.surroundings.keys().chain(self.surroundings.keys());
        let value =
            values.find(|&name| self.surroundings.get(name) != earlier.surroundings.get(name));
        let file =
            earlier.files.keys().find(|&name| self.files.get(name) != earlier.files.get(name));
        value.or(file).map(|name| format!("{name} has changed"))
    }
}

pub(crate) fn hash_splits(splits: &[Split]) -> u64 {
    let mut hash = StableHash::default();
    for split in splits {
        hash.add_number(split.pieces.len() as u64);
        for piece in &split.pieces {
            hash.add_number(piece.start);
            hash.add_number(piece.end.unwrap_or(u64::MAX));
        }
    }
    hash.finish()
}

fn hash_file(path: &Path) -> Option<u64> {
    let metadata = fs::metadata(path).ok()?;
    let mut hash = StableHash::default();
    if metadata.len() <= HASHED_BYTES_MAX {
        hash.add_bytes(&fs::read(path).ok()?);
    } else {
        hash.add_metadata(&metadata);
    }
    Some(hash.finish())
}

/// The job whose files are in a workspace.
pub(crate) enum StoppedJob {
    None,
    /// A job whose identity is stored as this single hash; see `run::numbered`.
    Numbered(u64),
    Known(Identity),
}

impl StoppedJob {
    /// Parses the identity file of a workspace.
    pub(super) fn parse(text: &str) -> Self {
        if let Ok(number) = text.parse() {
            return Self::Numbered(number);
        }
        serde_json::from_str(text).map_or(Self::None, Self::Known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If this test fails, jobs that were stopped by an earlier release can no longer be resumed, and start over.
    #[test]
    fn hashes_are_the_same_in_every_release() {
        // Python's `hash(b'["cat",4]')`, with PYTHONHASHSEED=0, is the same SipHash-1-3.
        assert_eq!(Phase::new(&("cat", 4), []).settings.cast_signed(), 2_244_393_524_180_201_474);
    }
}
