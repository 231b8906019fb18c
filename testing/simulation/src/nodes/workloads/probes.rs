//! Asks each node whether clients should come to it, while watching how far its log is committed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use oarlock_cli::resp::Reply;
use oarlock_kernel::{Host, elapsed};

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Outcome};
use crate::nodes::operator::Operator;
use crate::nodes::world::{World, name_of};

/// A node that has stood behind another for this long must know it, whether it hears its leader or not.
const STALL_MAX: Duration = secs(3);

/// A node that stands at `index` while another has committed more.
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
    });
}

fn probe(world: &'static World, node: Host, highest: &AtomicU64) {
    let operator = Operator::at(node);
    let mut stall: Option<Stall> = None;
    while world.has_faults() {
        thread::sleep(millis(400));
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

        // The node has not moved between the two looks around the probes.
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
                        "{} stands at {index} since {since:?}, and {invitation:?}",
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

/// How the node invites clients, if it does.
fn invitation_of(world: &'static World, node: Host, operator: &Operator) -> Option<&'static str> {
    let master = Client::new(world, node).ask("SENTINEL get-master-addr-by-name oarlock");
    if matches!(master, Outcome::Done(Reply::Array(_))) {
        return Some("names a master");
    }
    operator.health().is_ok_and(|health| health.readiness.is_ready).then_some("is ready")
}
