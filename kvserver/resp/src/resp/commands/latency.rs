//! `LATENCY`: how long this node's clients have waited for their commands.

use std::mem;

use super::command::help;
use super::prelude::*;
use crate::resp::server_state::figures::unix_seconds;
use crate::resp::server_state::latency::Spike;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "latency",
        summary: "Tells how long commands take",
        since: "2.8.13",
        group: Group::Server,
        arity: AtLeast(2),
        ..DEFAULTS
    },
    Command {
        name: "latency|help",
        summary: "Returns this text",
        since: "2.8.13",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "latency|latest",
        summary: "Returns the last and the longest spike",
        since: "2.8.13",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(latest),
        ..DEFAULTS
    },
    Command {
        name: "latency|history",
        summary: "Returns the spikes of an event",
        since: "2.8.13",
        group: Group::Server,
        arity: Exactly(3),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(history),
        ..DEFAULTS
    },
    Command {
        name: "latency|graph",
        summary: "Draws the spikes of an event",
        since: "2.8.13",
        group: Group::Server,
        arity: Exactly(3),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(graph),
        ..DEFAULTS
    },
    Command {
        name: "latency|reset",
        summary: "Forgets the spikes",
        since: "2.8.13",
        group: Group::Server,
        arity: AtLeast(2),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(reset),
        ..DEFAULTS
    },
    Command {
        name: "latency|doctor",
        summary: "Describes the spikes and their likely causes",
        since: "2.8.13",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(doctor),
        ..DEFAULTS
    },
    Command {
        name: "latency|histogram",
        summary: "Counts the calls of some or all commands by their duration",
        since: "7.0.0",
        group: Group::Server,
        arity: AtLeast(2),
        flags: &[Admin, NoScript, Loading, Stale],
        handler: Local(histogram),
        ..DEFAULTS
    },
];

/// The only latency event. A command's duration includes its round trip through the cluster, and
/// therefore disk I/O.
const EVENT: &[u8] = b"command";
/// The length of the longest bar of a graph.
const BAR_LEN_MAX: u128 = 50;

/// `LATENCY LATEST`
fn latest(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let spikes = context.front.stats.spikes.lock();
    let describe = |last: &Spike| {
        Reply::Array(vec![
            Reply::bulk(EVENT),
            Reply::integer(last.unix_seconds),
            Reply::integer(last.took.as_millis()),
            Reply::integer(spikes.longest.as_millis()),
        ])
    };
    Ok(Reply::Array(spikes.latest.back().map(describe).into_iter().collect()))
}

fn spikes_of(context: &Context<'_>, event: &[u8]) -> Vec<Spike> {
    if event == EVENT {
        context.front.stats.spikes.lock().latest.clone().into()
    } else {
        Vec::new()
    }
}

/// `LATENCY HISTORY event`
fn history(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let describe = |it: &Spike| {
        Reply::Array(vec![Reply::integer(it.unix_seconds), Reply::integer(it.took.as_millis())])
    };
    Ok(Reply::Array(spikes_of(context, args.take()?).iter().map(describe).collect()))
}

/// `LATENCY GRAPH event`
fn graph(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let event = args.take()?;
    let spikes = spikes_of(context, event);
    let Some(longest) = spikes.iter().map(|it| it.took.as_millis().max(1)).max() else {
        let event = String::from_utf8_lossy(event);
        return Err(CommandError::new(format!("No samples available for event '{event}'")));
    };

    let draw = |spike: &Spike| {
        let age = unix_seconds().saturating_sub(spike.unix_seconds);
        let millis = spike.took.as_millis();
        let bar = "#".repeat((millis * BAR_LEN_MAX).div_ceil(longest) as usize);
        format!("{age:>6} s ago {millis:>6} ms {bar}\n")
    };
    Ok(Reply::text(spikes.iter().map(draw).collect()))
}

/// `LATENCY RESET [event …]`
fn reset(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let is_named = args.rest().is_empty() || args.rest().iter().any(|event| **event == *EVENT);
    Ok(Reply::integer(
        is_named && !mem::take(&mut *context.front.stats.spikes.lock()).latest.is_empty(),
    ))
}

/// `LATENCY DOCTOR`
fn doctor(context: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let spikes = spikes_of(context, EVENT);
    let summary = match (spikes.iter().map(|it| it.took).max(), context.state.latency_threshold) {
        (Some(longest), _) => format!(
            "Spikes: {}, of up to {longest:.1?}. SLOWLOG GET names slow commands.",
            spikes.len()
        ),
        (None, Some(threshold)) => format!("No command has taken {threshold:?} or longer."),
        (None, None) => {
            "Spikes are not noted. Type CONFIG SET latency-monitor-threshold MILLISECONDS."
                .to_owned()
        }
    };
    let disk = format!(
        "A write to this node's log takes {:.1?}.",
        context.front.store.status().write_takes
    );
    let findings = context.front.health().unwrap_or_default().findings;
    Ok(Reply::text([summary, disk].into_iter().chain(findings).map(|line| line + "\n").collect()))
}

/// `LATENCY HISTOGRAM [command …]`
fn histogram(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let table = context.commands;
    let mut is_wanted = vec![args.rest().is_empty(); table.rows().len()];
    for command in args.rest().iter().filter_map(|name| table.find(name)) {
        for row in table.subcommands(command).iter().chain([command]) {
            is_wanted[usize::from(row.id)] = true;
        }
    }

    let describe = |row: &Command| {
        let buckets = context.front.stats.commands[usize::from(row.id)].calls.cumulative();
        let calls = Reply::integer(buckets.last()?.1);
        let pairs =
            buckets.into_iter().map(|(micros, sum)| (Reply::integer(micros), Reply::integer(sum)));
        Some((
            row.name,
            Reply::map([("calls", calls), ("histogram_usec", Reply::Map(pairs.collect()))]),
        ))
    };
    Ok(Reply::map(
        table.rows().iter().filter(|row| is_wanted[usize::from(row.id)]).filter_map(describe),
    ))
}
