//! What the invariants need to know about a state of a peer. It is computed once for each state.

use std::hash::BuildHasher;

use oarlock_raft::simulation::model::{Machine, View, is_bootstrap_done};
use oarlock_raft::simulation::{self, configuration_of, decode_configuration};
use oarlock_raft::{Configuration, Entry, EntryId, Index, PeerId, RoleName, Term};
use oarlock_storage::{HardState, Recovered};

use crate::event::Node;

/// A hash of an entry's content, or of a configuration.
pub(crate) type Digest = u64;

fn digest(value: impl std::hash::Hash) -> Digest {
    std::hash::BuildHasherDefault::<std::hash::DefaultHasher>::default().hash_one(value)
}

/// An entry of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Record {
    pub(crate) id: EntryId,
    content: Digest,
    /// The configuration in the entry, if it is of that kind.
    pub(crate) configuration: Option<Digest>,
}

impl Record {
    pub(crate) fn new(entry: &Entry) -> Self {
        let configuration = configuration_of(entry).map(digest);
        Self { id: entry.id, content: digest((entry.tag, &*entry.data)), configuration }
    }
}

/// A log in memory or on disk.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Log {
    /// The last entry that the snapshot covers.
    pub(crate) base: EntryId,
    pub(crate) records: Vec<Record>,
}

impl Log {
    fn new(base: EntryId, entries: &[Entry]) -> Self {
        Self { base, records: entries.iter().map(Record::new).collect() }
    }

    pub(crate) fn last(&self) -> EntryId {
        self.records.last().map_or(self.base, |record| record.id)
    }

    pub(crate) fn get(&self, index: Index) -> Option<&Record> {
        self.records.get(index.checked_sub(self.base.index + 1)? as usize)
    }

    pub(crate) fn id_at(&self, index: Index) -> Option<EntryId> {
        if index == self.base.index { Some(self.base) } else { self.get(index).map(|it| it.id) }
    }

    /// Whether the log has `record`, or its snapshot covers that index. A separate check ensures
    /// that a snapshot holds exactly the committed entries.
    pub(crate) fn holds(&self, record: &Record) -> bool {
        record.id.index <= self.base.index || self.get(record.id.index) == Some(record)
    }

    /// Whether this log has every entry that `earlier` had.
    pub(crate) fn extends(&self, earlier: &Self) -> bool {
        earlier.records.iter().all(|record| self.holds(record))
    }
}

/// A set of peers, with bit N for peer N.
pub(crate) type NodeSet = u8;

/// The voters of a configuration. The checker counts majorities itself, so that it does not share
/// a bug with `Configuration`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Voters {
    pub(crate) incoming: NodeSet,
    /// Empty unless the configuration is joint.
    pub(crate) outgoing: NodeSet,
}

impl Voters {
    fn new(configuration: &Configuration) -> Self {
        let add = |set: NodeSet, peer: &PeerId| set | 1 << peer.0;
        Self {
            incoming: configuration.voters().iter().fold(0, add),
            outgoing: configuration.outgoing().iter().fold(0, add),
        }
    }

    pub(crate) fn is_joint(self) -> bool {
        self.outgoing != 0
    }

    pub(crate) fn are_quorum(self, nodes: NodeSet) -> bool {
        let is_majority = |set: NodeSet| 2 * (set & nodes).count_ones() > set.count_ones();
        is_majority(self.incoming) && (!self.is_joint() || is_majority(self.outgoing))
    }
}

/// The bootstrap that a configuration comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Bootstrap {
    pub(crate) number: u64,
    pub(crate) is_done: bool,
    pub(crate) records_all_voters: bool,
}

impl Bootstrap {
    fn new(configuration: &Configuration) -> Self {
        Self {
            number: configuration.bootstrap_number(),
            is_done: is_bootstrap_done(configuration),
            records_all_voters: simulation::is_bootstrapped(configuration),
        }
    }
}

/// What a peer would find after a crash.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) hard_state: HardState,
    pub(crate) log: Log,
    /// The state and the configuration in the snapshot.
    pub(crate) snapshot: Option<(Machine, Digest)>,
    pub(crate) voters: Voters,
    pub(crate) bootstrap: Bootstrap,
}

impl Stored {
    fn new(
        Recovered { hard_state, snapshot, entries }: &Recovered,
        initial: &Configuration,
    ) -> Self {
        let snapshot = snapshot.as_ref();
        let at_base = snapshot.map(|it| decode_configuration(&it.meta.configuration));
        let in_log = entries.iter().rev().find_map(configuration_of);
        let configuration = in_log.as_ref().or(at_base.as_ref()).unwrap_or(initial);
        Self {
            hard_state: *hard_state,
            log: Log::new(snapshot.map_or_default(|it| it.meta.last_included), entries),
            snapshot: snapshot.map(Machine::from_snapshot).zip(at_base.as_ref().map(digest)),
            voters: Voters::new(configuration),
            bootstrap: Bootstrap::new(configuration),
        }
    }
}

/// A summary of a `View`, which documents the fields of the same names.
#[expect(clippy::struct_excessive_bools, reason = "independent observations, not a state")]
#[derive(Debug)]
pub(crate) struct Observation {
    pub(crate) node: Node,
    pub(crate) role: RoleName,
    pub(crate) term: Term,
    pub(crate) log: Log,
    pub(crate) commit_index: Index,
    pub(crate) machine: Machine,
    pub(crate) disk: Stored,
    pub(crate) match_indexes: Vec<(Node, Index)>,

    /// The configuration in force, unless it is the initial one and the log is empty.
    pub(crate) configuration: Option<Digest>,
    pub(crate) voters: Voters,
    pub(crate) bootstrap: Bootstrap,
    pub(crate) committed_bootstrap: Bootstrap,
    pub(crate) has_committed_removal: bool,

    pub(crate) write_steps: u8,
    pub(crate) has_waiting_replies: bool,
    pub(crate) accepts_commands: bool,
    pub(crate) is_checking_rollback: bool,
    pub(crate) has_lost_its_data: bool,
    pub(crate) is_removed: bool,
    pub(crate) contradiction: Option<Box<str>>,
}

impl Observation {
    pub(crate) fn new(node: Node, view: &View, initial: &Configuration) -> Self {
        let log = Log::new(view.base, &view.entries);
        let is_initial = log.last().index == 0 && view.configuration == initial;
        let match_indexes = view.match_indexes.iter().map(|(peer, index)| (peer.0 as Node, *index));
        Self {
            node,
            role: view.role,
            term: view.term,
            log,
            commit_index: view.commit_index,
            machine: view.machine,
            disk: Stored::new(view.disk.stored(), initial),
            match_indexes: match_indexes.collect(),
            configuration: (!is_initial).then(|| digest(view.configuration)),
            voters: Voters::new(view.configuration),
            bootstrap: Bootstrap::new(view.configuration),
            committed_bootstrap: Bootstrap::new(view.committed_configuration),
            has_committed_removal: !view.committed_configuration.retired().is_empty(),
            write_steps: view.write_steps as u8,
            has_waiting_replies: view.waiting_replies > 0,
            accepts_commands: view.accepts_commands,
            is_checking_rollback: view.is_checking_rollback,
            has_lost_its_data: view.has_lost_its_data,
            is_removed: view.is_removed,
            contradiction: view.contradiction.map(Box::from),
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.role == RoleName::Leader
    }

    pub(crate) fn has_stopped(&self) -> bool {
        self.is_removed || self.contradiction.is_some()
    }
}
