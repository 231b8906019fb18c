//! Detects whether another client has written to the cluster, without reading any key.
//!
//! Each node counts the writes of its clients, and the import counts its own. As long as the import is the only writer,
//! the sum of the nodes' counters minus the import's count is constant. This difference is read while the import has no
//! write in flight.
//!
//! The difference also changes if a reply is lost, or if a node exits and loses its counter. So a change does not prove
//! that another client wrote, and only a comparison of all keys can tell.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use oarlock_keyspace::DATABASES;
use oarlock_rpc::tcp::TcpEnd;
use oarlock_server::admin::writes::{CLUSTER_WRITES, ClusterWrites};
use oarlock_shards::admin::messages::{self, Ask};
use oarlock_sync::display::listed;

use crate::import::state::Baseline;
use crate::import::target::Target;

/// The timeout for reading the counters. It must exceed the two seconds that the queried node waits for its peers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

/// Limits the time spent on reading the nodes' write counters, during which the replication stream is not applied. The
/// pause before the next reading is the duration of the last reading multiplied by this factor.
const PAUSE_FACTOR: u32 = 20;

/// The counts at one moment.
#[derive(PartialEq)]
struct Reading {
    /// `None` for a member that has not answered.
    run_ids: BTreeMap<u64, Option<u64>>,
    /// The sum of the nodes' counters minus the import's count, modulo 2⁶⁴.
    surplus: u64,
}

pub(super) struct OtherWriters<'a> {
    target: &'a Target,
    only_db: Option<u64>,
    end: Option<TcpEnd>,
    /// `None` if no node has reported the counters.
    last: Option<Reading>,
    /// The last reading of the counters, in the form that is saved for resuming an interrupted import. Unlike `last`,
    /// it subtracts the number of sent writes that is stored in the state directory, which survives a restart.
    reading_for_later: Option<Baseline>,
    /// The value of `reading_for_later` at the last time when the cluster was known to contain no writes of other
    /// clients.
    pub(super) baseline: Option<Baseline>,
    due_at: Instant,
    /// Whether the counters showed unexpected writes that were ignored. That happens if only one database is imported
    /// and another database has keys, because the writes may come from that database's clients.
    has_excused_writes: bool,
}

/// Whether the nodes have counted no more writes since `baseline` than the import has sent.
pub(super) fn are_ruled_out_since(target: &Target, baseline: &Baseline) -> bool {
    OtherWriters::watch(target, None).is_as_at(baseline)
}

impl<'a> OtherWriters<'a> {
    /// Call this before the first key is compared.
    pub(super) fn watch(target: &'a Target, only_db: Option<u64>) -> Self {
        let mut this = Self {
            target,
            only_db,
            end: None,
            last: None,
            baseline: None,
            reading_for_later: None,
            due_at: Instant::now(),
            has_excused_writes: false,
        };
        this.last = this.read();
        this.note_all_compared();
        this
    }

    /// Extends the next check back to `earlier`, a reading of the counters that was saved during a previous connection
    /// to the source. If another client may have written since then, the next check reports a change.
    pub(super) fn look_back_to(&mut self, earlier: Baseline) {
        if !self.is_as_at(&earlier) {
            (self.last, self.due_at, self.baseline) = (None, Instant::now(), Some(earlier));
        }
    }

    fn is_as_at(&self, earlier: &Baseline) -> bool {
        self.baseline.as_ref().is_some_and(|now| {
            now.run_ids == earlier.run_ids
                && now.surplus.wrapping_sub(earlier.surplus).cast_signed() <= 0
        })
    }

    /// Makes the last reading of the counters the new `baseline`. Call this when all keys have been compared since the
    /// last write of another client.
    pub(super) fn note_all_compared(&mut self) {
        self.baseline.clone_from(&self.reading_for_later);
    }

    pub(super) fn is_due(&self) -> bool {
        Instant::now() >= self.due_at
    }

    /// Whether another client may have written since the previous call.
    pub(super) fn may_have_written(&mut self) -> anyhow::Result<bool> {
        let reading = self.read();
        if reading == self.last {
            return Ok(false);
        }
        self.last = reading;
        self.has_excused_writes = self.is_other_database_used()?;
        Ok(!self.has_excused_writes)
    }

    /// Why the counts may have missed a write, if they may.
    pub(super) fn blind_spot(&self) -> Option<String> {
        let Some(last) = &self.last else {
            return Some("the nodes do not report their write counts".to_owned());
        };
        if self.has_excused_writes {
            return Some(
                "clients write to the cluster, perhaps only to its other databases".to_owned(),
            );
        }
        let silent = last.run_ids.iter().filter(|(_, run_id)| run_id.is_none());
        let silent: Vec<u64> = silent.map(|(node, _)| *node).collect();
        (!silent.is_empty())
            .then(|| format!("the number of writes at {} is not known", listed("node", &silent)))
    }

    fn read(&mut self) -> Option<Reading> {
        let began = Instant::now();
        let answer = self.ask().or_else(|| {
            self.end = self.target.any_end();
            self.ask()
        });
        self.due_at = Instant::now() + PAUSE_FACTOR * began.elapsed();

        let ClusterWrites(nodes) = answer?;
        let count: u64 = nodes.values().flatten().map(|it| it.count).sum();
        let run_ids: BTreeMap<_, _> =
            nodes.iter().map(|(node, writes)| (*node, writes.map(|it| it.run_id))).collect();
        self.reading_for_later = Some(Baseline {
            run_ids: run_ids.clone(),
            surplus: count.wrapping_sub(self.target.tally.count()),
        });
        Some(Reading { run_ids, surplus: count.wrapping_sub(self.target.write_count()) })
    }

    fn ask(&self) -> Option<ClusterWrites> {
        messages::ask(self.end.as_ref()?, CLUSTER_WRITES, &Ask, Instant::now() + ANSWER_TIMEOUT)
            .ok()?
    }

    fn is_other_database_used(&self) -> anyhow::Result<bool> {
        let Some(followed) = self.only_db else { return Ok(false) };
        let mut session = self.target.session();
        for db in (0..u64::from(DATABASES)).filter(|db| *db != followed) {
            if session.execute_one(db, &[b"DBSIZE"])?.count() > Some(0) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
