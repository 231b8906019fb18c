//! Passes each entry to the model of the job queues, when the first peer has applied it.

use oarlock_kvserver::{ApplyResult, ClientId, KvMachine, Request};
use oarlock_raft::Index;

use crate::engine::Engine;
use crate::engine::invariant::Invariant;
use crate::queues::action::Queue;
use crate::queues::model::{Applied, Queues};
use crate::queues::observation::Observation;

/// The client that works on the queues. A request's sequence number is one more than its action's
/// id.
pub(crate) const QUEUE_CLIENT: ClientId = ClientId { born: 0, nonce: 3 };

/// The contents of the job queues in one state machine. It also holds the result of a consistency check of the chunks,
/// the blocks in which collections store their elements.
#[derive(Debug)]
pub(crate) struct QueueStates {
    observed: [Observation; Queue::ALL.len()],
    chunks: Result<(), String>,
}

impl QueueStates {
    pub(crate) fn of(machine: &KvMachine) -> Self {
        let keyspace = machine.keyspace();
        let chunks = keyspace.check_chunks();
        // Read the queues only if the consistency check has passed. Reading a collection with a missing chunk would
        // panic, and hide the check's more useful message.
        let observe = |queue| chunks.is_ok().then(|| Observation::of(queue, keyspace));
        Self { observed: Queue::ALL.map(|queue| observe(queue).unwrap_or_default()), chunks }
    }

    pub(crate) fn has_jobs(&self, queue: Queue) -> bool {
        self.observed[queue as usize].has_jobs()
    }
}

#[derive(Debug, Default)]
pub(crate) struct QueueTracker {
    pub(crate) model: Queues,
    /// The last entry that the model has seen.
    last_index: Index,
}

impl QueueTracker {
    /// Checks the `states` that the `request` at `index` has left at a peer.
    pub(crate) fn check_applied<E>(
        &mut self,
        index: Index,
        (request, outcome): (&Request, &ApplyResult),
        states: &QueueStates,
        engine: &mut Engine<E>,
    ) {
        let QueueStates { observed, chunks } = states;
        engine.require(Invariant::ChunksHaveOneOwner, chunks.is_ok(), || {
            format!("at index {index}: {chunks:?}")
        });
        if index <= self.last_index {
            return;
        }
        self.last_index = index;

        let answers = outcome.as_ref().ok().filter(|_| request.client == QUEUE_CLIENT);
        let action = answers.map(|answers| (request.seq as usize - 1, &answers[0]));
        let now = engine.elapsed();
        for (queue, observed) in Queue::ALL.into_iter().zip(observed) {
            let action = action.filter(|(action, _)| self.model.queue_of(*action) == queue);
            self.model.check(&Applied { queue, action, observed, has_arrived: false, now }, engine);
        }
    }
}
