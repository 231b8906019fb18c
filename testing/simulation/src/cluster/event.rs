//! Events and their order in virtual time.

use std::collections::BinaryHeap;
use std::rc::Rc;
use std::time::Instant;

use oarlock_kvserver::{ClockReport, KvReply, Request as KvRequest};
use oarlock_raft::simulation::{Reply, Request};
use oarlock_raft::{Change, EntryId, PeerId};

use crate::actors::administrator::Answer;

/// The node that asked a leader for a read index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PassedOn {
    pub(crate) via: PeerId,
    /// The life in which it asked; another knows nothing of it.
    pub(crate) life: u64,
}

/// A read of a node that asked a leader for the read index.
#[derive(Debug)]
pub(crate) struct Left {
    pub(crate) by: PassedOn,
    pub(crate) op: u64,
    pub(crate) attempt: u32,
    pub(crate) request: KvRequest,
    /// Up to where that node must have applied the log; not known yet to a new leader.
    pub(crate) read_index: Option<EntryId>,
}

/// Something that happens to the world.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A request arrives at `to`; its caller waits until `until`.
    Request { from: PeerId, to: PeerId, life: u64, call: u64, until: Instant, request: Rc<Request> },
    /// The outcome of a call arrives at its caller `to`.
    Outcome {
        from: PeerId,
        to: PeerId,
        life: u64,
        call: u64,
        request: Rc<Request>,
        reply: Option<Reply>,
    },
    /// The disk is done.
    Written { node: PeerId, life: u64 },
    /// The snapshot thread is done.
    StateWritten { node: PeerId, life: u64 },
    /// A thread of a peer wakes by itself.
    Timer { node: PeerId, life: u64 },
    /// A clerk thinks of something to ask.
    ClerkActs { clerk: usize },
    /// A clerk's request arrives at a node.
    Asked { node: PeerId, op: u64, attempt: u32, request: Rc<KvRequest>, by: Option<PassedOn> },
    /// A clerk's request arrives at `via`, which passes it on to a node.
    AskedToPassOn { via: PeerId, node: PeerId, op: u64, attempt: u32, request: Rc<KvRequest> },
    /// A leader's read index arrives at the node that asked for it.
    ReadIndexGiven { left: Rc<Left>, read_index: EntryId },
    /// A node's reply arrives at a clerk.
    Answered { node: PeerId, op: u64, attempt: u32, reply: KvReply },
    /// A clerk has waited long enough.
    Impatient { op: u64, attempt: u32 },
    /// The administrator thinks of a change of the members.
    AdministratorActs,
    /// It asks for the change again.
    AskForChange { attempt: u64 },
    /// Its question arrives at a node.
    ChangeAsked { node: PeerId, number: u64, change: Rc<Change> },
    /// A node's answer arrives.
    ChangeAnswered { number: u64, answer: Answer },
    /// The nodes look at their clocks.
    KeepTime,
    /// A report of the time arrives.
    TimeTold { from: PeerId, to: PeerId, report: ClockReport },
    /// Something goes wrong.
    Fault,
    /// Something goes wrong with a leader that has just changed the members.
    Strike { victim: PeerId },
    /// A node starts, if it is down.
    Start { node: PeerId },
    /// A disk that was full no longer is.
    Room { node: PeerId },
    /// Every cut link works again.
    Reconnect,
}

struct Scheduled {
    at: Instant,
    number: u64,
    event: Event,
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Scheduled {}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        // The heap gives the greatest: the earliest, and among those the first scheduled.
        (other.at, other.number).cmp(&(self.at, self.number))
    }
}

/// What is still to happen.
#[derive(Default)]
pub(crate) struct Schedule {
    heap: BinaryHeap<Scheduled>,
    next: u64,
}

impl Schedule {
    pub(crate) fn at(&mut self, at: Instant, event: Event) {
        self.next += 1;
        self.heap.push(Scheduled { at, number: self.next, event });
    }

    /// What `peer` has answered, and is on its way, is lost.
    pub(crate) fn lose_answers_of(&mut self, peer: PeerId) {
        let mut all = std::mem::take(&mut self.heap).into_vec();
        for scheduled in &mut all {
            if let Event::Outcome { from, reply, .. } = &mut scheduled.event
                && *from == peer
            {
                *reply = None;
            }
        }
        self.heap = all.into();
    }

    /// The next event, if it is not after `end`.
    pub(crate) fn pop(&mut self, end: Instant) -> Option<(Instant, Event)> {
        if self.heap.peek()?.at > end {
            return None;
        }
        self.heap.pop().map(|next| (next.at, next.event))
    }
}
