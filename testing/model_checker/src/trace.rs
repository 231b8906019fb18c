//! Formats a path of the search like a trace of the simulation: one line per event, with its topic.
//! The first column is the number of the transition instead of the time. The events that lead to
//! the scenario's first state have the number 0.

use std::fmt::Write;

use oarlock_raft::simulation::model::Body;

use crate::catalog::Catalog;
use crate::event::{Event, MessageId};
use crate::observation::{Log, Observation};
use crate::transitions::Action;

type Line = (&'static str, String);

pub(crate) fn format(catalog: &mut Catalog, path: &[Vec<Action>]) -> String {
    let mut trace = String::new();
    for (number, actions) in path.iter().enumerate() {
        for (topic, text) in actions.iter().flat_map(|action| lines(catalog, *action)) {
            writeln!(trace, "{number:>12} {topic:<5} {text}").expect("a string can be written");
        }
    }
    trace
}

fn lines(catalog: &mut Catalog, action: Action) -> Vec<Line> {
    match action {
        Action::Lose(id) => vec![("NETW", format!("loses {}", message(catalog, id)))],
        Action::Delay(id) => vec![("NETW", format!("delays {}", message(catalog, id)))],
        Action::Step(id, event) => {
            // The last step of a trace may be the violation itself, and then it has no result.
            let step = catalog.step(id, event).ok().flatten();
            let before = catalog.observation(id);
            let mut lines = Vec::from_iter(cause(catalog, before, event));
            if let Some(step) = step {
                lines.extend(changes(before, catalog.observation(step.next)));
            }
            lines
        }
    }
}

fn message(catalog: &Catalog, id: MessageId) -> String {
    let message = catalog.message(id);
    let content = match &message.body {
        Body::Request(request) => format!("T{} {:?}", request.term(), request.summary()),
        Body::Reply(reply) => format!("T{} {:?}", reply.summary().term, reply.summary().result),
    };
    format!("S{} → S{} {content}", message.from, message.to)
}

fn cause(catalog: &Catalog, peer: &Observation, event: Event) -> Option<Line> {
    let (topic, text) = match event {
        // The message appears in the trace when it is received, lost or delayed.
        Event::RequestVote(_)
        | Event::Replicate(_)
        | Event::ReplicateOne(_)
        | Event::Heartbeat(_)
        | Event::CallerRestarted(_) => return None,
        Event::Receive(id) | Event::ReceiveUntracked(id) => {
            return Some(("RECV", message(catalog, id)));
        }
        Event::Timeout if peer.is_checking_rollback => ("VOTE", "ends its rollback check".into()),
        Event::Timeout => ("VOTE", "times out".into()),
        Event::BootstrapTimeout => ("LEAD", "stops waiting for the initial voters".into()),
        Event::TransferTimeout => ("LEAD", "gives up the leadership transfer".into()),
        Event::Transfer(to) => ("LEAD", format!("is asked to transfer its leadership to S{to}")),
        Event::CallFailed(_) => ("NETW", "learns that the call has failed".into()),
        Event::FinishWrite => ("DISK", "completes a write".into()),
        Event::Apply => ("CMIT", "runs its applier".into()),
        Event::Submit => ("CLNT", "gets a command".into()),
        Event::Read(index) => ("CLNT", format!("begins a read that must see index {index}")),
        Event::ShortRead(index) => {
            ("CLNT", format!("does a short read that must see index {index}"))
        }
        Event::ReadAt { index, term } => ("CLNT", format!("begins a read at {index}@{term}")),
        Event::Snapshot { retains_entries: false } => ("SNAP", "takes a snapshot".into()),
        Event::Snapshot { .. } => ("SNAP", "takes a snapshot and retains the entries".into()),
        Event::Change(number) => {
            ("CONF", format!("pursues {:?}", catalog.scenario.changes[usize::from(number)]))
        }
        Event::Crash { written_steps: 0 } => ("DISK", "crashes and restarts".into()),
        Event::Crash { written_steps } => {
            ("DISK", format!("crashes after {written_steps} steps of a write, and restarts"))
        }
        Event::LoseDisk => ("DISK", "restarts with an empty disk".into()),
        Event::RollBackDisk => ("DISK", "restarts with an older copy of its disk".into()),
    };
    Some((topic, format!("S{} {text}", peer.node)))
}

fn changes(before: &Observation, after: &Observation) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut add = |topic, text: String| {
        lines.push((topic, format!("S{} T{} {text}", after.node, after.term)));
    };
    if (before.role, before.term) != (after.role, after.term) {
        add("TERM", format!("{:?}", after.role));
    }
    if before.log != after.log {
        add("REPL", format!("log={} disk={}", log(&after.log), log(&after.disk.log)));
    } else if before.disk.log != after.disk.log {
        add("PERS", format!("disk={}", log(&after.disk.log)));
    }
    if before.commit_index != after.commit_index {
        add("CMIT", format!("commit={}", after.commit_index));
    }
    if let Some(contradiction) = &after.contradiction {
        add("LEAD", format!("stops: {contradiction}"));
    }
    lines
}

fn log(log: &Log) -> String {
    let snapshot = (log.base.index > 0).then(|| format!("snapshot:{}", log.base));
    let entries = log.records.iter().map(|record| record.id.to_string());
    format!("[{}]", snapshot.into_iter().chain(entries).collect::<Vec<_>>().join(" "))
}
