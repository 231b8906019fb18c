//! Disaster recovery drills: a clock that is ahead, listings that lag, the promotion of a standby, and a cluster that
//! is started empty by mistake.
//!
//! During the faults, a client writes a [chain](super::chain) and standbys follow the archive. The drills that stop all
//! nodes or set all clocks would break the guarantees that the other workloads check. They therefore run after those
//! workloads have finished, on the backups and the archive that the faults have left.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::thread::{self, JoinHandle, sleep};
use std::time::Duration;

use oarlock_backup::Error;
use oarlock_backup::restore::{FirstNode, Sources, Standby, Until};
use oarlock_kernel::{Host, elapsed};
use oarlock_storage::inspect::Scratch;

use super::chain::Chain;
use super::restores::{InTrace, SCRATCH_MEMORY_BYTES, restore, wait_for_archive};
use crate::engine::invariant::Invariant;
use crate::engine::random::secs;
use crate::nodes::bucket::{self, moment_of};
use crate::nodes::features::Feature;
use crate::nodes::machines::{BACKUP_PERIOD, Machines, backup_location};
use crate::nodes::operator::Operator;
use crate::nodes::plan::{SECOND_SITE, SECOND_SITE_ID, host_of};
use crate::nodes::world::{
    Episode, Fault, HEALING_MAX, Outage, Phase, World, client_addr, note, peer_addr,
};

const CLOCK_ERROR_MILLIS: i64 = 2 * 3_600_000;

/// A site notices the other one when a head object has changed between two of its checks. A head may be written as
/// rarely as once a minute.
const SPLIT_BRAIN_REPORT_TIME_MAX: Duration = secs(150);

/// Starts the part of the drills that runs during the faults. The returned function runs the rest, and must be called
/// when all workloads have finished.
pub(in crate::nodes) fn start(world: &'static World, machines: &'static Machines) -> impl FnOnce() {
    let chain: &'static Chain = Box::leak(Box::new(Chain::new("recovered")));
    let writer = host_of(Feature::Restores).spawn("recovery", move || chain.write(world));
    let standbys = world.plan.has(Feature::Promotion).then(|| start_standbys(world, chain));

    move || {
        writer.join().expect("a panic ends the process");
        let standby = standbys.and_then(|it| it.join().expect("a panic ends the process"));
        wait_for_archive(world);

        // After a promotion, the bucket has two clusters, and a restore must name one.
        let cluster_id = find_sources(world).ok().map(|sources| sources.cluster_id);
        let drills = Drills { world, machines, chain, cluster_id };
        if world.plan.has(Feature::LaggingListings) {
            drills.restore_latest();
        }
        if world.plan.has(Feature::ClocksAhead) {
            drills.restore_after_clocks_were_ahead();
        }
        if world.plan.has(Feature::Promotion) {
            drills.promote_and_restart_old_site(standby);
        }
        // Only nodes with fixed members are certain to derive their old cluster id again.
        if world.plan.has(Feature::WipedCluster) && !world.plan.has(Feature::MemberList) {
            drills.start_empty_while_bucket_is_unreadable();
        }
    }
}

/// Starts two standbys. One is promoted during the faults, and its data is only checked. The other follows until the
/// cluster has healed, and is the thread's result.
fn start_standbys(world: &'static World, chain: &'static Chain) -> JoinHandle<Option<Standby>> {
    thread::spawn(move || {
        let early = thread::spawn(move || {
            let promotion_at = elapsed() + world.duration(secs(5)..secs(25));
            if let Some(standby) = follow_while(world, || elapsed() < promotion_at) {
                promote(world, chain, standby, &world.dir.join("promoted-early"), false);
            }
        });
        let standby = follow_while(world, || world.is_before(Phase::Healed));
        early.join().expect("a panic ends the process");
        standby
    })
}

fn find_sources(world: &World) -> Result<Sources, Error> {
    Sources::choose(&[backup_location(world)], &bucket::options(world), None, Until::End)
}

fn begin_standby(world: &World) -> Result<Standby, Error> {
    let scratch = Scratch::beside(&world.dir.join("standby"), SCRATCH_MEMORY_BYTES);
    Standby::begin(find_sources(world)?, Arc::new(scratch), &InTrace)
}

/// Polls the archive as `oarlock restore --follow` does. Returns `None` if the standby could never load a backup.
fn follow_while(world: &World, goes_on: impl Fn() -> bool) -> Option<Standby> {
    let mut standby = None;
    while goes_on() {
        sleep(secs(1));
        standby = standby.or_else(|| begin_standby(world).ok());
        if let Some(standby) = &mut standby {
            standby.catch_up().expect("a standby outlasts the faults of its source");
        }
    }
    standby
}

/// Promotes `standby` into `dir`, and checks its data. `is_all_archived` says that the archive has had time to receive
/// every acknowledged write.
fn promote(world: &World, chain: &Chain, mut standby: Standby, dir: &Path, is_all_archived: bool) {
    standby.catch_up().expect("a standby outlasts the faults of its source");
    let progress = standby.progress();
    let doubt = progress.obstacle.or(progress.waiting);
    let doubt = doubt.or_else(|| Some(standby.check_heads().err()?.to_string()));
    note(format_args!("a standby is promoted, with the doubt {doubt:?}"));

    let restored = standby.end(&InTrace).expect("a standby can be promoted at any time");
    let node = FirstNode {
        id: Some(SECOND_SITE_ID),
        peer_addr: peer_addr(SECOND_SITE),
        client_addr: client_addr(SECOND_SITE),
    };
    // The old cluster's id only seeds the new one, which also depends on the time.
    node.write(&restored, 0, dir).expect("the directory is new");
    let links = chain.links_in(dir);

    let acknowledged = chain.acknowledged();
    let promised = if doubt.is_some() {
        0
    } else if is_all_archived {
        acknowledged
    } else if world.have_clocks_agreed() {
        let is_promised =
            |link: &usize| Some(moment_of(chain.time_of(*link).end)) < progress.complete_until;
        (1..=acknowledged).take_while(is_promised).count()
    } else {
        0
    };

    // The logs of several groups end at different times, so only a single group has no gap up to its newest link.
    let has_one_group = world.plan.groups == 1 && !world.plan.changes_groups();
    let newest = links.last().copied().filter(|_| has_one_group).unwrap_or(0);
    let missing = first_missing(&links, promised.max(newest));
    world.require(Invariant::PromotionsKeepPrefix, missing.is_none(), || {
        format!(
            "link {missing:?} is missing, although {promised} is promised and {newest} is there"
        )
    });
}

fn first_missing(links: &BTreeSet<usize>, last: usize) -> Option<usize> {
    (1..=last).find(|link| !links.contains(link))
}

struct Drills {
    world: &'static World,
    machines: &'static Machines,
    chain: &'static Chain,
    cluster_id: Option<u64>,
}

impl Drills {
    /// Checks that a restore has all links up to `last`. Returns the reason if `oarlock restore` would instead exit
    /// with an error.
    fn check_restore(&self, until: Until, last: usize) -> Result<(), String> {
        let dir = self.world.dir.join("restored-in-drill");
        let result = restore(self.world, self.cluster_id, until, &dir);
        let failure = result.unwrap_or_else(|error| Some(error.to_string()));
        if failure.is_none() {
            let missing = first_missing(&self.chain.links_in(&dir), last);
            self.world.require(Invariant::SuccessfulRestoresAreWhole, missing.is_none(), || {
                format!("a restore until {until:?}, after link {last}, lacks {missing:?}")
            });
        }
        if dir.exists() {
            fs::remove_dir_all(&dir).expect("the restore has made the directory");
        }
        note(format_args!("the restore until {until:?} has the failure {failure:?}"));
        failure.map_or(Ok(()), Err)
    }

    /// Restores the latest state, and returns whether that succeeded. Only a fault can justify a failure.
    fn restore_latest(&self) -> bool {
        let result = self.check_restore(Until::Latest, self.chain.acknowledged());
        let may_fail = !self.world.episodes.lock().is_empty() || !self.world.have_clocks_agreed();
        self.world.require(
            Invariant::SuccessfulRestoresAreWhole,
            result.is_ok() || may_fail,
            || format!("without any fault, the restore ends with {result:?}"),
        );
        result.is_ok()
    }

    /// Sets all clocks ahead for a few seconds, and then restores to a time in that period and to a time after it.
    fn restore_after_clocks_were_ahead(&self) {
        let Self { world, chain, .. } = *self;
        let set_clocks = |millis: i64| {
            for &node in &world.plan.nodes {
                node.set_wall_error_millis(millis);
            }
        };
        let write_for = |time: Duration| {
            let end = elapsed() + time;
            chain.write_while(world, || elapsed() < end);
            chain.acknowledged()
        };

        let before = chain.acknowledged();
        let during = self.with_fault(Fault::WrongClock(world.plan.wrong_clock_node), || {
            set_clocks(CLOCK_ERROR_MILLIS);
            write_for(secs(5))
        });
        set_clocks(0);
        let after = write_for(secs(2));
        // A restore needs an entry after its target.
        write_for(secs(1));
        wait_for_archive(world);

        for link in [during, after].into_iter().filter(|&link| link > before) {
            // A failure is allowed, because the log may not tell which entries precede the target.
            _ = self.check_restore(Until::Time(moment_of(chain.time_of(link).end)), link);
        }
    }

    fn promote_and_restart_old_site(&self, standby: Option<Standby>) {
        let Self { world, machines, chain, .. } = *self;
        let begin = || begin_standby(world).map_err(|error| error.to_string());
        let standby = standby
            .unwrap_or_else(|| world.eventually(Invariant::ClusterHeals, HEALING_MAX, begin));

        self.lose_first_site();
        promote(world, chain, standby, &machines.directory(SECOND_SITE), true);
        machines.start(SECOND_SITE);
        world.pause(secs(1)..secs(10));
        for &node in &world.plan.nodes {
            machines.start(node);
        }

        world.eventually(Invariant::BothSitesReportSplitBrain, SPLIT_BRAIN_REPORT_TIME_MAX, || {
            let words = "not the only live one";
            has_finding(&world.plan.nodes, words).and_then(|()| has_finding(&[SECOND_SITE], words))
        });
        machines.kill(SECOND_SITE);
    }

    fn start_empty_while_bucket_is_unreadable(&self) {
        let Self { world, machines, .. } = *self;
        let nodes = &world.plan.nodes;
        self.lose_first_site();
        let was_restorable = self.restore_latest();
        let before = bucket::tags();

        self.with_fault(Fault::BucketOutage(Outage::Denying), || {
            for &node in nodes {
                machines.delete_directory(node);
                machines.start(node);
            }
            world.eventually(Invariant::ClusterHeals, HEALING_MAX, || {
                let readiness = Operator::at(nodes[0]).health()?.readiness;
                if readiness.is_healthy_voter { Ok(()) } else { Err(readiness.sentence) }
            });
        });
        sleep(2 * BACKUP_PERIOD);

        let invariant = Invariant::EmptyClustersLeaveBackupsAlone;
        let after = bucket::tags();
        let changed: Vec<_> = before.symmetric_difference(&after).map(|(key, _)| key).collect();
        world.require(invariant, changed.is_empty(), || {
            format!("the empty cluster has written or deleted {changed:?}")
        });
        world.eventually(invariant, HEALING_MAX, || has_finding(nodes, "with the same id"));
        world.require(invariant, self.restore_latest() || !was_restorable, || {
            "the restore has succeeded before the nodes were wiped, and fails now".to_owned()
        });
    }

    /// Kills all nodes and gateways, and waits until the bucket has executed and lists their last requests.
    fn lose_first_site(&self) {
        for host in self.world.plan.nodes_and_gateways() {
            self.machines.kill(host);
        }
        wait_for_archive(self.world);
    }

    /// Records `fault` as being in effect while `work` runs.
    fn with_fault<T>(&self, fault: Fault, work: impl FnOnce() -> T) -> T {
        note(format_args!("{fault:?} begins"));
        let episode = Episode { fault, time: elapsed()..Duration::MAX };
        self.world.episodes.lock().push(episode);
        let result = work();

        // No other faults are injected any more, so the episode is still the last one.
        let end = elapsed();
        self.world.episodes.lock().last_mut().expect("it was just added").time.end = end;
        note(format_args!("{fault:?} ends"));
        result
    }
}

/// Succeeds if one of `nodes` reports a finding that contains `words`.
fn has_finding(nodes: &[Host], words: &str) -> Result<(), String> {
    let mut reports = nodes.iter().filter_map(|&node| Operator::at(node).health().ok());
    if reports.any(|health| health.findings.iter().any(|it| it.sentence.contains(words))) {
        return Ok(());
    }
    Err(format!("none of {nodes:?} has a finding with {words:?}"))
}
