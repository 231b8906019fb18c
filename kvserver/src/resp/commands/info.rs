//! `INFO`: the state of this node in the form that monitoring tools read.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use oarlock_keyspace::reply::Reply;

use super::client::REDIS_VERSION;
use super::{Commands, Context, cluster};
use crate::machine::KeyCounts;
use crate::resp::parse::Words;
use crate::resp::server_state::Stats;
use crate::status::NodeStatus;

/// Names and values.
type Lines = Vec<(String, String)>;

/// All as text.
macro_rules! lines {
    ($($name:literal: $value:expr),* $(,)?) => { vec![$(($name.to_owned(), $value.to_string())),*] };
}

/// A section of `INFO`: its name, whether `INFO` without an argument has it, and its lines.
type Section = (&'static str, bool, fn(&Context<'_>, &NodeStatus) -> Lines);

static SECTIONS: &[Section] = &[
    ("server", true, |context, status| {
        let uptime = context.front.started.elapsed().as_secs();
        let local_addr = &context.state.client.local_addr;
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        lines! {
            "redis_version": REDIS_VERSION,
            "redis_mode": "standalone",
            "oarlock_version": env!("CARGO_PKG_VERSION"),
            "os": format_args!("{} {}", std::env::consts::OS, std::env::consts::ARCH),
            "arch_bits": usize::BITS,
            "redis_git_sha1": "00000000",
            "redis_git_dirty": 0,
            "multiplexing_api": "epoll",
            "process_id": std::process::id(),
            "run_id": cluster::member_name(status.id),
            "tcp_port": local_addr.rsplit_once(':').map_or("0", |(_, port)| port),
            "server_time_usec": now.as_micros(),
            "uptime_in_seconds": uptime,
            "uptime_in_days": uptime / 86_400,
            // Some clients take no connection before they have read this.
            "loading": 0,
        }
    }),
    ("clients", true, |context, _| {
        lines! {
            "connected_clients": context.front.clients.len(),
            "maxclients": context.front.options.clients_max,
            "blocked_clients": 0,
        }
    }),
    ("memory", true, |context, status| {
        lines! {
            "used_memory": status.data_bytes,
            "used_memory_human": human(status.data_bytes),
            "used_memory_rss": resident_bytes(),
            "number_of_cached_scripts": context.front.store.key_counts().scripts,
            "maxmemory": 0,
            "maxmemory_policy": "noeviction",
        }
    }),
    // The log takes the part of Redis's append-only file.
    ("persistence", true, |_, status| {
        lines! {
            "loading": 0,
            "async_loading": 0,
            "rdb_changes_since_last_save": 0,
            "rdb_bgsave_in_progress": 0,
            "rdb_last_bgsave_status": "ok",
            "aof_enabled": 1,
            "aof_rewrite_in_progress": 0,
            "aof_last_bgrewrite_status": "ok",
            "aof_last_write_status": if status.has_room { "ok" } else { "err" },
        }
    }),
    ("stats", true, |context, _| {
        let stats = &context.front.stats;
        let calls = stats.commands.iter().map(|command| count(&command.calls));
        lines! {
            "total_connections_received": count(&stats.connections),
            "total_commands_processed": calls.sum::<u64>(),
            "total_net_input_bytes": count(&stats.bytes_in),
            "total_net_output_bytes": count(&stats.bytes_out),
            "rejected_connections": count(&stats.rejected_connections),
            "expired_keys": context.front.store.key_counts().expired,
            "evicted_keys": 0,
            "evicted_clients": count(&stats.evicted_clients),
            "total_error_replies": stats.errors().values().sum::<u64>(),
        }
    }),
    ("replication", true, |_, status| {
        lines! {
            "role": "master",
            "connected_slaves": 0,
            "master_repl_offset": status.commit_index,
        }
    }),
    ("cpu", true, |_, _| cpu()),
    ("commandstats", false, |context, _| command_stats(&context.front.stats, context.commands)),
    ("latencystats", false, |_, _| Lines::new()),
    ("errorstats", true, |context, _| {
        let errors = context.front.stats.errors().into_iter();
        errors.map(|(code, n)| (format!("errorstat_{code}"), format!("count={n}"))).collect()
    }),
    // Numbers alone, under names that exporters of Redis pass on.
    ("cluster", true, |_, status| {
        lines! {
            "cluster_enabled": u8::from(cluster::is_enabled(status)),
            "cluster_has_leader": u8::from(status.leader.is_some()),
            "cluster_is_leader": u8::from(status.leader == Some(status.id)),
            "cluster_term": status.term,
            "cluster_commit_index": status.commit_index,
            "cluster_last_applied": status.last_applied,
            "cluster_disk_has_room": u8::from(status.has_room),
            "cluster_disk_write_usec": status.write_takes.as_micros(),
        }
    }),
    ("raft", true, |_, status| {
        lines! {
            "raft_id": format_args!("n{}", status.id),
            "raft_role": status.role,
            "raft_term": status.term,
            "raft_leader": status.leader.map_or_else(|| "none".to_owned(), |id| format!("n{id}")),
            "raft_members": status.members.len(),
            "raft_commit_index": status.commit_index,
            "raft_last_applied": status.last_applied,
            "raft_last_index": status.last_index,
            "raft_first_index": status.first_index,
            "raft_state_bytes": status.raft_state_bytes,
            "raft_disk": status.disk(),
            "raft_sessions": status.sessions,
        }
    }),
    ("keyspace", true, |context, _| {
        let KeyCounts { keys, expiring, .. } = context.front.store.key_counts();
        let text = |db: usize| format!("keys={},expires={},avg_ttl=0", keys[db], expiring[db]);
        (0..keys.len()).filter(|db| keys[*db] > 0).map(|db| (format!("db{db}"), text(db))).collect()
    }),
];

pub(crate) fn info(context: &mut Context<'_>, words: Words) -> Reply {
    let asked: Vec<String> =
        words[1..].iter().map(|word| String::from_utf8_lossy(word).to_lowercase()).collect();
    let has = |name: &str| asked.iter().any(|asked| asked == name);
    let everything = has("all") || has("everything");
    let usual = asked.is_empty() || has("default");
    let status = context.front.store.status();
    let mut text = String::new();
    for (name, is_usual, lines) in SECTIONS {
        if !(everything || (usual && *is_usual) || has(name)) {
            continue;
        }
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        let title = match *name {
            "cpu" => "CPU".to_owned(),
            _ => name[..1].to_uppercase() + &name[1..],
        };
        // Writing to a string cannot fail, here and below.
        let _ = write!(text, "# {title}\r\n");
        for (name, value) in lines(context, &status) {
            let _ = write!(text, "{name}:{value}\r\n");
        }
    }
    Reply::Text(text)
}

fn count(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

fn command_stats(stats: &Stats, commands: &Commands) -> Lines {
    let of_each = commands.0.iter().zip(stats.commands.iter()).filter_map(|(spec, of)| {
        let (calls, usec, rejected) = (count(&of.calls), count(&of.micros), count(&of.rejected));
        let mean = 100 * usec / calls.max(1);
        let failed = count(&of.failed);
        let text = format!(
            "calls={calls},usec={usec},usec_per_call={}.{:02},rejected_calls={rejected},failed_calls={failed}",
            mean / 100,
            mean % 100,
        );
        (calls + rejected > 0).then(|| (format!("cmdstat_{}", spec.name), text))
    });
    of_each.collect()
}

/// The time this process has had of the processors.
fn cpu() -> Lines {
    // Behind the name in parentheses, the 12th and 13th fields are the ticks in user mode and in the kernel.
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let mut ticks = fields.split(' ').skip(11).map(|field| field.parse().unwrap_or(0));
    let mut seconds = || {
        let micros =
            ticks.next().unwrap_or(0) * 1_000_000 / rustix::param::clock_ticks_per_second();
        Duration::from_micros(micros).as_secs_f64()
    };
    let (user, system) = (seconds(), seconds());
    lines! {
        "used_cpu_sys": format_args!("{system:.6}"),
        "used_cpu_user": format_args!("{user:.6}"),
        "used_cpu_sys_children": "0.000000",
        "used_cpu_user_children": "0.000000",
    }
}

/// How much memory the process has; 0 if the system does not tell.
fn resident_bytes() -> usize {
    let pages = std::fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let resident = pages.split(' ').nth(1).and_then(|field| field.parse::<usize>().ok());
    resident.unwrap_or(0) * rustix::param::page_size()
}

/// About so many bytes, with a unit.
fn human(bytes: u64) -> String {
    let thousands = bytes.checked_ilog2().unwrap_or(0) / 10;
    if thousands == 0 {
        return format!("{bytes}B");
    }
    let tenths = (u128::from(bytes) * 10) >> (10 * thousands);
    format!(
        "{}.{}{}",
        tenths / 10,
        tenths % 10,
        ["", "K", "M", "G", "T", "P", "E"][thousands as usize]
    )
}

#[cfg(test)]
mod tests;
