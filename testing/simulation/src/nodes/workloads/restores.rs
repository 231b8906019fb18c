//! Tests point-in-time recovery. A client writes the [chain](super::chain), a sequence of keys in which each key is
//! written only after the previous one was acknowledged. The workload then restores the chain from the nodes' scheduled
//! backups and their log archive, which are in a directory or in an S3 bucket.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use oarlock_backup::Error;
use oarlock_backup::restore::{FirstNode, Observer, Sources, Until, replay};
use oarlock_storage::inspect::Scratch;

use super::chain::Chain;
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::secs;
use crate::nodes::bucket::{self, moment_of};
use crate::nodes::features::Feature;
use crate::nodes::machines::backup_location;
use crate::nodes::plan::GUEST;
use crate::nodes::world::{World, client_addr, note, peer_addr};

const RESTORES: usize = 2;
pub(super) const SCRATCH_MEMORY_BYTES: u64 = 64 << 20;

/// How long to wait until the last write is archived. The nodes write to their archive once per second. If the bucket
/// has had an outage, the workload also waits for `OUTAGE_AFTERMATH`, because a delayed request may take 20 s.
const ARCHIVE_TIME: Duration = secs(2);
const OUTAGE_AFTERMATH: Duration = secs(20);

pub(super) fn run(world: &'static World) {
    let chain = Chain::new("archived");
    chain.write(world);

    world.wait_until_healed();
    wait_for_archive(world);
    restore_moments(world, &chain);
}

/// Waits until a restore can see every write that has been acknowledged.
pub(super) fn wait_for_archive(world: &World) {
    thread::sleep(ARCHIVE_TIME);
    if world.plan.has(Feature::BucketOutage) {
        thread::sleep(OUTAGE_AFTERMATH);
    }
    if world.plan.has(Feature::LaggingListings) {
        thread::sleep(bucket::LISTING_LAG);
    }
}

/// Restores the chain to several points in time, and checks which keys each restore contains. A restore is allowed to
/// fail, because faults can leave a gap in the archive.
fn restore_moments(world: &World, chain: &Chain) {
    let acknowledged = chain.acknowledged();
    for number in (0..RESTORES).filter(|_| acknowledged > 0) {
        // Restore to a chosen time only if the nodes' clocks have agreed throughout the run, because any clock error
        // makes the restore imprecise. Otherwise restore only the latest state.
        let (link, until) = if world.have_clocks_agreed() {
            let link = 1 + world.below(acknowledged as u64) as usize;
            (link, Until::Time(moment_of(chain.time_of(link).end)))
        } else if number == 0 {
            (acknowledged, Until::Latest)
        } else {
            return;
        };

        let destination = world.dir.join(format!("restored-{number}"));
        if let Err(error) = restore(world, None, until, &destination) {
            note(format_args!("no restore until {until:?}: {error}"));
            continue;
        }
        world.count(Counter::Restores);
        let links = chain.links_in(&destination);
        fs::remove_dir_all(&destination).expect("the directory was just read");

        // A restore of the latest state may contain one more key than was acknowledged, because the last write may have
        // had an unknown outcome.
        let last_allowed = if until == Until::Latest { link + 1 } else { link };
        let missing = (1..=link).find(|link| !links.contains(link));
        let surplus = links.last().filter(|&&last| last > last_allowed);
        let is_exact = missing.is_none() && surplus.is_none();
        world.require(Invariant::RestoresAreOfTheirMoment, is_exact, || {
            format!("a restore until {until:?}, after link {link}, lacks {missing:?} and has {surplus:?}")
        });
    }
}

/// The steps of `oarlock restore`. Returns the doubt, if any, because of which the command would exit with an error
/// after it has written the directory.
pub(super) fn restore(
    world: &World,
    cluster_id: Option<u64>,
    until: Until,
    destination: &Path,
) -> Result<Option<String>, Error> {
    let sources =
        Sources::choose(&[backup_location(world)], &bucket::options(world), cluster_id, until)?;
    let scratch = Arc::new(Scratch::beside(destination, SCRATCH_MEMORY_BYTES));
    let restored = replay(&sources, until, &scratch, &InTrace)?;
    let node = FirstNode { id: None, peer_addr: peer_addr(GUEST), client_addr: client_addr(GUEST) };
    node.write(&restored, sources.cluster_id, destination)?;
    Ok(restored.clock_doubt.or(restored.lost_end).or(restored.bucket_damage))
}

/// Writes the warnings of a restore to the trace.
pub(super) struct InTrace;

impl Observer for InTrace {
    fn progress(&self, _: &dyn Fn() -> String) {}

    fn warn(&self, warning: &str) {
        note(format_args!("the restore warns: {warning}"));
    }
}
