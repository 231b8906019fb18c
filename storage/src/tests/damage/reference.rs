//! The intact directory that the corruption tests start from, and the checks of how recovery
//! handles a corrupted copy of it.

use std::collections::BTreeMap;
use std::ops::Range;

use super::super::workload::{Model, Step, perform};
use super::super::{open_with, options};
use super::used::in_used_files;
use crate::disk::{DiskOptions, DiskPersister};
use crate::fs::simulation::SimFs;
use crate::{Batch, Entry, EntryId, HardState, Persister, StorageError};

pub(super) type Contents = BTreeMap<String, Vec<u8>>;

pub(super) const SECTOR: usize = 512;

/// A directory with several segments, two snapshots and a vote, and the state that it holds.
pub(super) struct Reference {
    pub(super) ground: Ground,
    pub(super) contents: Contents,
    expected: Model,
    /// The same directory at earlier times, oldest first.
    pub(super) earlier: Vec<Contents>,
    /// The last batch: its file, where it is, and the state without it.
    pub(super) last_batch: (String, Range<usize>, Model),
}

/// Opens `fs` with segments that hold several batches of several sectors each.
fn open(fs: &SimFs) -> Result<DiskPersister, StorageError> {
    open_with(fs, &DiskOptions { segment_bytes: 16384, ..options() })
}

fn entry(index: u64, term: u64, len: usize, fill: u8) -> Entry {
    Entry { id: EntryId::new(index, term), tag: fill, data: vec![fill; len].into() }
}

pub(super) fn append(index: u64, len: usize, fill: u8) -> Batch {
    let term = if index < CONFLICT { 1 } else { 2 };
    Batch { entries: vec![entry(index, term, len, fill)], ..Batch::default() }
}

pub(super) fn vote(term: u64) -> Batch {
    let hard_state = Some(HardState { current_term: term, voted_for: Some(term + 1) });
    Batch { hard_state, ..Batch::default() }
}

/// The index from which the entries of term 1 conflict with the leader's log.
const CONFLICT: u64 = 20;
/// The last index before the final batch.
const LAST: u64 = 31;

/// The content of the segment files before they were written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ground {
    Zeros,
    /// Old data, as in recycled segments.
    Used,
}

impl Ground {
    fn put(self, contents: Contents) -> Contents {
        match self {
            Self::Zeros => contents,
            Self::Used => in_used_files(&contents),
        }
    }
}

/// The directory's history: entries of one sector and of several, entries of zeros, batches of
/// several entries, votes, snapshots, and a conflict.
fn steps() -> Vec<Step> {
    let snapshot = |index: u64| {
        let id = EntryId::new(index - 1, if index <= CONFLICT { 1 } else { 2 });
        Step::Snapshot(Batch::default(), id, vec![index as u8; 3000], 0)
    };

    let mut steps = Vec::new();
    for index in 1..CONFLICT + 4 {
        let sizes = [20, 300, 2900, 1600];
        let batch = Batch {
            entries: vec![entry(index, 1, sizes[index as usize % 4], index as u8 % 3)],
            ..Batch::default()
        };
        steps.push(Step::Persist(batch));
        if index % 4 == 0 && index <= 12 {
            steps.push(snapshot(index));
        }
        if index % 5 == 0 {
            steps.push(Step::Persist(vote(index)));
        }
    }

    let after = [append(CONFLICT, 1200, 0), append(CONFLICT + 1, 700, 9)];
    let entries = after.into_iter().flat_map(|batch| batch.entries).collect();
    let batch = Batch { truncate_from: Some(CONFLICT), entries, ..Batch::default() };
    steps.push(Step::Persist(batch));
    for index in CONFLICT + 2..=LAST {
        let sizes = [2100, 450, 4400];
        steps.push(Step::Persist(append(index, sizes[index as usize % 3], index as u8 % 4)));
        if index % 4 == 0 {
            steps.push(Step::Persist(vote(index)));
        }
    }
    steps
}

/// A final batch that appends one entry of `len` bytes.
pub(super) fn next(len: usize, fill: u8) -> Batch {
    append(LAST + 1, len, fill)
}

/// The directory, with `last` as its last batch.
pub(super) fn reference(ground: Ground, last: Batch) -> Reference {
    fastrand::seed(7);
    let fs = SimFs::new();
    let mut persister = open(&fs).unwrap();
    let mut model = Model::default();
    let mut earlier = Vec::new();
    for step in steps() {
        earlier.push(ground.put(fs.contents()));
        perform(&mut persister, &step).unwrap();
        model = model.after(&step);
    }

    let before = ground.put(fs.contents());
    let last = Step::Persist(last);
    perform(&mut persister, &last).unwrap();
    drop(persister);
    let contents = ground.put(fs.contents());
    let count = |prefix: &str| contents.keys().filter(|name| name.starts_with(prefix)).count();
    assert!(count("wal-") >= 5 && count("snapshot-") == 2, "{:?}", contents.keys());
    let (name, end) = contents.iter().next_back().unwrap();
    assert!(before.contains_key(name), "the last batch is not the first of its segment");
    let was = &before[name];

    // Find the last batch by comparing the file before and after it was written. The batch's first
    // and last bytes may equal the bytes that were there, so round to whole sectors.
    let begin = was.iter().zip(end).position(|(a, b)| a != b).unwrap() / SECTOR * SECTOR;
    let end = was.iter().zip(end).rposition(|(a, b)| a != b).unwrap().next_multiple_of(SECTOR);
    let last_batch = (name.clone(), begin..end, model);
    earlier.push(before);
    Reference { ground, expected: last_batch.2.after(&last), earlier, last_batch, contents }
}

/// The result of opening a damaged directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Opened with the same state, though perhaps from the previous snapshot and the log after it.
    Same,
    Refused,
    /// Opened, without the last batch.
    WithoutLast,
}

/// How often each verdict occurred.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) same: u64,
    pub(super) refused: u64,
    pub(super) without_last: u64,
}

impl Tally {
    pub(super) fn count(&mut self, outcome: Verdict) {
        match outcome {
            Verdict::Same => self.same += 1,
            Verdict::Refused => self.refused += 1,
            Verdict::WithoutLast => self.without_last += 1,
        }
    }

    /// The sum of two tallies.
    pub(super) fn and(self, other: Self) -> Self {
        Self {
            same: self.same + other.same,
            refused: self.refused + other.refused,
            without_last: self.without_last + other.without_last,
        }
    }

    /// Prints the counts. Run the test with `--nocapture` to see them.
    pub(super) fn tell(&self, ground: Ground, what: &str) {
        let Self { same, refused, without_last } = self;
        let all = same + refused + without_last;
        println!(
            "on {ground:?}: {what}: {all} cases: {refused} refused, {same} harmless, {without_last} torn"
        );
    }
}

impl Reference {
    /// Opens `contents`. Recovery must either find the expected state, or leave the directory
    /// unchanged and refuse it with an error that locates the damage.
    #[track_caller]
    pub(super) fn check(&self, contents: &Contents, context: &dyn Fn() -> String) -> Verdict {
        let fs = SimFs::holding(contents);
        let outcome = self.check_disk(&fs, context);
        assert!(outcome != Verdict::Refused || fs.holds(contents), "{}: changed", context());
        outcome
    }

    /// Like `check`, for a simulated disk. After a refusal, no write may even have been attempted.
    #[track_caller]
    pub(super) fn check_disk(&self, fs: &SimFs, context: &dyn Fn() -> String) -> Verdict {
        let before = fs.operations();
        match open(fs).map(|mut persister| Model::of(&persister.load())) {
            Ok(found) if found == self.expected => Verdict::Same,
            Ok(found) if found.last() == self.last_batch.2.last() => {
                assert_same(&found, &self.last_batch.2, context);
                Verdict::WithoutLast
            }
            Ok(found) => {
                assert_same(&found, &self.expected, context);
                Verdict::Same
            }
            Err(error) => {
                assert!(names_the_place(&error), "{}: {error}", context());
                assert_eq!(fs.operations(), before, "{}: refused, but changed", context());
                Verdict::Refused
            }
        }
    }

    /// Checks the directory with `name` changed by `change`.
    #[track_caller]
    pub(super) fn check_changed(
        &self,
        name: &str,
        context: &dyn Fn() -> String,
        change: impl FnOnce(&mut Vec<u8>),
    ) -> Verdict {
        let mut contents = self.contents.clone();
        change(contents.get_mut(name).unwrap());
        if contents == self.contents {
            return Verdict::Same;
        }
        self.check(&contents, context)
    }

    /// The content of `sector` in the file `name` before the last batch was written.
    pub(super) fn before_last(&self, name: &str, sector: usize) -> &[u8] {
        let content = &self.earlier.last().expect("there were steps")[name];
        &content[range(content, sector)]
    }

    /// Whether damage to `sector` in the file `name` may lose the last batch.
    pub(super) fn may_lose_last(&self, name: &str, sector: usize) -> bool {
        name == self.last_batch.0 && self.last_batch.1.contains(&(sector * SECTOR))
    }

    /// All sectors of all files.
    pub(super) fn sectors(&self) -> impl Iterator<Item = (&String, usize)> {
        let sectors = |content: &Vec<u8>| 0..content.len().div_ceil(SECTOR);
        self.contents
            .iter()
            .flat_map(move |(name, content)| sectors(content).map(move |sector| (name, sector)))
    }
}

/// Whether `error` locates the problem. It must name the file. An error about corruption must also
/// give the offset and, if the file is a segment, the affected entries.
fn names_the_place(error: &StorageError) -> bool {
    let text = error.to_string();
    let has_index =
        !text.contains("dir/wal-") || text.contains("entry") || text.contains("entries");
    match error {
        StorageError::Damaged { .. } => {
            text.contains("offset ") && text.contains("dir/") && has_index
        }
        StorageError::Foreign { .. } => text.contains("dir/"),
        _ => false,
    }
}

/// Asserts that `found` is the expected state. If recovery fell back to an older snapshot, the log
/// must hold all entries after that snapshot.
#[track_caller]
fn assert_same(found: &Model, expected: &Model, context: &dyn Fn() -> String) {
    if found == expected {
        return;
    }
    assert_eq!(found.hard_state, expected.hard_state, "{}", context());
    assert!(found.base().index < expected.base().index, "{}: {found:?}", context());
    assert_eq!(found.last(), expected.last(), "{}", context());
    assert!(found.entries.ends_with(&expected.entries), "{}", context());
    assert_eq!(found.entries.first().map(|entry| entry.id.index), Some(found.base().index + 1));
}

/// The byte range of `sector`, cut off at the end of the file.
pub(super) fn range(content: &[u8], sector: usize) -> Range<usize> {
    sector * SECTOR..content.len().min((sector + 1) * SECTOR)
}
