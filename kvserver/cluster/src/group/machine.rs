//! A Raft group with the interface of the MIT labs. It wraps a [`GroupState`] and a key-value store, and handles the
//! requests that a [`Clerk`](crate::Clerk) sends.
//!
//! The group's own state is saved as extra bytes (an *extension*) in the store's snapshot. So a group's snapshots work
//! like the store's: they are written incrementally in the background, and data is read from them on demand.

use oarlock_kvserver::sharding::Key;
use oarlock_kvserver::{KvMachine, Op};
use oarlock_raft::{EntryId, Frozen, Index, RestoreError, Room, Snapshot, StateMachine};
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::dirty_keys::DirtyKeys;
use crate::group::messages::{Command, MoveProgress, Output, Request, Response};
use crate::group::state::GroupState;
use crate::group::versioned;
use crate::mistake::mistake;
use crate::service::Served;
use crate::sessions::SESSIONS_MAX;
use crate::slots::SLOTS;

/// The state of a group.
///
/// The group's id, and whether it is standalone, are recorded in its first log entry. From then on the logged values
/// apply, even if a member is restarted with a different constructor or id.
#[derive(Debug)]
pub struct Group {
    store: KvMachine,
    extension: SnapshotExtension,
}

/// The part of a group's state that is not in the store.
#[derive(Debug, Serialize, Deserialize)]
struct SnapshotExtension {
    state: GroupState,
    /// Whether the group has applied its first command.
    is_bootstrapped: bool,
}

impl Wire for SnapshotExtension {}

impl Group {
    /// A group that owns no slots until it has joined a controller.
    pub fn new(group: GroupId) -> Self {
        let state = GroupState::new(group, SESSIONS_MAX);
        let extension = SnapshotExtension { state, is_bootstrapped: false };
        Self { store: KvMachine::default(), extension }
    }

    /// A group that owns all slots and needs no controller; see
    /// [`Clerk::standalone`](crate::Clerk::standalone).
    ///
    /// To shard its keys later, let it join a controller as that controller's first and only group.
    pub fn standalone(group: GroupId) -> Self {
        let mut group = Self::new(group);
        group.extension.state.ownership.owned.set(&(0..SLOTS), true);
        group
    }

    /// Whether the group serves `slot`.
    pub fn owns(&self, slot: u16) -> bool {
        self.extension.state.ownership.owned.contains(slot)
    }

    /// The group's keys and values. During a move, these include keys that the group does not
    /// serve yet, or has moved to another group and not deleted yet.
    pub fn store(&self) -> &KvMachine {
        &self.store
    }

    /// The slot of `request`, if the request is valid and this group owns the slot. Otherwise the
    /// response that rejects the request.
    fn admit(&self, request: &Request) -> Result<u16, Response> {
        let slot = request.slot().map_err(Response::Failed)?;
        if self.owns(slot) { Ok(slot) } else { Err(Response::NotOwner) }
    }

    /// Executes the request in the log entry at `index`.
    fn execute(&mut self, index: Index, request: Request) -> Response {
        let slot = match self.admit(&request) {
            Ok(slot) => slot,
            Err(rejection) => return rejection,
        };

        // Mark every key of the request as changed, whether or not the request modifies it. During a migration each
        // mark gets a sequence number, and the receiving group stores those numbers in its cursor. So replaying a log
        // must always produce the same numbers.
        for key in request.keys().unwrap_or_default() {
            self.extension.state.note(&Key::new(0, key, None));
        }

        let (ops, id) = match request {
            Request::Read(ops) => return self.answer_reads(slot, ops),
            Request::Write(id, ops) => (ops, Some(id)),
            Request::PutVersioned { key, value, version } => {
                match versioned::put(self.store.value(&key), &value, version) {
                    Ok(stored) => (vec![Op::Put { key, value: stored.into() }], None),
                    Err(error) => return Response::Failed(error),
                }
            }
        };
        let entry = (&mut self.store, index, None);
        let answers = self.extension.state.write(entry, in_slot(slot, ops), None, id);
        answers.map_or_else(Response::Refused, Response::Answers)
    }

    fn answer_reads(&self, slot: u16, ops: Vec<Op>) -> Response {
        let read = |ops: &[Op]| self.store.read(ops);
        Response::Answers(self.extension.state.read(read, in_slot(slot, ops), None))
    }

    fn encoded_extension(&self) -> Vec<u8> {
        codec::of_state(|| codec::encode(&self.extension)).expect("a state has no size limit")
    }

    /// Replaces the whole state by `store`, which was just restored from a snapshot, and by the
    /// extension of that snapshot.
    fn replace_by(&mut self, store: KvMachine) -> Result<(), RestoreError> {
        let mut extension: SnapshotExtension = codec::of_state(|| codec::decode(store.extension()))
            .map_err(|error| {
                RestoreError(format!("it is not a snapshot of a sharded group: {error}"))
            })?;

        if mistake!(ForgetsChangedKeys) {
            for slot in 0..SLOTS {
                if let Some(dirty_keys) = extension.state.ownership.dirty_keys_of(slot) {
                    *dirty_keys = DirtyKeys::default();
                }
            }
        }

        *self = Self { store, extension };
        Ok(())
    }
}

fn in_slot(slot: u16, ops: Vec<Op>) -> Vec<(u16, Op)> {
    ops.into_iter().map(|op| (slot, op)).collect()
}

impl Served for Group {
    const METHOD: &'static str = "Group.Call";

    fn founding(&self) -> Command {
        // A new group owns either all slots or none.
        let is_standalone = self.owns(0);
        Command::Found(self.extension.state.ownership.group, is_standalone)
    }

    fn is_read(command: &Command) -> bool {
        matches!(command, Command::Request(Request::Read(_)))
    }

    fn read(&self, command: &Command) -> Output {
        let Command::Request(request @ Request::Read(ops)) = command else {
            unreachable!("{command:?} is not a read")
        };
        Output::Response(match self.admit(request) {
            Ok(slot) => self.answer_reads(slot, ops.clone()),
            Err(rejection) => rejection,
        })
    }
}

impl StateMachine for Group {
    type Command = Command;
    type Output = Output;

    fn apply(&mut self, EntryId { index, .. }: EntryId, command: Command) -> Output {
        let is_first_command = !self.extension.is_bootstrapped;
        self.extension.is_bootstrapped = true;

        match command {
            Command::Found(group, is_standalone) => {
                if is_first_command {
                    self.extension.state.ownership.group = group;
                    self.extension.state.ownership.owned.set(&(0..SLOTS), is_standalone);
                }
                Output::Progress(MoveProgress::Done)
            }
            Command::Request(request) => Output::Response(self.execute(index, request)),
            Command::Step(slot_move, step) => {
                let entry = (&mut self.store, index);
                Output::Progress(self.extension.state.apply_step(entry, &slot_move, step))
            }
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        self.store.to_bytes_with(&self.encoded_extension())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let mut store = KvMachine::default();
        store.restore(snapshot)?;
        self.replace_by(store)
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        let mut store = KvMachine::default();
        store.restore_from(snapshot)?;
        self.replace_by(store)
    }

    fn unsaved_bytes(&self) -> u64 {
        self.store.unsaved_bytes()
    }

    fn state_bytes(&self) -> Option<u64> {
        self.store.state_bytes()
    }

    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        self.store.set_extension(self.encoded_extension());
        self.store.freeze(current, room)
    }

    fn published(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        self.store.published(snapshot)
    }

    fn set_replaying(&mut self, replaying: bool) {
        self.store.set_replaying(replaying);
    }
}
