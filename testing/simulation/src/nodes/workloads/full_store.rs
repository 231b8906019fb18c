//! Fills the store with a queue until `maxmemory` refuses more, and then empties the queue, as a worker would.

use super::maxmemory::{Limit, NO_EVICTION};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Clients, Outcome, TAGS, text_of};
use crate::nodes::world::World;

const LIMIT_BYTES: usize = 256 << 10;
const JOB_BYTES: usize = 8 << 10;

/// The reserve that a connection may use to requeue jobs while a consumer on its host is connected. It is 8 % of
/// 1 MiB, because the limit is lower than that.
const REQUEUE_BYTES: usize = (1 << 20) * 8 / 100;

/// The most jobs that the store may accept. The producers may share a host with consumers, so they may also fill the
/// reserve for requeued jobs.
const JOBS_MAX: usize = (LIMIT_BYTES + REQUEUE_BYTES) / JOB_BYTES;

pub(super) fn run(world: &'static World) {
    // Push on connections that never pop. A connection that has popped a job counts as a queue consumer, and may write
    // to a larger reserve above `maxmemory`.
    let mut producers = Clients::new(world);
    let mut workers = Clients::new(world);
    for round in (0..).take_while(|_| world.has_faults()) {
        let key = format!("{}full.{round}", world.pick(&TAGS));
        let limit = Limit::set(world, NO_EVICTION, LIMIT_BYTES);
        let acknowledged = fill(world, &mut producers, &key);
        world.pause(millis(10)..secs(1));
        empty(world, &mut workers, &key, &acknowledged);
        limit.lift();
        world.pause_during_faults(secs(1)..secs(6));
    }
}

/// Returns the numbers of the jobs that were accepted.
fn fill(world: &World, clients: &mut Clients, key: &str) -> Vec<usize> {
    let mut acknowledged = Vec::new();
    for job in (0..).take_while(|_| world.has_faults()) {
        let outcome = clients.any().ask_words(&["RPUSH", key, &format!("{job:JOB_BYTES$}")]);
        if outcome.is_above_maxmemory() {
            world.count(Counter::StoresFilled);
            break;
        }

        acknowledged.extend(outcome.is_done().then_some(job));
        world.require(Invariant::FullStoresKeepData, acknowledged.len() <= JOBS_MAX, || {
            format!(
                "{key} has taken {} jobs under a limit of {LIMIT_BYTES} bytes",
                acknowledged.len()
            )
        });
        world.pause(millis(1)..millis(40));
    }
    acknowledged
}

fn empty(world: &World, clients: &mut Clients, key: &str, acknowledged: &[usize]) {
    if let Outcome::Done(jobs) = clients.any().ask(&format!("LRANGE {key} 0 -1")) {
        let found: Vec<usize> =
            jobs.items().iter().filter_map(|job| text_of(job).trim().parse().ok()).collect();
        let missing = acknowledged.iter().find(|job| !found.contains(job));
        world.require(Invariant::FullStoresKeepData, missing.is_none(), || {
            format!("{key} has lost job {missing:?}")
        });
    }

    for command in [format!("LPOP {key}"), format!("BLPOP {key} 0.1"), format!("DEL {key}")] {
        let outcome = clients.any().ask(&command);
        world.require(Invariant::FullStoresKeepData, !outcome.is_above_maxmemory(), || {
            format!("{command} has got {outcome:?}")
        });
    }
}
