//! A group's state machine: the store of `oarlock-kvserver`, behind a check that the group owns the key's slot.
//!
//! Ownership and sessions lie in the annex of the store's snapshots. So a group's snapshots are the store's: written
//! aside, in parts, and read in place.

use oarlock_kvserver::{KvMachine, Op};
use oarlock_raft::{EntryId, Frozen, Index, RestoreError, Room, Snapshot, StateMachine};
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::dirty_keys::DirtyKeys;
use crate::group::messages::{Command, MoveProgress, Output, Request, Response};
use crate::group::ownership::Ownership;
use crate::group::pages::Contents;
use crate::group::versioned;
use crate::mistake::mistake;
use crate::service::Served;
use crate::sessions::{SESSIONS_MAX, Sessions};
use crate::slots::SLOTS;

/// The state of a group. How it was made counts until the group has written its first entry; then its log says.
#[derive(Debug)]
pub struct Group {
    store: KvMachine,
    annex: SnapshotExtension,
}

#[derive(Debug, Serialize, Deserialize)]
struct SnapshotExtension {
    ownership: Ownership,
    sessions: Sessions,
    is_founded: bool,
}

impl Wire for SnapshotExtension {}

impl Group {
    /// A group that owns nothing until it has joined.
    pub fn new(group: GroupId) -> Self {
        Self::with_sessions_max(group, SESSIONS_MAX)
    }

    /// A group that owns all slots and needs no controller: see [`Clerk::standalone`](crate::Clerk::standalone). It may
    /// later join a controller that has had no group yet, alone; then its keys can move.
    pub fn standalone(group: GroupId) -> Self {
        let mut group = Self::new(group);
        group.annex.ownership.owned.set(&(0..SLOTS), true);
        group
    }

    /// For tests, which have few clients.
    #[doc(hidden)]
    pub fn with_sessions_max(group: GroupId, sessions_max: usize) -> Self {
        let (ownership, sessions) = (Ownership::new(group), Sessions::new(sessions_max));
        Self {
            store: KvMachine::default(),
            annex: SnapshotExtension { ownership, sessions, is_founded: false },
        }
    }

    /// Whether the group serves `slot`.
    pub fn owns(&self, slot: u16) -> bool {
        self.annex.ownership.owned.contains(slot)
    }

    /// Its keys and values, with those that are arriving or not deleted yet.
    pub fn store(&self) -> &KvMachine {
        &self.store
    }

    /// The slot of a request that this group may execute.
    fn admit(&self, request: &Request) -> Result<u16, Response> {
        let slot = request.slot().map_err(Response::Failed)?;
        if self.owns(slot) { Ok(slot) } else { Err(Response::NotOwner) }
    }

    fn execute(&mut self, index: Index, request: Request) -> Result<Response, Response> {
        let slot = self.admit(&request)?;
        if let Some(changed) = self.annex.ownership.dirty_keys_of(slot) {
            request.keys().into_iter().flatten().for_each(|key| changed.note(key));
        }
        let store = &mut self.store;
        Ok(Response::Answers(match request {
            Request::Read(ops) => store.read(&ops),
            Request::Write(id, ops) => {
                let execute = || store.execute_at(index, &ops);
                self.annex.sessions.once(id, slot, execute).map_err(Response::Refused)?
            }
            Request::PutVersioned { key, value, version } => {
                let value = versioned::put(store.value(&key), &value, version);
                let value = value.map_err(Response::Failed)?.into();
                store.execute_at(index, &[Op::Put { key, value }])
            }
        }))
    }

    fn encoded_annex(&self) -> Vec<u8> {
        codec::of_state(|| codec::encode(&self.annex)).expect("a state has no limit")
    }

    /// Replaces the state by `store` and its annex.
    fn adopt(&mut self, store: KvMachine) -> Result<(), RestoreError> {
        let mut annex: SnapshotExtension = codec::of_state(|| codec::decode(store.annex()))
            .map_err(|error| RestoreError(format!("it is not of a sharded group: {error}")))?;
        if mistake!(ForgetsChangedKeys) {
            for slot in 0..SLOTS {
                if let Some(changed) = annex.ownership.dirty_keys_of(slot) {
                    *changed = DirtyKeys::default();
                }
            }
        }
        *self = Self { store, annex };
        Ok(())
    }
}

impl Served for Group {
    const METHOD: &'static str = "Group.Call";

    fn founding(&self) -> Command {
        Command::Found(self.annex.ownership.group, self.owns(0))
    }

    fn is_read(command: &Command) -> bool {
        matches!(command, Command::Request(Request::Read(_)))
    }

    fn read(&self, command: &Command) -> Output {
        let Command::Request(request @ Request::Read(ops)) = command else {
            unreachable!("{command:?} is no read")
        };
        let answers = self.admit(request).map(|_| Response::Answers(self.store.read(ops)));
        Output::Response(answers.unwrap_or_else(|refusal| refusal))
    }
}

impl StateMachine for Group {
    type Command = Command;
    type Output = Output;

    fn apply(&mut self, EntryId { index, .. }: EntryId, command: Command) -> Output {
        let is_first = !std::mem::replace(&mut self.annex.is_founded, true);
        match command {
            Command::Found(group, is_standalone) => {
                if is_first {
                    self.annex.ownership.group = group;
                    self.annex.ownership.owned.set(&(0..SLOTS), is_standalone);
                }
                Output::Progress(MoveProgress::Done)
            }
            Command::Request(request) => {
                Output::Response(self.execute(index, request).unwrap_or_else(|refusal| refusal))
            }
            Command::Step(of, step) => {
                let SnapshotExtension { ownership, sessions, .. } = &mut self.annex;
                let contents = Contents { index, store: &mut self.store, sessions };
                Output::Progress(
                    ownership.step(&of, step, contents).unwrap_or_else(MoveProgress::Refused),
                )
            }
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        self.store.to_bytes_with(&self.encoded_annex())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let mut store = KvMachine::default();
        store.restore(snapshot)?;
        self.adopt(store)
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        let mut store = KvMachine::default();
        store.restore_from(snapshot)?;
        self.adopt(store)
    }

    fn unsaved_bytes(&self) -> u64 {
        self.store.unsaved_bytes()
    }

    fn state_bytes(&self) -> Option<u64> {
        self.store.state_bytes()
    }

    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        self.store.set_annex(self.encoded_annex());
        self.store.freeze(current, room)
    }

    fn published(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        self.store.published(snapshot)
    }

    fn set_replaying(&mut self, replaying: bool) {
        self.store.set_replaying(replaying);
    }
}
