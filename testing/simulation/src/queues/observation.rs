//! What a store holds of a queue after an entry.

use std::collections::BTreeSet;

use oarlock_keyspace::key::LEASES;
use oarlock_keyspace::{Answer, Bytes, Database, Keyspace, execute};

use super::action::{Job, Queue, jobs_in};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Observation {
    pub(super) waiting: Vec<Job>,
    /// The jobs that are leased.
    pub(super) leased: BTreeSet<Job>,
    pub(super) spares: [Vec<Job>; 2],
}

impl Observation {
    /// Reads `queue` in a keyspace that serves its slot. At feature level 1 there are no queues.
    pub(crate) fn of(queue: Queue, keyspace: &Keyspace) -> Self {
        let jobs_at = |key| read_jobs(queue, key, keyspace);
        let records = keyspace.moving_records(queue.slot()..queue.slot() + 1, None);
        let leases = records.filter(|(key, _)| key.space() == LEASES);
        Self {
            waiting: jobs_at(queue.key()),
            leased: leases.flat_map(|(_, value)| jobs_in(value.bytes)).collect(),
            spares: [0, 1].map(|spare| jobs_at(queue.spare_key(spare))),
        }
    }

    pub(crate) fn has_jobs(&self) -> bool {
        !self.waiting.is_empty()
    }
}

/// Whether jobs wait in `queue`.
pub(crate) fn has_jobs(queue: Queue, keyspace: &Keyspace) -> bool {
    !read_jobs(queue, queue.key(), keyspace).is_empty()
}

fn read_jobs(queue: Queue, key: Bytes, keyspace: &Keyspace) -> Vec<Job> {
    let data = Database::reading(keyspace, keyspace.clock);
    match &execute(data, &[queue.read(key)])[0] {
        Answer::Reply(reply) => jobs_in(reply),
        answer => panic!("{queue:?} is read as {answer:?}"),
    }
}
