//! Decides whether a command was allowed to fail, or its connection to close.
//!
//! Every client of every workload reports its failures here. Two guarantees are checked:
//!
//! - While there is no fault, no command fails. Slow links and long commands do not count as
//!   faults.
//! - At a gateway, the failure of one node or one link causes only a pause.

use std::ops::Range;
use std::time::Duration;

use oarlock_kernel::{Host, elapsed};

use super::excuse::Excuse;
use super::features::Feature;
use super::plan::{is_gateway, is_restricted_gateway};
use super::world::{Fault, World, name_of};
use crate::engine::invariant::Invariant;
use crate::engine::random::secs;

/// The cluster counts as healthy again this long after a fault has ended. This covers TCP's
/// retransmission backoff after the longest cut.
const RECOVERY: Duration = secs(15);

/// The cluster needs this long after a fault before it can tolerate another one. Two faults that are closer together
/// count as simultaneous.
const AFTERMATH: Duration = secs(3);

/// Substrings of the errors with which a node that is short of memory disconnects a client or refuses a command. The
/// last three describe the same refusal in different situations: for an ordinary command, for a slow command, and for a
/// pipeline or settings change that other groups have already executed in part.
const OVERLOAD_ERRORS: [&str; 5] = [
    "OOM not executed",
    "reply was dropped",
    "TRYAGAIN the node is busy",
    "TRYAGAIN this is a long",
    "has failed: the node is busy",
];

const TIMEOUT_ERRORS: [&str; 3] = ["CLUSTERDOWN", "TRYAGAIN", "UNKNOWNRESULT"];

/// What a client received instead of its reply.
#[derive(Debug)]
pub(super) enum Failure<'a> {
    Error(&'a str),
    ClosedConnection,
    /// Nothing arrived before the client's timeout.
    Silence,
}

/// Whether no fault has been in effect during `time`.
pub(super) fn is_healthy(world: &World, time: Range<Duration>) -> bool {
    world.faults_during(time.start.saturating_sub(RECOVERY)..time.end).is_empty()
}

/// Whether the clients of `front` must see no errors during `time`. That is the case if `front` is a gateway, and at
/// most one fault occurred, of a kind that gateways are guaranteed to hide.
pub(super) fn must_hide(world: &World, front: Host, time: Range<Duration>) -> bool {
    let faults = world.faults_during(time.start.saturating_sub(AFTERMATH)..time.end);
    let is_tolerable = match faults[..] {
        [] | [Fault::CutLink(..) | Fault::CutLinkOneWay(..)] => true,
        [Fault::Kill(it) | Fault::Stop(it) | Fault::Pause(it) | Fault::Isolation(it)] => {
            it != front
        }
        _ => false,
    };
    is_gateway(front) && is_tolerable
}

/// Checks that a failure of `command` was permitted by the availability guarantees. `front` is the node or gateway that
/// received the command, and `failure` is `None` if the command succeeded. Only faults since the time `since` can
/// justify a failure. `own_excuse` is a documented exception to the guarantees that applies only to this client.
pub(super) fn check(
    world: &World,
    front: Host,
    command: &str,
    since: Duration,
    failure: Option<Failure<'_>>,
    own_excuse: Option<Excuse>,
) {
    let time = since..elapsed();
    let invariant = if is_healthy(world, time.clone()) {
        Invariant::HealthyClustersServe
    } else if must_hide(world, front, time.clone()) {
        Invariant::GatewaysHideFaults
    } else {
        return;
    };

    let Some(failure) = failure else { return world.checks.lock().passed(invariant) };
    let mut excuse = own_excuse.or_else(|| excuse_for(world, &failure, time.clone()));
    if invariant == Invariant::GatewaysHideFaults {
        excuse = excuse.or_else(|| late_election(world, &failure, time));
        excuse = excuse.or_else(|| unhedged_change(world, front, &failure));
    }
    world.fail_at_end_unless(excuse, invariant, || {
        format!(
            "a client of {} has got {failure:?} after {command}, at {:?}",
            name_of(front),
            elapsed()
        )
    });
}

/// A gateway hides a fault only if a new leader is elected within 2 s. If `failure` is a timeout and the election may
/// have taken longer, returns the `Excuse` that permits the failure.
fn late_election(world: &World, failure: &Failure<'_>, time: Range<Duration>) -> Option<Excuse> {
    let Failure::Error(error) = failure else { return None };
    let are_votes_slow = world.plan.has(Feature::SlowNodeLinks) && world.plan.may_congest_links();
    let cause = are_votes_slow.then_some(Excuse::SlowNetwork).or_else(|| world.long_command(time));
    cause.filter(|_| TIMEOUT_ERRORS.iter().any(|code| error.starts_with(code)))
}

/// Returns the `Excuse` for `failure`, if it says that a change of settings has not reached all groups, and the gateway
/// `front` may have been unable to send that change through another node.
fn unhedged_change(world: &World, front: Host, failure: &Failure<'_>) -> Option<Excuse> {
    let Failure::Error(error) = failure else { return None };
    let is_incomplete = error.starts_with("UNKNOWNRESULT the change is made");
    (is_incomplete && is_restricted_gateway(front) && world.plan.may_congest_links())
        .then_some(Excuse::RestrictedGateway)
}

fn excuse_for(world: &World, failure: &Failure<'_>, time: Range<Duration>) -> Option<Excuse> {
    let may_lack_memory = world.plan.has(Feature::SmallMemory) && world.plan.has_large_values();
    let overload = may_lack_memory.then_some(Excuse::Overload);
    match failure {
        Failure::ClosedConnection => overload,
        Failure::Error(error) if OVERLOAD_ERRORS.iter().any(|words| error.contains(words)) => {
            overload
        }
        // `EXECABORT` is treated like `OOM`, because a command that is refused between `MULTI` and `EXEC` aborts the
        // whole transaction.
        Failure::Error(error) if error.starts_with("OOM") || error.starts_with("EXECABORT") => {
            world.excuse(Excuse::Maxmemory, time)
        }
        Failure::Silence => world.slowdown(time),
        Failure::Error(_) => None,
    }
}
