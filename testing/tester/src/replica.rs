//! A copy of the user's state machine inside a Raft peer. It is compared with the history after every change.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use oarlock_raft::{EntryId, Frozen, Index, PeerId, RestoreError, Room, Snapshot, StateMachine};
use parking_lot::Mutex;

use crate::finding::{DETERMINISM, Problem, WHOLE_SNAPSHOT, found};
use crate::history::History;
use crate::subject::{Machine, Source};

/// Before the tester blames a snapshot or a restart for a difference, it applies the log to this many new copies of the
/// state machine. If any of them also differs from the reference history, the state machine is simply not
/// deterministic.
const REPLAYS: usize = 12;

/// Where a replica has its state from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Commands,
    Snapshot,
    /// The machine is on disk, and was opened again.
    OwnFiles,
}

pub(crate) struct Replica {
    node: PeerId,
    /// In a `RefCell`, because `Once` gives only shared access to its state machine.
    machine: RefCell<Box<dyn Machine>>,
    history: Arc<Mutex<History>>,
    origin: Origin,
    /// The applied index that the machine stated when it was opened.
    stated_index: Option<Index>,
    /// The number of commands that this state reflects, which is its position in the reference history. After the state
    /// machine is opened or restored, this is `None` until its state has been compared with the history.
    position: Cell<Option<usize>>,
}

impl Replica {
    pub(crate) fn new(
        node: PeerId,
        machine: Box<dyn Machine>,
        origin: Origin,
        history: Arc<Mutex<History>>,
    ) -> Self {
        let stated_index = machine.applied_index();
        Self { node, machine: machine.into(), history, origin, stated_index, position: None.into() }
    }

    /// Runs the query, and checks its result if the state came from a snapshot.
    ///
    /// Comparing snapshots is not enough. If the snapshot format omits part of the state, a restored copy lacks that
    /// part, but still produces the same snapshot bytes as a correct copy. Only the query can then reveal the loss.
    pub(crate) fn query(&self) -> Option<String> {
        let answer = self.machine.borrow().query()?;

        if let Some(position) = self.position.get().filter(|_| self.origin == Origin::Snapshot) {
            let history = self.history.lock();
            if let Some(difference) = history.query_difference(position, &answer)
                && (0..REPLAYS).all(|_| history.replays_query(position))
            {
                self.blame_snapshot(&difference);
            }
        }
        Some(answer)
    }

    /// If the state machine has just been opened or restored, compares its state with the reference history at the log
    /// index `applied`. Returns where that state came from, such as a snapshot. Returns `None` if the state has already
    /// been compared.
    pub(crate) fn compare_if_new(&self, applied: Index) -> Option<Origin> {
        if self.position.get().is_some() {
            return None;
        }
        let history = self.history.lock();
        self.compare(
            &history,
            history.position_at(applied.max(self.stated_index.unwrap_or(0))),
            None,
        );
        drop(history);

        if self.origin == Origin::Snapshot {
            // Run the query now, to check its result. A read that was waiting for the snapshot may already have run it,
            // but could not check the result, because the position in the history was still unknown.
            self.query();
        }
        Some(self.origin)
    }

    fn compare(&self, history: &History, position: usize, answer: Option<&str>) {
        self.position.set(Some(position));
        let machine = &mut **self.machine.borrow_mut();
        let Some(difference) = history.difference(position, machine, answer) else { return };
        let node = self.node;
        if self.origin == Origin::Commands || (0..REPLAYS).any(|_| history.replay().is_some()) {
            found(
                Problem::ReplicasDiffer,
                format!("The replicas differ: node {node} {difference}\n{DETERMINISM}"),
            );
        }
        if self.origin == Origin::Snapshot {
            self.blame_snapshot(&difference);
        }

        let (problem, headline) = if answer.is_none() && history.is_ahead(position, machine) {
            (Problem::AppliedTwice, "A restart applies commands twice")
        } else {
            (Problem::LostAtRestart, "A restart loses a part of the state")
        };
        found(
            problem,
            format!(
                "{headline}: node {node} has come back with the applied index {:?}, and {difference}\n\
             Store the index with all changes of a command or a snapshot, and return it from `applied_index`.",
                self.stated_index
            ),
        );
    }

    fn blame_snapshot(&self, difference: &str) -> ! {
        found(
            Problem::WrongSnapshot,
            format!(
                "A snapshot does not restore to the same state: node {} has restored one, and {difference}\n\
                 {WHOLE_SNAPSHOT}",
                self.node
            ),
        )
    }

    fn restore_source(&mut self, source: Source<'_>) {
        self.machine.get_mut().restore(source);
        self.origin = Origin::Snapshot;
        self.position.set(None);
    }
}

impl StateMachine for Replica {
    /// The step of the plan that has the command.
    type Command = u32;
    type Output = String;

    fn apply(&mut self, id: EntryId, step: u32) -> String {
        self.compare_if_new(id.index - 1);

        let mut history = self.history.lock();
        let position = history.extend_to(id, step as usize);
        let answer = self.machine.borrow_mut().apply(id, history.plan.command(step as usize));
        self.compare(&history, position, Some(&answer));
        answer
    }

    fn snapshot(&self) -> Vec<u8> {
        self.machine.borrow().snapshot()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.restore_source(Source::Bytes(snapshot));
        Ok(())
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        self.restore_source(Source::Snapshot(snapshot));
        Ok(())
    }

    fn applied_index(&self) -> Option<Index> {
        self.stated_index
    }

    fn set_history_id(&mut self, history_id: u64) {
        self.machine.get_mut().set_history_id(history_id);
    }

    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        self.machine.get_mut().freeze(current, room)
    }

    fn published(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        self.machine.get_mut().published(snapshot);
        None
    }

    fn set_replaying(&mut self, replaying: bool) {
        self.machine.get_mut().set_replaying(replaying);
    }
}
