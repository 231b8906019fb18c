//! Finds the moment at which a shard migration stopped making progress, and the configuration that
//! each group had fetched by then.

use std::collections::BTreeMap;

use serde_json::Value;

use super::last_state;
use crate::harness::NOT_RETURNED;
use crate::record::{Event, Failure, Kind, Role};
use crate::shards::{Config, GroupId, SHARDS};

/// Finds the last event that counts as progress: an action of the test, or a group fetching a newer
/// configuration. Returns the event's position in `events`, and a report with a line for each
/// group. Returns `None` unless the run failed because a call did not return.
pub(super) fn last_progress(events: &[Event], failure: &Failure) -> Option<(usize, String)> {
    if !failure.message.contains(NOT_RETURNED) {
        return None;
    }
    let mut progress = 0;
    let mut groups: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
    let mut callers = BTreeMap::new();
    let mut fetched: BTreeMap<GroupId, Config> = BTreeMap::new();
    let mut newest = Config::default();
    for (position, event) in events.iter().enumerate() {
        match &event.kind {
            Kind::Log { server: None, topic, text } if topic == "TEST" => {
                groups.extend(started_group(text));
                progress = position;
            }
            Kind::Call { id, from, .. } => _ = callers.insert(id, from),
            Kind::Reply { id, reply, .. } => {
                let Some((config, caller)) = config_in(reply).zip(callers.get(id)) else {
                    continue;
                };
                if let Some((&group, _)) =
                    groups.iter().find(|(_, servers)| servers.contains(caller))
                    && fetched.get(&group).is_none_or(|known| known.num < config.num)
                {
                    fetched.insert(group, config.clone());
                    progress = position;
                }
                if config.num > newest.num {
                    newest = config;
                }
            }
            _ => {}
        }
    }

    let millis = events.get(progress)?.t / 1000;
    let mut lines =
        vec![format!("The last progress was at {}.{:03} s.", millis / 1000, millis % 1000)];
    for (&group, servers) in &groups {
        let share = |config: &Config| {
            let shards: Vec<_> =
                (0..SHARDS).filter(|&shard| config.owners[shard] == group).collect();
            format!("configuration {} with the shards {shards:?}", config.num)
        };
        let knows = match fetched.get(&group) {
            Some(known) if known.num == newest.num => format!("has fetched {}", share(known)),
            Some(known) => format!("has fetched {}, and not {}", share(known), share(&newest)),
            None => format!("should be in {}", share(&newest)),
        };
        lines.push(format!("Group {group} {knows}; {}.", describe_leader(events, servers)));
    }
    Some((progress, lines.join("\n")))
}

/// Parses a trace line such as `group 2 starts: S6 S7 S8` into the group and its servers.
fn started_group(line: &str) -> Option<(GroupId, Vec<usize>)> {
    let (group, names) = line.strip_prefix("group ")?.split_once(" starts: ")?;
    let servers = names.split(' ').filter_map(|name| name.strip_prefix('S')?.parse().ok());
    Some((group.parse().ok()?, servers.collect()))
}

/// Searches a message for a shard configuration, and returns the first one. Only the
/// configuration's number and the owners of its shards are filled in.
fn config_in(message: &Value) -> Option<Config> {
    match message {
        Value::Object(fields) if fields.contains_key("owners") => {
            let owners = serde_json::from_value(message["owners"].clone()).ok()?;
            Some(Config { num: message["num"].as_u64()?, owners, ..Config::default() })
        }
        Value::Object(fields) => fields.values().find_map(config_in),
        Value::Array(items) => items.iter().find_map(config_in),
        // In lab 5 a configuration is a string, made by `Config::to_text`. The record truncates
        // long strings, so parse only the part before the list of groups.
        Value::String(text) => {
            let (beginning, _) = text.split_once(",\"groups\"")?;
            config_in(&serde_json::from_str(&format!("{beginning}}}")).ok()?)
        }
        _ => None,
    }
}

/// The leader among `servers` at the end of the run, and how far it has committed.
fn describe_leader(events: &[Event], servers: &[usize]) -> String {
    let state_if_leader = |&server: &usize| {
        let crash = events.iter().rposition(|event| event.kind == Kind::Crash { server });
        let state = last_state(&events[crash.unwrap_or(0)..], server)?;
        (state.role == Role::Leader).then_some((server, state))
    };
    let leader = servers.iter().filter_map(state_if_leader).max_by_key(|(_, state)| state.term);
    let Some((server, state)) = leader else { return "it has no leader".to_owned() };
    let committed = state.commit_index;
    format!("its leader S{server} has committed {committed} of {} entries", state.last_index())
}
