//! `INFO`: the state of this node in the form that monitoring tools read.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use oarlock_keyspace::commands::AwaitedKey;
use oarlock_raft::memory;

use super::cluster;
use super::connection::REDIS_VERSION;
use super::memory::decimal;
use super::prelude::*;
use super::sentinel::{self, Role};
use crate::key_counts::KeyCounts;
use crate::resp::server_state::clients::ClientDetails;
use crate::resp::server_state::drops::DropReason;
use crate::resp::server_state::figures::{resident_bytes, unix_seconds};
use crate::resp::server_state::subscriptions::Topic;
use crate::status::NodeStatus;

pub(super) static COMMANDS: &[Command] = &[Command {
    name: "info",
    summary: "Describes this node",
    since: "1.0.0",
    group: Group::Server,
    arity: AtLeast(1),
    flags: &[Loading, Stale],
    categories: &[Category::Dangerous],
    handler: Local(info),
    ..DEFAULTS
}];

/// The lines of a section: names and values.
type Fields = Vec<(String, String)>;

/// Makes [`Fields`] of names and of values that can be displayed.
macro_rules! fields {
    ($($name:literal: $value:expr),* $(,)?) => { vec![$(($name.to_owned(), $value.to_string())),*] };
}

/// One section of the reply.
struct Section {
    /// A client asks for the section by this name, in any case of letters.
    title: &'static str,
    /// Whether `INFO` without an argument includes the section.
    is_default: bool,
    fields: fn(&Context<'_>, &NodeStatus) -> Fields,
}

static SECTIONS: &[Section] = &[
    Section { title: "Server", is_default: true, fields: server_section },
    Section { title: "Clients", is_default: true, fields: clients_section },
    Section { title: "Memory", is_default: true, fields: memory_section },
    Section { title: "Persistence", is_default: true, fields: persistence_section },
    Section { title: "Stats", is_default: true, fields: stats_section },
    Section { title: "Replication", is_default: true, fields: replication_section },
    Section { title: "CPU", is_default: true, fields: |_, _| cpu() },
    Section {
        title: "Commandstats",
        is_default: false,
        fields: |context, _| command_stats(context),
    },
    Section { title: "Latencystats", is_default: false, fields: latencystats_section },
    Section { title: "Errorstats", is_default: true, fields: errorstats_section },
    Section { title: "Cluster", is_default: true, fields: cluster_section },
    Section { title: "Health", is_default: false, fields: health_section },
    Section { title: "Raft", is_default: true, fields: raft_section },
    Section { title: "Keyspace", is_default: true, fields: keyspace_section },
];

/// The sections at the Sentinel address.
static SENTINEL_SECTIONS: &[Section] = &[
    Section { title: "Server", is_default: true, fields: server_section },
    Section { title: "Clients", is_default: true, fields: clients_section },
    Section { title: "Stats", is_default: true, fields: stats_section },
    Section { title: "CPU", is_default: true, fields: |_, _| cpu() },
    Section { title: "Sentinel", is_default: true, fields: sentinel_section },
];

/// `INFO [section | DEFAULT | ALL | EVERYTHING …]`
fn info(context: &mut Context<'_>, args: Args<'_>) -> CommandResult {
    let is_named =
        |name: &str| args.rest().iter().any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = is_named("all") || is_named("everything");
    let wants_default = args.rest().is_empty() || is_named("default");
    let is_wanted = |section: &&Section| {
        wants_all || (wants_default && section.is_default) || is_named(section.title)
    };

    let status = context.front.store.status();
    let mut text = String::new();
    let sections = if context.state.client.is_at_sentinel() { SENTINEL_SECTIONS } else { SECTIONS };
    for section in sections.iter().filter(is_wanted) {
        if !text.is_empty() {
            text.push_str("\r\n");
        }
        // Writing to a string cannot fail.
        _ = write!(text, "# {}\r\n", section.title);
        for (name, value) in (section.fields)(context, &status) {
            _ = write!(text, "{name}:{value}\r\n");
        }
    }
    Ok(Reply::text(text))
}

fn server_section(context: &Context<'_>, status: &NodeStatus) -> Fields {
    let uptime = context.front.started.elapsed().as_secs();
    let local_addr = &context.state.client.local_addr;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    fields! {
        "redis_version": REDIS_VERSION,
        "redis_mode": sentinel::mode(&context.state.client),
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
        // Some clients use a connection only after they have read this field.
        "loading": 0,
    }
}

fn clients_section(context: &Context<'_>, _: &NodeStatus) -> Fields {
    let listeners = context.front.listeners.as_deref();
    let awaited_keys = |condition| listeners.map_or(0, |it| it.count_keys(condition));
    fields! {
        "connected_clients": context.front.clients.len(),
        "maxclients": context.front.clients_max(),
        "blocked_clients": context.front.clients.count(ClientDetails::is_shown_as_blocked),
        "total_blocking_keys": awaited_keys(|_| true),
        // The keys whose deletion ends a wait.
        "total_blocking_keys_on_nokey": awaited_keys(AwaitedKey::has_group),
        "tracking_clients": context.front.cache_counts().clients,
        "watching_clients": context.front.clients.count(|details| details.watched > 0),
        "pubsub_clients": context.front.clients.count(ClientDetails::is_subscriber),
        "mem_clients_normal": context.front.memory.held_bytes(),
        "maxmemory_clients": context.front.memory.bytes_max(),
    }
}

fn memory_section(context: &Context<'_>, status: &NodeStatus) -> Fields {
    let settings = context.front.store.settings();
    let peak_bytes = context.front.store.key_counts().data_bytes_peak.max(status.data_bytes);
    fields! {
        "used_memory": status.data_bytes,
        "used_memory_human": human(status.data_bytes),
        "used_memory_peak": peak_bytes,
        "used_memory_peak_human": human(peak_bytes),
        "used_memory_peak_perc": decimal(100 * status.data_bytes, peak_bytes) + "%",
        "mem_not_counted_for_evict": 0,
        "used_memory_rss": resident_bytes(),
        "used_memory_rss_human": human(resident_bytes() as u64),
        "used_memory_dataset": status.data_bytes,
        // Without `maxmemory`, dashboards show this as the capacity. In a container it is less than the machine's
        // memory.
        "total_system_memory": memory::limit().bytes,
        "total_system_memory_human": human(memory::limit().bytes),
        "memory_limit": memory::limit().bytes,
        "memory_limit_human": human(memory::limit().bytes),
        "memory_limit_source": memory::limit().source,
        "number_of_cached_scripts": context.front.store.key_counts().scripts,
        "number_of_functions": settings.function_count(),
        "number_of_libraries": settings.library_count(),
        "maxmemory": settings.maxmemory(),
        "maxmemory_human": human(settings.maxmemory()),
        "maxmemory_policy": settings.maxmemory_policy(),
    }
}

/// The log takes the place of Redis's append-only file.
fn persistence_section(context: &Context<'_>, status: &NodeStatus) -> Fields {
    let saves = context.front.saving.status();
    let outcome = if saves.failing_since.is_some() { "err" } else { "ok" };
    let running_seconds = saves.running_since.map(|since| unix_seconds().saturating_sub(since));
    fields! {
        "loading": 0,
        "async_loading": 0,
        "rdb_changes_since_last_save": 0,
        "rdb_bgsave_in_progress": u8::from(saves.running_since.is_some()),
        "rdb_last_save_time": saves.saved_at(),
        "rdb_last_bgsave_time_sec": saves.last_seconds.map_or(-1, u64::cast_signed),
        "rdb_current_bgsave_time_sec": running_seconds.map_or(-1, u64::cast_signed),
        "rdb_saves": saves.count,
        "rdb_last_bgsave_status": outcome,
        "aof_enabled": 1,
        "aof_rewrite_in_progress": u8::from(saves.running_since.is_some()),
        "aof_rewrite_scheduled": 0,
        "aof_current_size": status.raft_state_bytes,
        "aof_last_bgrewrite_status": outcome,
        "aof_last_write_status": if status.has_room { "ok" } else { "err" },
    }
}

fn stats_section(context: &Context<'_>, _: &NodeStatus) -> Fields {
    let stats = &context.front.stats;
    let key_counts = context.front.store.key_counts();
    let caches = context.front.cache_counts();
    let [commands_rate, input_rate, output_rate] = stats.sample_rates();
    let drops = DropReason::ALL.map(|reason| (reason.field(), stats.drops.count(reason)));
    let mut fields = fields! {
        "total_connections_received": count(&stats.connections),
        "total_commands_processed": stats.calls(),
        "instantaneous_ops_per_sec": commands_rate,
        "instantaneous_input_kbps": decimal(input_rate, 1 << 10),
        "instantaneous_output_kbps": decimal(output_rate, 1 << 10),
        "total_net_input_bytes": count(&stats.bytes_in),
        "total_net_output_bytes": count(&stats.bytes_out),
        "rejected_connections": stats.drops.count(DropReason::Maxclients),
        "expired_subkeys": key_counts.expired_fields,
        "expired_keys": key_counts.expired,
        "keyspace_hits": stats.requests.hits(),
        "keyspace_misses": stats.requests.misses(),
        "pubsub_channels": context.front.subscriptions.name_count(Topic::Channel),
        "pubsub_patterns": context.front.subscriptions.name_count(Topic::Pattern),
        "pubsubshard_channels": context.front.subscriptions.name_count(Topic::ShardChannel),
        "tracking_total_keys": caches.keys,
        "tracking_total_items": caches.items,
        "tracking_total_prefixes": caches.prefixes,
        "pending_deliveries": key_counts.pending_leases,
        "returned_elements": key_counts.returned_elements,
        "acl_access_denied_auth": context.front.denials.count("auth"),
        "acl_access_denied_cmd": context.front.denials.count("command"),
        "acl_access_denied_key": context.front.denials.count("key"),
        "acl_access_denied_channel": context.front.denials.count("channel"),
        "evicted_keys": key_counts.evicted,
        "evicted_clients": stats.drops.count(DropReason::Memory),
        "total_error_replies": stats.errors().values().sum::<u64>(),
        "dropped_clients": drops.iter().map(|(_, count)| count).sum::<u64>(),
    };
    fields.extend(drops.map(|(name, count)| (name, count.to_string())));
    fields
}

fn replication_section(context: &Context<'_>, status: &NodeStatus) -> Fields {
    let mut fields = match Role::of(context) {
        Role::Replica { master, is_linked } => fields! {
            "role": "slave",
            "master_host": master.host,
            "master_port": master.port,
            "master_link_status": if is_linked { "up" } else { "down" },
            "slave_repl_offset": status.commit_index,
            "slave_read_only": 0,
        },
        Role::Master | Role::Sentinel => fields! { "role": "master" },
    };
    fields.extend(fields! { "connected_slaves": 0, "master_repl_offset": status.commit_index });
    fields
}

fn sentinel_section(context: &Context<'_>, _: &NodeStatus) -> Fields {
    fields! {
        "sentinel_masters": 1,
        "sentinel_tilt": 0,
        "sentinel_running_scripts": 0,
        "sentinel_scripts_queue_length": 0,
        "master0": sentinel::master_line(context),
    }
}

fn errorstats_section(context: &Context<'_>, _: &NodeStatus) -> Fields {
    let errors = context.front.stats.errors().into_iter();
    errors.map(|(code, n)| (format!("errorstat_{code}"), format!("count={n}"))).collect()
}

/// The `Cluster` section. It also has the figures on Raft and health, because metrics exporters for
/// Redis forward only numeric fields, and only under names of this form (`cluster_…`).
fn cluster_section(context: &Context<'_>, status: &NodeStatus) -> Fields {
    let health = context.front.health();
    let has_room = status.has_room && !health.as_ref().is_some_and(|it| it.is_own_disk_full);
    let mut fields = fields! {
        "cluster_enabled": u8::from(cluster::is_enabled(context, status)),
        "cluster_has_leader": u8::from(cluster::has_leaders(status, health.as_ref())),
        "cluster_is_leader": u8::from(status.leader == Some(status.id)),
        "cluster_term": status.term,
        "cluster_commit_index": status.commit_index,
        "cluster_last_applied": status.last_applied,
        "cluster_disk_has_room": u8::from(has_room),
        "cluster_disk_write_usec": status.write_takes.as_micros(),
    };
    if let Some(health) = health {
        let figures = cluster::health_figures(status, &health);
        fields.extend(figures.map(|(name, number)| (name.to_owned(), number.to_string())));
    }
    fields
}

/// One sentence for each thing that is wrong in the cluster.
fn health_section(context: &Context<'_>, _: &NodeStatus) -> Fields {
    let findings = context.front.health().unwrap_or_default().findings;
    // Clients split a value that has an equals sign into further fields.
    let line = |(nth, sentence): (usize, String)| {
        (format!("finding{nth}"), sentence.replace(['\r', '\n', '='], " "))
    };
    findings.into_iter().enumerate().map(line).collect()
}

fn raft_section(context: &Context<'_>, status: &NodeStatus) -> Fields {
    let mut fields = fields! {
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
    };
    fields.extend(level_fields(context));
    fields
}

/// The level of the store, and what keeps it below the highest level of this build.
fn level_fields(context: &Context<'_>) -> Fields {
    let store = &context.front.store;
    let Some(report) = store.level_report() else { return Fields::new() };
    let mut fields = fields! {
        "raft_level": report.level,
        "raft_highest_level": report.highest,
        "raft_hold_level": report.hold.map_or_else(|| "none".to_owned(), |hold| hold.to_string()),
    };
    if let Err(why) = store.check_level(report.highest) {
        fields.extend(fields! { "raft_level_note": why });
    }
    fields
}

fn keyspace_section(context: &Context<'_>, _: &NodeStatus) -> Fields {
    let KeyCounts { keys, expiring, .. } = context.front.store.key_counts();
    let text = |db: usize| format!("keys={},expires={},avg_ttl=0", keys[db], expiring[db]);
    (0..keys.len()).filter(|db| keys[*db] > 0).map(|db| (format!("db{db}"), text(db))).collect()
}

fn count(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

/// One line for each command that has been called or rejected.
fn command_stats(context: &Context<'_>) -> Fields {
    let mut fields = Fields::new();
    for (command, stats) in context.commands.rows().iter().zip(&context.front.stats.commands) {
        let calls = stats.calls.count();
        let rejected = count(&stats.rejected);
        if calls + rejected == 0 {
            continue;
        }

        let micros = count(&stats.micros);
        let mean = decimal(micros, calls);
        let failed = count(&stats.failed);
        let value = format!(
            "calls={calls},usec={micros},usec_per_call={mean},rejected_calls={rejected},failed_calls={failed}"
        );
        fields.push((format!("cmdstat_{}", command.name), value));
    }
    fields
}

/// Each quantile is rounded up to a power of two.
fn latencystats_section(context: &Context<'_>, _: &NodeStatus) -> Fields {
    let line = |command: &Command| {
        let calls = &context.front.stats.commands[usize::from(command.id)].calls;
        let value = format!(
            "p50={}.000,p99={}.000,p99.9={}.000",
            calls.quantile_micros(500)?,
            calls.quantile_micros(990)?,
            calls.quantile_micros(999)?
        );
        Some((format!("latency_percentiles_usec_{}", command.name), value))
    };
    context.commands.rows().iter().filter_map(line).collect()
}

/// The processor time that this process has used.
fn cpu() -> Fields {
    // Behind the program's name in parentheses, fields 12 and 13 are the clock ticks in user mode and
    // in the kernel.
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let mut ticks = fields.split(' ').skip(11).map(|field| field.parse().unwrap_or(0));
    let mut seconds = || {
        let micros =
            ticks.next().unwrap_or(0) * 1_000_000 / rustix::param::clock_ticks_per_second();
        Duration::from_micros(micros).as_secs_f64()
    };
    let user = seconds();
    let system = seconds();
    fields! {
        "used_cpu_sys": format_args!("{system:.6}"),
        "used_cpu_user": format_args!("{user:.6}"),
        "used_cpu_sys_children": "0.000000",
        "used_cpu_user_children": "0.000000",
    }
}

/// A number of bytes with one decimal place and a binary unit, such as `1.5K`.
fn human(bytes: u64) -> String {
    let unit = bytes.checked_ilog2().unwrap_or(0) / 10;
    if unit == 0 {
        return format!("{bytes}B");
    }
    let tenths = (u128::from(bytes) * 10) >> (10 * unit);
    format!("{}.{}{}", tenths / 10, tenths % 10, ["", "K", "M", "G", "T", "P", "E"][unit as usize])
}

#[cfg(test)]
mod tests;
