//! The state machine of a simulated group: that of the library, or that of the program's nodes.

use std::time::Duration;

use oarlock_kvserver::{KvMachine, Level, NodeClock, Now, Request};
use oarlock_raft::{EntryId, RestoreError, Snapshot, StateMachine};
use oarlock_shards::node::FIRST;
use oarlock_shards::rules::{Command, NodeGroup, Output};
use oarlock_shards::{Group, GroupId};

/// An entry of a group's log.
pub(super) type GroupEntry = (Option<Command>, LeaderMicros, LevelNumber);
/// The leader's time. An entry without a command is a tick.
type LeaderMicros = u64;
/// The level to which the group rises before the command.
type LevelNumber = u32;

pub(super) enum GroupMachine {
    /// It has strings only, and neither a clock nor a level.
    Library(Box<Group>),
    Node(Box<NodeGroup>),
}

impl GroupMachine {
    pub(super) fn of_node(id: GroupId) -> Self {
        Self::Node(Box::new(NodeGroup::new(id_at_node(id))))
    }

    pub(super) fn owns(&self, slot: u16) -> bool {
        match self {
            Self::Library(group) => group.owns(slot),
            Self::Node(group) => group.owns(slot),
        }
    }

    pub(super) fn store(&self) -> &KvMachine {
        match self {
            Self::Library(group) => group.store(),
            Self::Node(group) => &group.store,
        }
    }
}

/// The first group of a node begins with all slots, and no simulated group does. So their ids are
/// higher.
fn id_at_node(id: GroupId) -> GroupId {
    GroupId(FIRST.0 + 1 + id.0)
}

fn apply_at_node(group: &mut NodeGroup, index: u64, entry: GroupEntry) -> Option<Output> {
    let (command, micros, level) = entry;
    if Level::new(level) > group.store.level() {
        let raise = Request::raise_level(Level::new(level));
        group.store.apply_at(index, raise).expect("a raise is not refused");
    }

    let time = Duration::from_micros(micros);
    let stamp = NodeClock::default().stamp(1, Now { monotonic: time, wall: time });
    let Some(mut command) = command else {
        group.store.apply_at(index, Request::tick(stamp)).expect("a tick is not refused");
        return None;
    };
    if let Command::Step(slot_move, _) = &mut command {
        slot_move.from = slot_move.from.map(id_at_node);
        slot_move.to = id_at_node(slot_move.to);
    }
    Some(group.apply(index, stamp, command))
}

impl StateMachine for GroupMachine {
    type Command = GroupEntry;
    /// `None` for a tick.
    type Output = Option<Output>;

    fn apply(&mut self, id: EntryId, entry: GroupEntry) -> Option<Output> {
        match self {
            Self::Library(group) => Some(group.apply(id, entry.0?)),
            Self::Node(group) => apply_at_node(group, id.index, entry),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        match self {
            Self::Library(group) => group.snapshot(),
            Self::Node(group) => group.store.snapshot(),
        }
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        match self {
            Self::Library(group) => group.restore(snapshot),
            Self::Node(group) => group.store.restore(snapshot),
        }
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        match self {
            Self::Library(group) => group.restore_from(snapshot),
            Self::Node(group) => group.store.restore_from(snapshot),
        }
    }

    fn set_replaying(&mut self, replaying: bool) {
        match self {
            Self::Library(group) => group.set_replaying(replaying),
            Self::Node(group) => group.store.set_replaying(replaying),
        }
    }
}
