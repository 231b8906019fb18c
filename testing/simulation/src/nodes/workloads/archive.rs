//! Restores moments of the [chain](super::chain) from the nodes' scheduled backups and their archive.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use oarlock_server::BucketOptions;
use oarlock_server::backup::Error;
use oarlock_server::backup::restore::{FirstNode, Moment, Observer, Sources, Until, replay};
use oarlock_storage::inspect::Scratch;

use super::chain::{Chain, links_in};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::nodes::world::{GUEST, World, client_addr, note, peer_addr};

const RESTORES: usize = 2;
const SCRATCH_MEMORY_BYTES: u64 = 64 << 20;

/// Call it in the healed cluster. A restore may fail, since faults can leave a gap in the archive.
pub(super) fn restore_moments(world: &World, chain: &Chain) {
    let acknowledged = chain.acknowledged();
    for number in (0..RESTORES).filter(|_| acknowledged > 0) {
        // A moment is only as exact as the clocks agree.
        let (link, until) = if world.have_clocks_agreed() {
            let link = 1 + world.below(acknowledged as u64) as usize;
            (link, Until::Time(moment_of(chain.time_of(link).end)))
        } else if number == 0 {
            (acknowledged, Until::Latest)
        } else {
            return;
        };

        let destination = world.dir.join(format!("restored-{number}"));
        if let Err(error) = restore(world, until, &destination) {
            note(format_args!("no restore until {until:?}: {error}"));
            continue;
        }
        world.count(Counter::Restores);
        let links = links_in(&destination);
        fs::remove_dir_all(&destination).expect("the directory was just read");

        // The link after the last acknowledged one may be in doubt.
        let last_allowed = if until == Until::Latest { link + 1 } else { link };
        let missing = (1..=link).find(|link| !links.contains(link));
        let surplus = links.last().filter(|&&last| last > last_allowed);
        let is_exact = missing.is_none() && surplus.is_none();
        world.require(Invariant::RestoresAreOfTheirMoment, is_exact, || {
            format!("a restore until {until:?}, after link {link}, lacks {missing:?} and has {surplus:?}")
        });
    }
}

fn moment_of(time: SystemTime) -> Moment {
    let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH).expect("the year is after 1970");
    Moment(since_epoch.as_micros().try_into().expect("the year is before 292,000"))
}

/// The steps of `oarlock restore`.
fn restore(world: &World, until: Until, destination: &Path) -> Result<(), Error> {
    let sources = Sources::choose(&[world.backup_dir()], &BucketOptions::default(), None, until)?;
    let scratch = Arc::new(Scratch::beside(destination, SCRATCH_MEMORY_BYTES));
    let restored = replay(&sources, until, &scratch, &InTrace)?;
    let node = FirstNode { id: None, peer_addr: peer_addr(GUEST), client_addr: client_addr(GUEST) };
    node.write(&restored, sources.cluster_id, destination).map(drop)
}

/// Writes the warnings of a restore to the trace.
struct InTrace;

impl Observer for InTrace {
    fn progress(&self, _: &dyn Fn() -> String) {}

    fn warn(&self, warning: &str) {
        note(format_args!("the restore warns: {warning}"));
    }
}
