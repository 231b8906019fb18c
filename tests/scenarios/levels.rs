//! Feature levels in whole clusters. `oarlock-chaos upgrade` runs the previous release beside this one.

use oarlock::kvserver::{Level, Op, Request};
use oarlock::raft::EntryKind;
use oarlock::storage::Identity;
use oarlock::storage::inspect::Salvage;
use oarlock::{Entry, EntryId, codec};

use crate::support::processes::{Nodes, run_ok, wait_for};

/// Sends a command that feature level 1 lacks.
fn config_set(nodes: &Nodes, id: usize) -> redis::RedisResult<()> {
    redis::cmd("CONFIG").arg(&["SET", "maxmemory", "1gb"]).query(&mut nodes.redis(id))
}

#[virtual_time::test]
fn a_new_cluster_starts_at_the_highest_level_and_its_backup_keeps_that_level() {
    let mut nodes = Nodes::start();
    let addr = nodes.client_addr(1);
    // The first command may fail because there is no leader yet, but never because the feature
    // level is too low.
    wait_for("a leader", || match config_set(&nodes, 1) {
        Err(error) if matches!(error.code(), Some("CLUSTERDOWN" | "UNKNOWNRESULT")) => None,
        result => Some(result),
    })
    .unwrap();
    run_ok(&["put", "k", "v", "--addr", &addr]);

    let restored = nodes.new_place();
    let dir = nodes.dir_of(restored).display().to_string();
    run_ok(&["backup", &dir, "--addr", &addr]);
    assert_eq!(run_ok(&["log", "dump", &dir]).matches(": raises the level to 5\n").count(), 1);
}

#[virtual_time::test]
fn a_node_that_meets_an_unknown_feature_level_exits_with_3_and_names_the_version() {
    let mut nodes = Nodes::start();
    let new = nodes.new_place();
    let dir = nodes.dir_of(new).display().to_string();
    run_ok(&["put", "k", "v", "--addr", &nodes.client_addr(1)]);
    run_ok(&["backup", &dir, "--addr", &nodes.client_addr(1)]);

    // The backup gets one more entry, as a later release would write it.
    let mut salvage = Salvage::read(dir.as_ref()).unwrap();
    let ops = vec![Op::RaiseLevel { level: Level::new(77), release: "9.1.0".into() }];
    let data = codec::encode(&Request { ops, ..Request::raise_level(Level::TWO) }).unwrap().into();
    let id = EntryId::new(salvage.last().index + 1, salvage.last().term);
    salvage.entries.push(Entry { id, tag: EntryKind::Command.tag(), data });
    salvage.put_in_place(Identity { cluster_id: 7, node_id: 9 }).unwrap();

    run_ok(&["log", "new-cluster", &dir, &nodes.member(new)]);
    nodes.start_node(new);
    let status = wait_for("it ends", || nodes.ended(new));
    let log = nodes.last_words(new);
    assert!(status.code() == Some(3) && log.contains("run Oarlock 9.1.0 or later"), "{log}");
}

#[virtual_time::test]
fn settings_reach_a_group_that_is_added_later_and_each_change_reaches_all_groups() {
    let nodes = Nodes::start();
    let set_maxmemory = |id, size| {
        let mut command = redis::cmd("CONFIG");
        command.arg(&["SET", "maxmemory", size]).exec(&mut nodes.redis(id)).unwrap();
    };
    // The slots of these two keys are in different groups once there are two.
    let refusals = |id| {
        ["a", "b"].map(|key| {
            let result = redis::cmd("APPEND").arg(&[key, "value"]).exec(&mut nodes.redis(id));
            result.is_err_and(|error| error.code() == Some("OOM"))
        })
    };

    assert_eq!(refusals(1), [false; 2]);
    set_maxmemory(1, "1");
    run_ok(&["group", "add", "--addr", &nodes.client_addr(1)]);
    assert_eq!(refusals(2), [true; 2]);

    set_maxmemory(2, "1mb");
    assert_eq!(refusals(3), [false; 2]);
    set_maxmemory(3, "1");
    assert_eq!(refusals(1), [true; 2]);
}
