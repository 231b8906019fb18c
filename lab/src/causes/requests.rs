//! Diagnoses failures that are caused by how a service replies to its clerks.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Cause, last_state, state_in};
use crate::record::{Event, FIRST_CLERK, Failure, Fate, Kind, Role};

/// Substrings that identify a failure message about a wrong value.
const WRONG_VALUES: [&str; 3] = [") returned ", "append", "not linearizable"];
/// If a clerk has not retried a request within this time, it has treated the reply as a success.
const REPEAT_MICROS_MAX: u64 = 400_000;

/// A call of a clerk, with the positions of its events.
struct Call<'a> {
    clerk: usize,
    server: usize,
    method: &'a str,
    args: &'a Value,
    /// Where the handler began.
    delivered: Option<usize>,
    /// Where the handler ended, and its reply.
    replied: Option<(usize, &'a Value)>,
    /// Where the clerk got the reply.
    returned: Option<usize>,
    /// The server was the leader at some moment while the handler ran, so the request may be in its
    /// log.
    has_met_leader: bool,
    /// The server stepped down while the handler ran.
    has_seen_deposal: bool,
}

impl Call<'_> {
    fn has_request_of(&self, other: &Self) -> bool {
        (self.clerk, self.method, self.args) == (other.clerk, other.method, other.args)
    }
}

/// Detects a leader that appends a clerk's request, commits a different entry at that index, and
/// still reports success to the clerk.
pub(super) fn answer_for_a_replaced_entry(events: &[Event], failure: &Failure) -> Option<Cause> {
    let headline = failure.message.lines().next()?;
    if failure.rule.is_some() || !WRONG_VALUES.iter().any(|piece| headline.contains(piece)) {
        return None;
    }

    let calls = calls_of_clerks(events);
    let mut suspects = (0..calls.len()).filter(|&call| calls[call].has_seen_deposal);
    suspects.find_map(|call| {
        let is_suspect =
            is_only_chance(&calls, call) && is_taken_for_success(events, &calls, call, failure);
        is_suspect.then(|| replaced_entry(events, &calls[call]))?
    })
}

/// All calls of clerks, oldest first.
fn calls_of_clerks(events: &[Event]) -> Vec<Call<'_>> {
    let mut calls = BTreeMap::new();
    let mut leads = BTreeMap::new();
    // The server of each call whose handler runs.
    let mut running = BTreeMap::new();
    for (position, event) in events.iter().enumerate() {
        match &event.kind {
            Kind::Call { id, from, to, method, args, .. } if *from >= FIRST_CLERK => {
                let call = Call {
                    clerk: *from,
                    server: *to,
                    method,
                    args,
                    delivered: None,
                    replied: None,
                    returned: None,
                    has_met_leader: false,
                    has_seen_deposal: false,
                };
                calls.insert(id, call);
            }
            Kind::Deliver { id } => {
                let Some(call) = calls.get_mut(id) else { continue };
                call.delivered = Some(position);
                call.has_met_leader = leads.get(&call.server) == Some(&true);
                running.insert(id, call.server);
            }
            Kind::State { server, role, .. } => {
                let is_leader = *role == Role::Leader;
                let has_led = leads.insert(*server, is_leader) == Some(true);
                for (id, _) in running.iter().filter(|(_, at)| *at == server) {
                    let Some(call) = calls.get_mut(id) else { continue };
                    call.has_met_leader |= is_leader;
                    call.has_seen_deposal |= has_led && !is_leader;
                }
            }
            Kind::Crash { server } => running.retain(|_, at| at != server),
            Kind::Reply { id, reply, .. } => {
                let Some(call) = calls.get_mut(id) else { continue };
                call.replied = Some((position, reply));
                running.remove(id);
            }
            Kind::Return { id, fate: Fate::Ok } => {
                let Some(call) = calls.get_mut(id) else { continue };
                call.returned = Some(position);
            }
            _ => {}
        }
    }
    calls.into_values().collect()
}

/// Whether `calls[call]` is the only attempt that can have put its request into a log. If an
/// earlier attempt may also be in a log, a correct server can reply when it applies that attempt's
/// entry, so the reply proves no mistake.
fn is_only_chance(calls: &[Call<'_>], call: usize) -> bool {
    let is_attempt = |other: &&Call<'_>| other.has_request_of(&calls[call]);
    let is_in_earlier_log = calls[..call].iter().filter(is_attempt).any(|it| it.has_met_leader);
    let is_repeated = calls[call + 1..].iter().any(|other| is_attempt(&other));
    !is_in_earlier_log && !is_repeated
}

/// Whether the clerk treated the reply to the call at position `call` as a success.
fn is_taken_for_success(
    events: &[Event],
    calls: &[Call<'_>],
    call: usize,
    failure: &Failure,
) -> bool {
    let Call { method, replied: Some((_, reply)), returned: Some(returned), .. } = calls[call]
    else {
        return false;
    };

    // Reply formats are the student's own. If any clerk retried its request after an identical
    // reply, that reply means an error.
    let next_of = |at: usize| calls[at + 1..].iter().find(|next| next.clerk == calls[at].clerk);
    let has_reply = |it: &Call<'_>| it.returned.and(it.replied).is_some_and(|it| it.1 == reply);
    let is_repeated = |at: usize| next_of(at).is_some_and(|next| next.has_request_of(&calls[at]));
    if (0..calls.len()).any(|at| has_reply(&calls[at]) && is_repeated(at)) {
        return false;
    }

    // If the clerk has made another call, the reply counts as a success only if that call has the
    // same method and goes to the same server. If the method differs, the clerk may be asking its
    // controller for another group. If the server differs, the clerk was refused, and the next call
    // may be a retry with a new id.
    let waited_micros = failure.t.saturating_sub(events[returned].t);
    match next_of(call) {
        Some(next) => next.method == method && next.server == calls[call].server,
        None => waited_micros == 0 || waited_micros > REPEAT_MICROS_MAX,
    }
}

/// Returns a cause if the server appended an entry for `call`, but committed an entry of another
/// term at that index before it replied.
fn replaced_entry(events: &[Event], call: &Call<'_>) -> Option<Cause> {
    let Call { clerk, server, .. } = *call;
    let delivered = call.delivered?;
    let (replied, _) = call.replied?;

    // If the request was appended, its entry is at or after the first index that was free when the
    // request arrived.
    let before =
        last_state(&events[..delivered], server).filter(|state| state.role == Role::Leader)?;
    let index = before.last_index() + 1;
    let term = before.term;
    let term_at = |at: usize| state_in(&events[at], server)?.term_at(index);
    let appended = (delivered..replied).find(|&at| term_at(at) == Some(term))?;

    // The server's state at the time of the reply is recorded after the reply event, with the same
    // timestamp. So compare timestamps, and not positions in the record.
    let is_by_reply = |&at: &usize| events[at].t <= events[replied].t;
    let mut until_reply = (appended..events.len()).take_while(is_by_reply);
    let position = until_reply.find(|&at| {
        let is_committed = state_in(&events[at], server).is_some_and(|it| it.commit_index >= index);
        is_committed && term_at(at).is_some_and(|new| new != term)
    })?;

    let what = format!(
        "S{server} answers a request of clerk {}, though {index}@{} has replaced its entry \
         {index}@{term}: report success only when the request itself is applied",
        clerk - FIRST_CLERK,
        term_at(position)?
    );
    Some(Cause {
        position,
        mistake: Failure::rule_violation("section 8", what, &[server]).at_index(index),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(server: usize, role: Role, commit_index: u64, log: &[(u64, u64)]) -> Kind {
        let term = if role == Role::Leader { 2 } else { 3 };
        let log = log.to_vec();
        let voted_for = None;
        let snapshot_index = 0;
        let snapshot_term = 0;
        Kind::State {
            server,
            term,
            voted_for,
            role,
            commit_index,
            snapshot_index,
            snapshot_term,
            log,
        }
    }

    /// The events of one call by clerk 0. The events `meanwhile` occur while the handler runs.
    fn call(id: u64, to: usize, request: &str, meanwhile: &[Kind], reply: &str) -> Vec<Kind> {
        let method = "Request".to_owned();
        let begin = [
            Kind::Call { id, from: FIRST_CLERK, to, method, bytes: 0, args: request.into() },
            Kind::Deliver { id },
        ];
        let end = [
            Kind::Reply { id, bytes: 0, reply: reply.into() },
            Kind::Return { id, fate: Fate::Ok },
        ];
        [&begin[..], meanwhile, &end].concat()
    }

    /// Whether the diagnosis blames server S0 in this scenario: after the events `earlier`, S0
    /// replies `Done` to the request `b`, although another entry has replaced the request's entry.
    /// At the time of the reply, S0's commit index is `commit_index`.
    fn is_blamed(earlier: &[Vec<Kind>], commit_index: u64) -> bool {
        let meanwhile = [
            state(0, Role::Leader, 0, &[(2, 1)]),
            state(0, Role::Follower, commit_index, &[(3, 1)]),
        ];
        let last = [vec![state(0, Role::Leader, 0, &[])], call(9, 0, "b", &meanwhile, "Done")];
        let kinds = earlier.iter().chain(&last).flatten().cloned();
        let events: Vec<_> = (0..).zip(kinds).map(|(t, kind)| Event { t, kind }).collect();
        let failure = Failure { t: 1_000_000, ..Failure::new("the history is not linearizable") };
        answer_for_a_replaced_entry(&events, &failure).is_some()
    }

    #[test]
    fn a_reply_for_a_replaced_entry_is_blamed_unless_another_leader_received_the_request() {
        let earlier = |role| [vec![state(1, role, 0, &[])], call(1, 1, "b", &[], "TryAnother")];
        assert!(is_blamed(&earlier(Role::Follower), 1));
        assert!(!is_blamed(&earlier(Role::Leader), 1));
    }

    #[test]
    fn an_answer_before_the_index_is_committed_is_not_blamed_on_waiting_by_index() {
        assert!(is_blamed(&[], 1));
        assert!(!is_blamed(&[], 0));
    }

    #[test]
    fn a_reply_that_made_a_clerk_retry_does_not_count_as_success() {
        let earlier = |reply| [call(1, 1, "a", &[], reply), call(2, 2, "a", &[], "Other")];
        assert!(is_blamed(&earlier("TryAnother"), 1));
        assert!(!is_blamed(&earlier("Done"), 1));
    }
}
