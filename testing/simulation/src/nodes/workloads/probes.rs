//! Probes that monitor the nodes and gateways.
//!
//! At each node, a monitoring client (the *probe*) watches the commit index. If the index is stuck, the node must
//! report that it is not ready, and must not direct clients to itself. At each gateway, the probe measures the pause
//! that the failure of one node or link causes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use oarlock_cli::resp::Reply;
use oarlock_kernel::{Host, elapsed};

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::availability::must_hide;
use crate::nodes::client::{Client, Outcome};
use crate::nodes::operator::Operator;
use crate::nodes::plan::{is_gateway, is_restricted_gateway};
use crate::nodes::world::{World, name_of};

/// If a node's commit index has been stuck behind another node's for this long, the node must report that it is not
/// ready. That applies even if it still hears from its leader.
const STALL_MAX: Duration = secs(3);

/// The longest pause that a gateway's clients may see. It allows 1 s to detect a silent node, 2 s for an election, and
/// 1 s for the retries. Faults last for up to 9 s, so a gateway that merely waited for the node to return would exceed
/// this limit.
const PAUSE_MAX: Duration = secs(4);

const PROBE_INTERVAL: Duration = millis(400);

/// A node whose commit index is stuck at `index` while another node has committed more.
#[derive(Clone, Copy)]
struct Stall {
    index: u64,
    since: Duration,
}

pub(super) fn run(world: &'static World) {
    let highest = &AtomicU64::new(0);
    thread::scope(|scope| {
        for &node in &world.plan.nodes {
            scope.spawn(move || probe(world, node, highest));
        }
        for &front in &world.plan.fronts {
            if is_gateway(front) && !is_restricted_gateway(front) {
                scope.spawn(move || measure_pauses(world, front));
            }
        }
    });
}

/// Sends `LASTSAVE` to `gateway` repeatedly, and checks how long the replies take. The gateway forwards this command to
/// a single node, with no timeout and no second attempt at another node. If that node hangs, only the gateway's failure
/// detector can end the wait, so this measures the detector.
fn measure_pauses(world: &'static World, gateway: Host) {
    let mut client = Client::new(world, gateway);
    while world.has_faults() {
        thread::sleep(PROBE_INTERVAL);
        let began = elapsed();
        client.ask("LASTSAVE");
        let ended = elapsed();

        if must_hide(world, gateway, began..ended) {
            let is_short = ended <= began + PAUSE_MAX;
            let excuse = world.slowdown(began..ended);
            world.require_unless(excuse, Invariant::GatewaysHideFaults, is_short, || {
                format!("a client of {} has waited from {began:?} to {ended:?}", name_of(gateway))
            });
        }
    }
}

fn probe(world: &'static World, node: Host, highest: &AtomicU64) {
    let operator = Operator::at(node);
    let mut stall: Option<Stall> = None;
    while world.has_faults() {
        thread::sleep(PROBE_INTERVAL);
        world.record_request();
        let is_known = stall.is_some_and(|stall| elapsed() >= stall.since + STALL_MAX);
        let invitation = if is_known { invitation_of(world, node, &operator) } else { None };

        let committed_elsewhere = highest.load(Ordering::Relaxed);
        let Ok(status) = operator.status() else {
            stall = None;
            continue;
        };
        let index = status.commit_index;
        highest.fetch_max(index, Ordering::Relaxed);

        // Discard the recorded stall if the commit index has advanced meanwhile. The node's replies are checked only if
        // it was stuck both before and after they were requested.
        stall = stall.filter(|stall| stall.index == index);
        if let Some(Stall { since, .. }) = stall.filter(|_| is_known)
            && !world.is_delayed(node, since..elapsed())
        {
            world.count(Counter::StalledNodesProbed);
            let excuse = world.slowdown(since..elapsed());
            world.require_unless(
                excuse,
                Invariant::StalledNodesTurnClientsAway,
                invitation.is_none(),
                || {
                    format!(
                        "{} is stuck at {index} since {since:?}, and {invitation:?}",
                        name_of(node)
                    )
                },
            );
        }
        if index < committed_elsewhere {
            stall.get_or_insert(Stall { index, since: elapsed() });
        }
    }
}

/// Returns how the node advertises itself to clients, if it does.
fn invitation_of(world: &'static World, node: Host, operator: &Operator) -> Option<&'static str> {
    let master = Client::new(world, node).ask("SENTINEL get-master-addr-by-name oarlock");
    if matches!(master, Outcome::Done(Reply::Array(_))) {
        return Some("names a master");
    }
    operator.health().is_ok_and(|health| health.readiness.is_ready).then_some("is ready")
}
