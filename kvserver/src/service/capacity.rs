//! Adapts the store's limits to the memory and the disks of its members.
//!
//! The leader asks each member for its [`Capacity`], as part of the periodic heartbeat between nodes. All replicas must
//! apply the same limits, because execution must be deterministic. So the leader writes two numbers to the log whenever
//! they change:
//!
//! - The memory of the smallest member, from which the [size limits](oarlock_keyspace::SizeLimits) are derived. The
//!   number is lowered as soon as one member reports less. It is raised only when all members have replied, except in a
//!   new cluster. Only group 1 records it, as part of the cluster's settings.
//! - The *disk limit*: the largest state that fits on the disks of a majority of the members. Each group has its own
//!   disk limit. No limit is recorded while the state is far smaller than that.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use oarlock_front_end::heartbeat::{Beat, Heartbeat, Section, Topic};
use oarlock_raft::{Configuration, Index, PeerId, Raft, Term};
use oarlock_rpc::Method;
use oarlock_rpc::codec::{self, Wire};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::maintenance::Maintenance;
use crate::machine::PublishedMaintenance;

/// The method that asks a member for its [`Capacity`].
pub const KV_CAPACITY: Method = Method::urgent("Kv.Capacity");

/// How often the leader asks the members for their capacities. `ROUND_INTERVAL` applies while the group receives writes
/// or has a disk limit, and `IDLE_ROUND_INTERVAL` otherwise.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
const IDLE_ROUND_INTERVAL: Duration = Duration::from_secs(5);

/// If a majority has more free space than this, no first disk limit is recorded. Clients cannot write this much between
/// two polls of the members' capacities. An existing limit is removed only above twice this much.
const FAR_BYTES: u64 = 1 << 30;

/// A new disk limit is logged only if it differs from the current one by more than the current one divided by this
/// number.
const TOLERANCE_DIVISOR: u64 = 32;

/// A node's reported disk capacity already allows for deleted records that await compaction, up to the capacity divided
/// by this number. Deleted records beyond that allowance reduce the space for live data.
const WASTE_DIVISOR: u64 = 5;

/// At feature level 3, the disk capacity divided by this number is set aside for the *reserve*. That is the space above
/// the disk limit that lets queue consumers keep working in a full store.
const WIDE_RESERVE_DIVISOR: u64 = 4;

/// The memory and the disk space of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Capacity {
    /// The memory of the node's process.
    pub memory_bytes: u64,
    /// The largest state that the node's disk can hold, while leaving space for the log and the next compaction.
    pub state_bytes: u64,
}

impl Capacity {
    /// A capacity with these fields.
    pub fn new(memory_bytes: u64, state_bytes: u64) -> Self {
        Self { memory_bytes, state_bytes }
    }
}

impl Wire for Capacity {}

/// The capacity of this node, which all its replicas share.
pub(crate) struct Host {
    pub(crate) capacity: Mutex<Option<Capacity>>,
    replicas: Mutex<Vec<Weak<PublishedMaintenance>>>,
}

impl Host {
    pub(crate) fn new(capacity: Option<Capacity>) -> Arc<Self> {
        Arc::new(Self { capacity: Mutex::new(capacity), replicas: Mutex::default() })
    }

    /// Returns the total state size of all replicas on this node, and the node's capacity for that total. The capacity
    /// is reduced by the reserve, and by deleted records beyond their allowance.
    pub(crate) fn usage(&self) -> Option<(u64, Capacity)> {
        let whole = (*self.capacity.lock())?;
        let mut state_bytes = 0;
        let mut waste_bytes = 0;
        let mut whole_bytes = whole.state_bytes;
        for state in self.replicas.lock().iter().filter_map(Weak::upgrade) {
            state_bytes += state.state_bytes();
            waste_bytes += state.waste_bytes.load(Ordering::Relaxed);
            if state.has_wide_reserve.load(Ordering::Relaxed) {
                whole_bytes = whole.state_bytes - whole.state_bytes / WIDE_RESERVE_DIVISOR;
            }
        }
        let lost_bytes = waste_bytes.saturating_sub(whole.state_bytes / WASTE_DIVISOR);
        let room_bytes = whole_bytes.saturating_sub(lost_bytes);
        Some((state_bytes, Capacity { state_bytes: room_bytes, ..whole }))
    }
}

/// The values that are currently recorded in the leader's state.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recorded {
    /// `None` in a group that takes its settings from the first.
    pub(super) member_memory: Option<u64>,
    pub(super) wants_disk_limit: bool,
    pub(super) disk_limit: Option<u64>,
    pub(super) state_bytes: u64,
    /// Whether the store has never executed a client's write.
    pub(super) is_unused: bool,
}

/// What one replica knows of its members' capacities.
pub(crate) struct CapacityTracker {
    pub(crate) host: Arc<Host>,
    pub(crate) state: Arc<PublishedMaintenance>,
    answers: Arc<Mutex<Answers>>,
}

/// The latest answers of the other members, to this replica as the leader of `term`.
#[derive(Default)]
struct Answers {
    term: Term,
    /// The commit index when the members were last asked.
    asked_at: Index,
    by_member: BTreeMap<PeerId, Capacity>,
}

/// The part of the node heartbeat with which the leader of one group asks its members for their capacities.
pub(crate) struct CapacitySection {
    pub(crate) tracker: Arc<CapacityTracker>,
    pub(crate) raft: Raft,
    pub(crate) group: u64,
}

impl Section for CapacitySection {
    fn on_beat(self: Arc<Self>, beat: &Beat<'_>) {
        let (term, leads) = self.raft.get_state();
        let is_new_term = self.tracker.answers.lock().term != term;
        if !leads || !(is_new_term || beat.is_every(ROUND_INTERVAL)) {
            return;
        }
        if self.tracker.own().is_none() {
            return;
        }

        let commit_index = self.raft.status().commit_index;
        let mut answers = self.tracker.answers.lock();
        let is_idle = answers.asked_at == commit_index && self.tracker.state.disk_limit().is_none();
        if is_new_term {
            *answers = Answers { term, ..Answers::default() };
        } else if is_idle && !beat.is_every(IDLE_ROUND_INTERVAL) {
            return;
        }
        answers.asked_at = commit_index;
        drop(answers);

        let topic = Topic::call(KV_CAPACITY).with_group(self.group);
        for (member, end) in self.raft.ends() {
            let answers = Arc::clone(&self.tracker.answers);
            let hear = move |reply: Option<Vec<u8>>| {
                let by_member = &mut answers.lock().by_member;
                match reply.and_then(|bytes| codec::decode(&bytes).ok()) {
                    Some(capacity) => by_member.insert(member, capacity),
                    None => by_member.remove(&member),
                };
            };
            beat.heartbeat.ask((member, &*end), topic, Vec::new, hear);
        }
    }
}

impl CapacityTracker {
    pub(crate) fn new(host: Arc<Host>, state: Arc<PublishedMaintenance>) -> Arc<Self> {
        let mut replicas = host.replicas.lock();
        replicas.retain(|replica| replica.strong_count() > 0);
        replicas.push(Arc::downgrade(&state));
        drop(replicas);
        Arc::new(Self { host, state, answers: Arc::default() })
    }

    /// The node's capacity minus the space that its other replicas use; `None` if the node does not know its capacity.
    pub(crate) fn own(&self) -> Option<Capacity> {
        let (all_bytes, whole) = self.host.usage()?;
        let taken_bytes = all_bytes.saturating_sub(self.state.state_bytes());
        Some(Capacity { state_bytes: whole.state_bytes.saturating_sub(taken_bytes), ..whole })
    }

    /// The capacities that the leader `me` of `term` knows: its own, and those of the members that it can reach. `None`
    /// if it has not asked the members yet, or does not know its own capacity.
    pub(super) fn answers(
        &self,
        (term, me): (Term, PeerId),
        heartbeat: &Heartbeat,
    ) -> Option<BTreeMap<PeerId, Capacity>> {
        let own = self.own()?;
        let mut answers = match &*self.answers.lock() {
            answers if answers.term == term => answers.by_member.clone(),
            _ => return None,
        };
        answers.retain(|member, _| !heartbeat.is_silent(*member));
        answers.insert(me, own);
        Some(answers)
    }
}

pub(super) fn new_memory(
    answers: &BTreeMap<PeerId, Capacity>,
    members: &Configuration,
    recorded: Recorded,
) -> Option<Maintenance> {
    let present = recorded.member_memory?;
    let members = members.members();
    let capacities = || members.iter().filter_map(|member| answers.get(member));
    let least = capacities().map(|capacity| capacity.memory_bytes).min()?;

    if least < present {
        let [least, present] = [least >> 20, present >> 20];
        log::warn!(
            target: "CLNT",
            "a member has only {least} MiB of memory, down from {present} MiB, so the size limits for values and \
             replies may be lower now: see CONFIG GET proto-max-bulk-len reply-max-bytes"
        );
    }

    // Raise the recorded memory only if all members have replied. The exception is the first value of a new cluster,
    // which must not wait for a member that has not been started yet.
    let may_rise = capacities().count() == members.len() || (present == 0 && recorded.is_unused);
    (least < present || (least > present && may_rise)).then_some(Maintenance::MemberMemory(least))
}

pub(super) fn new_disk_limit(
    answers: &BTreeMap<PeerId, Capacity>,
    members: &Configuration,
    Recorded { wants_disk_limit, disk_limit, state_bytes, .. }: Recorded,
) -> Option<Maintenance> {
    if !wants_disk_limit {
        return disk_limit.map(|_| Maintenance::DiskLimit(None));
    }

    // A member that has not replied does not count towards the majority.
    let limit = members.majority_value(|member| answers.get(&member).map(|it| it.state_bytes))?;
    let room = limit.saturating_sub(state_bytes);
    match disk_limit {
        Some(_) if room > 2 * FAR_BYTES => Some(Maintenance::DiskLimit(None)),
        Some(present) if present.abs_diff(limit) <= present / TOLERANCE_DIVISOR => None,
        None if room > FAR_BYTES => None,
        _ => Some(Maintenance::DiskLimit(Some(limit))),
    }
}

#[cfg(test)]
mod tests;
