//! The causes that lie in how a service answers its clerks.

use std::collections::BTreeMap;

use super::{Cause, last_state, state_in};
use crate::record::{Event, FIRST_CLERK, Failure, Fate, Kind, Role};

/// Pieces of the failures that are about a wrong value.
const WRONG_VALUES: [&str; 3] = [") returned ", "append", "not linearizable"];
/// A clerk that has not repeated a request after this time has taken the reply for a success.
const REPEAT_MICROS_MAX: u64 = 400_000;

/// A leader appends a clerk's request, loses that entry, and answers the request all the same.
pub(super) fn answer_for_a_replaced_entry(events: &[Event], failure: &Failure) -> Option<Cause> {
    let headline = failure.message.lines().next()?;
    if failure.rule.is_some() || !WRONG_VALUES.iter().any(|piece| headline.contains(piece)) {
        return None;
    }
    let mut calls = BTreeMap::new();
    // For each server, the position at which it last stopped to lead.
    let mut deposed = BTreeMap::new();
    let mut roles = BTreeMap::new();
    for (position, event) in events.iter().enumerate() {
        match event.kind {
            Kind::State { server, role, .. } => {
                let has_led = roles.insert(server, role) == Some(Role::Leader);
                deposed.extend((has_led && role != Role::Leader).then_some((server, position)));
            }
            Kind::Call { id, from, to, .. } if from >= FIRST_CLERK => {
                calls.insert(id, (position, to));
            }
            Kind::Return { id, fate: Fate::Ok } => {
                if let Some((called, server)) = calls.remove(&id)
                    && deposed.get(&server).is_some_and(|&at| at > called)
                    && let Some(cause) = check_call(events, called, position, failure)
                {
                    return Some(cause);
                }
            }
            _ => {}
        }
    }
    None
}

/// Checks the call whose events begin at `called` and end at `returned`.
fn check_call(
    events: &[Event],
    called: usize,
    returned: usize,
    failure: &Failure,
) -> Option<Cause> {
    let Kind::Call { id, from: clerk, to: server, ref args, .. } = events[called].kind else {
        return None;
    };
    let is_repeat = |event: &Event| matches!(&event.kind, Kind::Call { from, args: again, .. } if *from == clerk && again == args);
    let deadline = events[returned].t + REPEAT_MICROS_MAX;
    let mut soon = events[returned..].iter().take_while(|event| event.t <= deadline);
    let is_own_failure = failure.t == events[returned].t;
    let has_gone_on =
        soon.any(|event| matches!(event.kind, Kind::Call { from, .. } if from == clerk));
    if events[called + 1..].iter().any(is_repeat)
        || !(is_own_failure || has_gone_on || failure.t > deadline)
    {
        return None;
    }

    // The request's entry is the first one after its arrival, or lies behind that one.
    let arrived = (called..returned).find(|&at| events[at].kind == Kind::Deliver { id })?;
    let before =
        last_state(&events[..arrived], server).filter(|state| state.role == Role::Leader)?;
    let index = before.last_index() + 1;
    let term = before.term;
    let term_at = |at: usize| state_in(&events[at], server)?.term_at(index);
    let appended = (arrived..returned).find(|&at| term_at(at) == Some(term))?;
    let position = (appended..returned).find(|&at| term_at(at).is_some_and(|new| new != term))?;

    let what = format!(
        "S{server} answers a request of clerk {}, though {index}@{} has replaced its entry \
         {index}@{term}: answer when the request itself is applied, and not when its index is",
        clerk - FIRST_CLERK,
        term_at(position)?
    );
    Some(Cause {
        position,
        mistake: Failure::of_rule("section 8", what, &[server]).at_index(index),
    })
}
