//! Workloads for the engine, and the model that says what it must hold after each step.

use std::ops::Range;
use std::sync::Arc;

use super::{open_with, options};
use crate::disk::{DiskOptions, DiskPersister};
use crate::fs::simulation::SimFs;
use crate::snapshot::SnapshotFileId;
use crate::{
    Batch, Entry, EntryId, HardState, Persister, Recovered, SnapshotFile, SnapshotMeta,
    StorageError,
};

/// One call of the persister, or a restart of the process.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Persist(Batch),
    /// The last field is the number of files of the current snapshot that the new one builds on.
    Snapshot(Batch, EntryId, Vec<u8>, usize),
    /// Compacts the given range of the current snapshot's files into one. Then takes a snapshot
    /// that reuses the result and the other files. The bytes are the content of both the compacted
    /// file and the new snapshot's own file.
    Compaction(Range<usize>, EntryId, Vec<u8>),
    Restart,
}

/// What a persister holds, as plain values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Model {
    pub(super) hard_state: HardState,
    /// The snapshot's metadata, and the content of each of its files.
    pub(super) snapshot: Option<(SnapshotMeta, Vec<Vec<u8>>)>,
    pub(super) entries: Vec<Entry>,
}

impl Model {
    pub(super) fn base(&self) -> EntryId {
        self.snapshot.as_ref().map_or(EntryId::default(), |(meta, _)| meta.last_included)
    }

    pub(super) fn last(&self) -> EntryId {
        self.entries.last().map_or(self.base(), |entry| entry.id)
    }

    pub(super) fn of(found: &Recovered) -> Self {
        let snapshot = found.snapshot.as_ref();
        Self {
            hard_state: found.hard_state,
            snapshot: snapshot.map(|found| {
                (found.meta.clone(), found.files().iter().map(|file| file.to_vec()).collect())
            }),
            entries: found.entries.clone(),
        }
    }

    /// The state after `step`, as the contract of `Persister` defines it.
    pub(super) fn after(&self, step: &Step) -> Self {
        let mut next = self.clone();
        if let Step::Compaction(inputs, id, content) = step {
            let (_, files) = next.snapshot.as_mut().expect("there are files to compact");
            files.splice(inputs.clone(), [content.clone()]);
            let snapshot = Step::Snapshot(Batch::default(), *id, content.clone(), files.len());
            return next.after(&snapshot);
        }

        let (Step::Persist(batch) | Step::Snapshot(batch, ..)) = step else { return next };
        if let Some(hard_state) = batch.hard_state {
            next.hard_state = hard_state;
        }

        if let Some(from) = batch.truncate_from {
            next.entries.retain(|entry| entry.id.index < from);
        }

        next.entries.extend_from_slice(&batch.entries);
        if let Step::Snapshot(_, id, content, below) = step {
            let keeps = next.entries.iter().any(|entry| entry.id == *id);
            next.entries.retain(|entry| keeps && entry.id.index > id.index);
            let mut files = next.snapshot.take().map_or(Vec::new(), |(_, files)| files);
            files.truncate(*below);
            files.push(content.clone());
            next.snapshot = Some((meta(*id), files));
        }
        next
    }
}

/// Three small numbers from which the function `step` derives a valid step in any state. Tests
/// generate seeds instead of steps, so that a workload stays valid when `proptest` shrinks it.
pub(super) type Seed = (u8, u8, u8);

/// The step that `seed` stands for in state `model`.
pub(super) fn step(model: &Model, (kind, a, b): Seed) -> Step {
    let batch = Batch::default();
    match kind % 16 {
        0..6 => Step::Persist(Batch { entries: appended(model.last(), a, b), ..batch }),
        6 | 7 => Step::Persist(Batch { hard_state: Some(voted(model, a, b)), ..batch }),
        8 => Step::Persist(Batch {
            hard_state: Some(voted(model, b, a)),
            entries: appended(model.last(), a, b),
            ..batch
        }),
        9 | 10 => Step::Persist(truncated(model, a, b)),
        11 => Step::Restart,
        12 | 13 if !model.entries.is_empty() => {
            let id = model.entries[a as usize % model.entries.len()].id;
            let files = model.snapshot.as_ref().map_or(0, |(_, files)| files.len());
            if files > 0 && a.is_multiple_of(2) {
                let first = b as usize % files;
                let last = first + a as usize / 2 % (files - first);
                return Step::Compaction(first..last + 1, id, content(a, b));
            }
            Step::Snapshot(batch, id, content(a, b), b as usize % (files.min(4) + 1))
        }
        14 => {
            // A snapshot that conflicts with the log, as one from a leader may.
            let base = model.base();
            let id = EntryId::new(base.index + 1 + u64::from(a % 8), model.last().term + 1);
            Step::Snapshot(
                Batch { hard_state: Some(voted(model, a, b)), ..batch },
                id,
                content(b, a),
                0,
            )
        }
        _ => Step::Persist(batch),
    }
}

fn voted(model: &Model, a: u8, b: u8) -> HardState {
    let HardState { current_term, voted_for } = model.hard_state;
    if a.is_multiple_of(3) && voted_for.is_none() {
        return HardState { current_term, voted_for: Some(u64::from(b)) };
    }
    let voted_for = (!b.is_multiple_of(3)).then_some(u64::from(b));
    HardState { current_term: current_term + 1 + u64::from(a % 3), voted_for }
}

/// One to three entries after `last`, of various sizes. Some hold only zeros.
fn appended(last: EntryId, a: u8, b: u8) -> Vec<Entry> {
    let sizes = [0, 5, 250, 340, 700, 1500];
    (1..=1 + u64::from(a % 3))
        .map(|i| {
            let len = sizes[(a as usize + b as usize * i as usize) % sizes.len()];
            let data = vec![if b.is_multiple_of(4) { 0 } else { b }; len].into();
            let id = EntryId::new(last.index + i, last.term + u64::from(a.is_multiple_of(5)));
            Entry { id, tag: b, data }
        })
        .collect()
}

fn truncated(model: &Model, a: u8, b: u8) -> Batch {
    let mut batch = Batch::default();
    if let Some(keep) = model.entries.len().checked_sub(1 + a as usize % 4) {
        batch.truncate_from = Some(model.base().index + 1 + keep as u64);
        let last = keep.checked_sub(1).map_or(model.base(), |last| model.entries[last].id);
        if b.is_multiple_of(2) {
            batch.entries = appended(EntryId::new(last.index, model.last().term), a, b);
        }
    }
    batch
}

fn meta(last_included: EntryId) -> SnapshotMeta {
    let configuration = format!("members at {last_included}").into_bytes();
    SnapshotMeta { last_included, configuration: configuration.into() }
}

fn content(a: u8, b: u8) -> Vec<u8> {
    vec![b; a as usize * 5]
}

/// The steps that `seeds` stand for, one after the other.
pub(super) fn steps(seeds: &[Seed]) -> Vec<Step> {
    let mut model = Model::default();
    seeds
        .iter()
        .map(|seed| {
            let step = step(&model, *seed);
            model = model.after(&step);
            step
        })
        .collect()
}

/// `count` random steps.
pub(super) fn random_steps(seed: u64, count: usize) -> Vec<Step> {
    let mut random = fastrand::Rng::with_seed(seed);
    let seeds: Vec<Seed> =
        (0..count).map(|_| (random.u8(..), random.u8(..), random.u8(..))).collect();
    steps(&seeds)
}

/// `count` random steps with frequent snapshots and no restart, so that segments keep being
/// replaced.
pub(super) fn rounds(seed: u64, count: usize) -> Vec<Step> {
    const KINDS: [u8; 10] = [0, 0, 0, 0, 0, 6, 8, 9, 12, 12];
    let mut random = fastrand::Rng::with_seed(seed);
    let mut seed = || (KINDS[random.usize(..KINDS.len())], random.u8(..), random.u8(..));
    let seeds: Vec<Seed> = (0..count).map(|_| seed()).collect();
    steps(&seeds)
}

/// Does `step`.
pub(super) fn perform(persister: &mut DiskPersister, step: &Step) -> Result<(), StorageError> {
    match step {
        Step::Persist(batch) => persister.persist(batch),
        Step::Snapshot(batch, last_included, content, below) => {
            let files = current_files(persister);
            save(persister, batch, *last_included, content, &files[..*below])
        }
        Step::Compaction(inputs, last_included, content) => {
            let mut files = current_files(persister);
            let stage = persister.snapshot_stage();
            let mut writer = stage.begin_compaction(&files[inputs.end - 1])?.unwrap();
            writer.write_all(content).map_err(|error| error.downcast::<StorageError>().unwrap())?;
            files.splice(inputs.clone(), [writer.finish()?]);
            save(persister, &Batch::default(), *last_included, content, &files)
        }
        Step::Restart => unreachable!("the caller opens anew"),
    }
}

/// The files of the current snapshot. Only their ids matter here, not their content.
fn current_files(persister: &DiskPersister) -> Vec<SnapshotFile> {
    let file = |id: SnapshotFileId| SnapshotFile::with_id(id, Arc::new(Vec::new()));
    let current = persister.state.current.map(|current| current.last_included);
    let files = current.and_then(|current| persister.snapshot_files[&current].clone());
    files.into_iter().flatten().map(file).collect()
}

fn save(
    persister: &mut DiskPersister,
    batch: &Batch,
    last_included: EntryId,
    content: &[u8],
    below: &[SnapshotFile],
) -> Result<(), StorageError> {
    let mut writer = persister.snapshot_stage().begin(meta(last_included), below)?;
    writer.write(content)?;
    persister.save_state_and_snapshot(batch, writer.finish()?).map(drop)
}

/// How far a workload got before it ended or failed.
#[derive(Clone, Debug, Default)]
pub(super) struct WorkloadState {
    /// The state that was acknowledged.
    pub(super) acked: Model,
    /// The state if the failed step took effect.
    pub(super) in_flight: Option<Model>,
}

impl WorkloadState {
    /// Whether a crash may leave `found`: the acknowledged state, with or without the failed step.
    pub(super) fn allows(&self, found: &Model) -> bool {
        *found == self.acked || self.in_flight.as_ref() == Some(found)
    }
}

/// Runs `steps` on `fs` until one fails.
pub(super) fn run(fs: &SimFs, steps: &[Step]) -> WorkloadState {
    run_with(fs, &options(), steps, &Model::default())
}

/// Like `run`, with `options`, on a disk that already holds `acked`.
pub(super) fn run_with(
    fs: &SimFs,
    options: &DiskOptions,
    steps: &[Step],
    acked: &Model,
) -> WorkloadState {
    let mut progress = WorkloadState { acked: acked.clone(), in_flight: None };
    let Ok(mut persister) = open_with(fs, options) else { return progress };
    for step in steps {
        if matches!(step, Step::Restart) {
            drop(persister);
            match open_with(fs, options) {
                Ok(opened) => persister = opened,
                Err(_) => return progress,
            }
            let found = Model::of(&persister.load());
            assert_eq!(found, progress.acked, "a restart finds the acknowledged state");
            continue;
        }
        progress.in_flight = Some(progress.acked.after(step));
        if perform(&mut persister, step).is_err() {
            return progress;
        }
        progress.acked = progress.in_flight.take().expect("it was just set");
    }
    progress
}
