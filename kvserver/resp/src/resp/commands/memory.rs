//! The `MEMORY` subcommands that describe the node. `MEMORY USAGE` is a data command.

use oarlock_raft::memory;

use super::command::help;
use super::prelude::*;
use crate::resp::server_state::figures::resident_bytes;

pub(super) static COMMANDS: &[Command] = &[
    Command {
        name: "memory|help",
        summary: "Returns this text",
        since: "4.0.0",
        group: Group::Server,
        arity: Exactly(2),
        flags: &[Loading, Stale],
        handler: Local(help),
        ..DEFAULTS
    },
    Command {
        name: "memory|stats",
        summary: "Returns the sizes of the data and of this node's clients",
        since: "4.0.0",
        group: Group::Server,
        arity: Exactly(2),
        handler: Local(stats),
        ..DEFAULTS
    },
    Command {
        name: "memory|doctor",
        summary: "Compares each use of memory with its limit",
        since: "4.0.0",
        group: Group::Server,
        arity: Exactly(2),
        handler: Local(doctor),
        ..DEFAULTS
    },
    Command {
        name: "memory|malloc-stats",
        summary: "Says that the allocator has no figures to show",
        since: "4.0.0",
        group: Group::Server,
        arity: Exactly(2),
        handler: Local(malloc_stats),
        ..DEFAULTS
    },
    Command {
        name: "memory|purge",
        summary: "Accepted, without effect on the system's allocator",
        since: "4.0.0",
        group: Group::Server,
        arity: Exactly(2),
        handler: Local(|_, _| Ok(Reply::ok())),
        ..DEFAULTS
    },
];

/// `MEMORY STATS`. The sizes are those of `INFO`, where `used_memory` is the data alone.
fn stats(Context { front, .. }: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let counts = front.store.key_counts();
    let data_bytes = front.store.status().data_bytes;
    let peak_bytes = counts.data_bytes_peak.max(data_bytes);
    let keys: u64 = counts.keys.iter().sum();

    let mut fields = vec![
        ("peak.allocated", Reply::integer(peak_bytes)),
        ("total.allocated", Reply::integer(data_bytes)),
        ("clients.normal", Reply::integer(front.memory.held_bytes())),
        ("clients.tracking", Reply::integer(front.cache_counts().bytes)),
        ("keys.count", Reply::integer(keys)),
        ("keys.bytes-per-key", Reply::integer(data_bytes.checked_div(keys).unwrap_or(0))),
        ("dataset.bytes", Reply::integer(data_bytes)),
        ("dataset.percentage", Reply::Double(decimal(100 * data_bytes, data_bytes))),
        ("peak.percentage", Reply::Double(decimal(100 * data_bytes, peak_bytes))),
        ("process.resident", Reply::integer(resident_bytes())),
    ];
    let names: Vec<_> = (0..counts.keys.len()).map(|db| format!("db.{db}")).collect();
    for (db, name) in names.iter().enumerate().filter(|(db, _)| counts.keys[*db] > 0) {
        let db_fields = [
            ("keys", Reply::integer(counts.keys[db])),
            ("expires", Reply::integer(counts.expiring[db])),
        ];
        fields.push((name, Reply::map(db_fields)));
    }
    Ok(Reply::map(fields))
}

/// `MEMORY DOCTOR`
fn doctor(Context { front, .. }: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    let uses = [
        (
            "The data has",
            front.store.status().data_bytes,
            "maxmemory",
            front.store.settings().maxmemory(),
        ),
        (
            "The clients hold",
            front.memory.held_bytes() as u64,
            "their share",
            front.memory.bytes_max() as u64,
        ),
        (
            "With mapped files the process has",
            resident_bytes() as u64,
            "its limit",
            memory::limit().bytes,
        ),
    ];
    let lines = uses.map(|(subject, bytes, limit, bytes_max)| match bytes_max {
        0 => format!("{subject} {bytes} bytes, and {limit} is not set.\n"),
        _ => format!(
            "{subject} {bytes} bytes, which is {} % of {limit}.\n",
            decimal(100 * bytes, bytes_max)
        ),
    });
    Ok(Reply::text(lines.concat()))
}

/// `MEMORY MALLOC-STATS`. The reply is that of a Redis which uses the system's allocator too.
fn malloc_stats(_: &mut Context<'_>, _: Args<'_>) -> CommandResult {
    Ok(Reply::bulk("Stats not supported for the current allocator"))
}

/// A quotient with two decimal places.
pub(super) fn decimal(dividend: u64, divisor: u64) -> String {
    let hundredths = 100 * u128::from(dividend) / u128::from(divisor.max(1));
    format!("{}.{:02}", hundredths / 100, hundredths % 100)
}
