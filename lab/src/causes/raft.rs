//! Diagnoses failures that are caused by Raft's messages or by what it persists.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Cause, state_in};
use crate::raft::Inspection;
use crate::record::{Event, Failure, Kind, Role};
use crate::rules::messages::{leader_term, sent_without_leading};

/// If a follower's state has not changed for this long after a heartbeat, the diagnosis concludes
/// that the follower has ignored the heartbeat's commit index.
const IGNORED_MICROS: u64 = 1_000_000;

/// Detects a server that has discarded the beginning of its log without persisting the snapshot
/// that replaces those entries. The mistake shows when the server restarts.
pub(super) fn lost_snapshot(events: &[Event], failure: &Failure) -> Option<Cause> {
    events.iter().enumerate().find_map(|(start, event)| {
        let Kind::Restore { server, raft_state_bytes, snapshot_bytes } = event.kind else {
            return None;
        };
        let (position, state) =
            (start..events.len()).find_map(|at| Some((at, state_in(&events[at], server)?)))?;
        let index = state.snapshot_index;
        let skips_entries = failure.message.starts_with(&format!("S{server} applied out of order"))
            && failure.index == Some(index + 1)
            && !events[start..].iter().any(|event| {
                let is_apply = matches!(event.kind, Kind::Apply { server: by, .. } if by == server);
                is_apply && event.t < failure.t
            });
        let found = match snapshot_bytes {
            _ if index == 0 => return None,
            0 => "no snapshot".to_owned(),
            _ if skips_entries => format!("an older snapshot of {snapshot_bytes} bytes"),
            _ => return None,
        };
        let what = format!(
            "S{server} saved {raft_state_bytes} bytes of Raft state without the entries up to index \
             {index}, but its restart finds {found}: save the snapshot together with the shorter \
             log, and keep it in each later save"
        );
        let mistake = Failure::rule_violation("section 7", what, &[server]).at_index(index);
        Some(Cause { position, mistake })
    })
}

/// Detects a deposed leader that sends `AppendEntries` or `InstallSnapshot` in a term in which it
/// is never a candidate or the leader.
pub(super) fn request_of_a_follower(events: &[Event]) -> Option<Cause> {
    let mut have_led = BTreeSet::new();
    // If the event shows a server as a candidate or as the leader, returns that server and its
    // term.
    let own_term = |event: &Event| match event.kind {
        Kind::State { server, term, role, .. } if role != Role::Follower => Some((server, term)),
        _ => None,
    };
    let own_terms: BTreeSet<_> = events.iter().filter_map(own_term).collect();
    let mut terms = BTreeMap::new();
    events.iter().enumerate().find_map(|(position, event)| match event.kind {
        Kind::State { server, term, role, .. } => {
            have_led.extend((role == Role::Leader).then_some(server));
            terms.insert(server, term);
            None
        }
        Kind::Call { from, ref method, ref args, .. } if have_led.contains(&from) => {
            let term = leader_term(method, args)?;
            (terms[&from] == term && !own_terms.contains(&(from, term))).then(|| {
                let what = sent_without_leading(from, method, term);
                Cause { position, mistake: Failure::rule_violation("section 5.2", what, &[from]) }
            })
        }
        _ => None,
    })
}

/// Detects a follower that accepts a heartbeat (an `AppendEntries` without entries) that it must
/// reject, or that ignores the heartbeat's commit index.
pub(super) fn unchecked_heartbeat(events: &[Event], failure: &Failure) -> Option<Cause> {
    let is_about_logs = failure.index.is_some() || failure.message.contains("no agreement");
    if !is_about_logs {
        return None;
    }
    let mut heartbeats = BTreeMap::new();
    let mut states = BTreeMap::new();
    // For each delivered heartbeat, the receiver's state at the time of delivery.
    let mut found = BTreeMap::new();
    for (position, event) in events.iter().enumerate() {
        match &event.kind {
            Kind::State { server, .. } => _ = states.insert(server, event),
            Kind::Call { id, from, to, args, .. }
                if args["entries"].as_array().is_some_and(Vec::is_empty) =>
            {
                heartbeats.insert(id, (*from, *to, args));
            }
            Kind::Deliver { id } => {
                found
                    .extend(heartbeats.get(id).and_then(|(_, to, _)| Some((id, *states.get(to)?))));
            }
            Kind::Reply { id, reply, .. } if reply["success"] == true && found.contains_key(id) => {
                let (from, to, args) = heartbeats[id];
                let check = |event| check_heartbeat(from, to, args, &state_in(event, to)?);
                // The receiver's state may have changed while the handler waited for the lock. So
                // the mistake is reported only if it shows both in the state at delivery and in the
                // state at the reply.
                if let Some(mistake) = check(found[id]).and_then(|_| check(states[&to])) {
                    return Some(Cause { position, mistake });
                }
                if let Some(mistake) = check_commit(to, args, states[&to], &events[position..]) {
                    return Some(Cause { position, mistake });
                }
            }
            _ => {}
        }
    }
    None
}

/// Returns a failure if server `to`, whose state is `state`, should have rejected the heartbeat
/// `args`. That is the case if its log lacks the entry that the heartbeat names as the previous
/// one.
fn check_heartbeat(from: usize, to: usize, args: &Value, state: &Inspection) -> Option<Failure> {
    let (index, term) = previous_entry(args)?;
    if index == 0 || state.holds(index, term) {
        return None;
    }
    let what = format!(
        "S{to} accepts a heartbeat of S{from}, though it lacks the previous entry {index}@{term}: \
         compare that entry's index and term in every AppendEntries, also in one without entries"
    );
    Some(
        Failure::rule_violation("Figure 2, AppendEntries, step 2", what, &[to, from])
            .at_index(index),
    )
}

/// Returns a failure if the heartbeat `args` should have advanced the commit index of server `to`,
/// but the server's `state` does not change in any of the `later` events.
fn check_commit(to: usize, args: &Value, state: &Event, later: &[Event]) -> Option<Failure> {
    let index = args["leader_commit"].as_u64()?.min(previous_entry(args)?.0);
    let changes = |event: &Event| matches!(event.kind, Kind::State { server, .. } | Kind::Crash { server } if server == to);
    let is_long = later.last()?.t - later.first()?.t > IGNORED_MICROS;
    if state_in(state, to)?.commit_index >= index || !is_long || later.iter().any(changes) {
        return None;
    }
    let what = format!(
        "S{to} accepts a heartbeat that commits index {index}, and does not commit it: an \
         AppendEntries without entries takes the same steps as any other"
    );
    Some(Failure::rule_violation("Figure 2, AppendEntries, step 5", what, &[to]).at_index(index))
}

/// The `prevLogIndex` and the `prevLogTerm` of an `AppendEntries`.
fn previous_entry(args: &Value) -> Option<(u64, u64)> {
    let field = |names: [&str; 2]| names.iter().find_map(|name| args[name].as_u64());
    field(["prev_log_index", "prev_index"]).zip(field(["prev_log_term", "prev_term"]))
}
