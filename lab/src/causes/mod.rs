//! Searches the record of a failed run for the earlier event that explains the failure.
//!
//! The searches guess what a student's messages mean from the names of their fields. So they only
//! explain a run that has failed, and never fail one. A search names a cause only if the record shows
//! the mistake itself: a wrong diagnosis is worse than none.

mod raft;
mod requests;
mod shards;

use crate::raft::Inspection;
use crate::record::{Event, Failure, Kind, Record};

/// A mistake, and the position of the event that shows it.
struct Cause {
    position: usize,
    mistake: Failure,
}

/// If the run has failed and a cause can be found, prepends it to the failure's message, and
/// inserts a [`Kind::Cause`] event into the record at the moment of the mistake.
pub(crate) fn explain(record: &mut Record) {
    let Record { failure: Some(failure), events, .. } = record else { return };
    name_last_stall(events, failure);
    let cause = raft::lost_snapshot(events, failure)
        .or_else(|| raft::request_of_a_follower(events))
        .or_else(|| raft::unchecked_heartbeat(events, failure))
        .or_else(|| requests::answer_for_a_replaced_entry(events, failure));

    let (position, text) = if let Some(Cause { position, mistake }) = cause {
        let text = mistake.message;
        let message = if failure.message.starts_with(&text) {
            failure.message.clone()
        } else {
            format!("{text}\nand then: {}", failure.message)
        };
        *failure = Failure { t: failure.t, message, ..mistake };
        (position, text)
    } else if let Some((position, groups)) = shards::last_progress(events, failure) {
        let end_of_line = failure.message.find('\n').unwrap_or(failure.message.len());
        failure.message.insert_str(end_of_line, &format!("\n{groups}"));
        (position, groups)
    } else {
        return;
    };
    events.insert(position + 1, Event { t: events[position].t, kind: Kind::Cause { text } });
}

/// Adds a note to the message of `failure` if one of the servers involved resumed from a stall
/// within the last second. A stall is a pause that a test injects into one of the server's threads.
fn name_last_stall(events: &[Event], failure: &mut Failure) {
    const RECENT_MICROS: u64 = 1_000_000;

    let is_involved = |server| failure.servers.is_empty() || failure.servers.contains(server);
    let mut recent = events.iter().rev().take_while(|event| event.t + RECENT_MICROS >= failure.t);
    let stall = recent.find_map(|event| match &event.kind {
        Kind::Log { server: Some(server), topic, text }
            if topic == "STALL" && is_involved(server) && text.contains(" goes on ") =>
        {
            Some(text)
        }
        _ => None,
    });
    if let Some(stall) = stall {
        failure.message = format!(
            "{}\nJust before, {stall} after a stall. That need not be the cause. But if only \
             tests with stalls fail, check whether the thread acts on a value that it read in an \
             earlier critical section. If that line is in a helper, give the helper \
             `#[track_caller]`.",
            failure.message
        );
    }
}

/// The state of server `wanted`, if `event` is a state change of that server.
fn state_in(event: &Event, wanted: usize) -> Option<Inspection> {
    let Kind::State {
        server,
        term,
        voted_for,
        role,
        commit_index,
        snapshot_index,
        snapshot_term,
        ref log,
    } = event.kind
    else {
        return None;
    };
    (server == wanted).then(|| {
        let log = log.iter().flat_map(|&(term, count)| (0..count).map(move |_| term)).collect();
        Inspection { term, voted_for, role, commit_index, snapshot_index, snapshot_term, log }
    })
}

/// The last state of `server` in `events`.
fn last_state(events: &[Event], server: usize) -> Option<Inspection> {
    events.iter().rev().find_map(|event| state_in(event, server))
}
