//! An import that does not fit into the cluster, and an export while nodes are down.

use std::process::Stdio;

use redis::Commands as _;
use rustix::process::{Pid, Signal, kill_process};

use super::{LEFT_OUT, import_at, outcome, query};
use crate::support::processes::{Nodes, oarlock, run_err, run_ok, wait_for};

#[test]
fn a_check_names_the_libraries_that_the_import_leaves_out() {
    let nodes = Nodes::start();
    let redis = &mut nodes.redis(nodes.leader());
    let load = |redis: &mut redis::Connection, libraries: &[(&str, usize)]| {
        for (name, padding) in libraries {
            let padding = " ".repeat(*padding);
            let code = format!(
                "#!lua name={name}\nredis.register_function('{name}', function() end){padding}"
            );
            redis::cmd("FUNCTION").arg("LOAD").arg(code).exec(redis).unwrap();
        }
    };
    redis::cmd("FUNCTION").arg("LIST").exec(redis).unwrap();
    load(redis, &[("changed", 0), ("large", 800_000), ("new", 0), ("same", 800_000)]);
    let file = nodes.path().join("keys.rdb");
    run_ok(&["export", file.to_str().unwrap(), "--addr", &nodes.client_addr(1)]);
    query::<()>(redis, "FUNCTION FLUSH");
    load(redis, &[("changed", 1), ("own", 800_000), ("same", 800_000)]);

    let left_out_with = |flags: &[&str]| {
        let (code, said) = outcome(import_at(&nodes, 1, &file).args(flags));
        assert_eq!(code, LEFT_OUT, "{said}");
        said.lines()
            .filter(|line| line.starts_with("left out"))
            .map(String::from)
            .collect::<Vec<_>>()
    };
    let foreseen = left_out_with(&["--check"]);
    assert_eq!(foreseen.len(), 2, "{foreseen:?}");
    assert_eq!(left_out_with(&["--check", "--replace"]), foreseen[1..]);
    assert_eq!(left_out_with(&[]), foreseen);
}

#[test]
fn a_check_predicts_whether_the_data_fits_maxmemory_and_each_groups_share() {
    let nodes = Nodes::start();
    let addr = nodes.client_addr(nodes.leader());
    let mut redis = nodes.redis(1);
    for number in 0..10 {
        let key = format!("{{tag}}{number}");
        wait_for("a write", || redis.set::<_, _, ()>(&key, "x".repeat(10_000)).ok());
    }
    run_ok(&["export", nodes.path().join("keys.rdb").to_str().unwrap(), "--addr", &addr]);
    query::<()>(&mut redis, "FLUSHALL");

    let mut check_with = |maxmemory: &str| {
        query::<()>(&mut redis, &format!("CONFIG SET maxmemory {maxmemory}"));
        outcome(import_at(&nodes, 1, "keys.rdb").arg("--check"))
    };
    let (code, said) = check_with("90k");
    assert!(code == 1 && said.contains("CONFIG SET maxmemory"), "{said}");
    assert_eq!(check_with("110k").0, 0);

    run_ok(&["group", "add", "--addr", &addr]);
    let (code, said) = check_with("190k");
    assert!(code == 1 && said.contains("share"), "{said}");
    assert_eq!(check_with("210k").0, 0);
    assert_eq!(outcome(&mut import_at(&nodes, 1, "keys.rdb")).0, 0);

    // The same keys fit again only by replacing themselves.
    let (code, said) = check_with("210k");
    assert!(code == 0 && said.contains("They may not fit"), "{said}");

    // Repeat an import that has failed because the cluster was full. The error must say that the
    // import has begun and can be resumed.
    query::<()>(&mut redis, "FLUSHALL");
    query::<()>(&mut redis, "CONFIG SET maxmemory 1");
    assert_eq!(outcome(&mut import_at(&nodes, 1, "keys.rdb")).0, 1);
    // Fill the other group too. The import checks its permissions with a key that has this hash
    // tag, and that check must cope with a full group.
    query::<()>(&mut redis, "SET {oarlock-import}filler x");
    let (code, said) = outcome(&mut import_at(&nodes, 1, "keys.rdb"));
    assert!(code == 1 && said.contains("CONFIG SET maxmemory"), "{said}");
    assert!(said.contains("the same command will resume it"), "{said}");
}

#[test]
fn an_export_passes_over_a_dead_node_says_why_it_waits_and_leaves_nothing_when_it_is_stopped() {
    let mut nodes = Nodes::start();
    let addrs = [1, 2].map(|id| nodes.client_addr(id)).join(",");
    let dir = nodes.path().to_owned();
    let path = |name: &str| dir.join(name).display().to_string();
    run_ok(&["put", "k", "v", "--addr", &addrs]);
    nodes.kill(1);
    nodes.leader();
    assert!(run_ok(&["export", &path("one.rdb"), "--addr", &addrs]).contains("1 keys"));
    run_ok(&["status", "--addr", &addrs]);
    run_ok(&["member", "list", "--addr", &addrs]);

    nodes.kill(3);
    wait_for("the loss of the leader", || {
        nodes.status(2)?["members"][1]["status"]["leader"].is_null().then_some(())
    });
    let mut stopped = ["export", "backup"].map(|tool| {
        let child = oarlock([tool, &path(tool), "--addr", &addrs]).stderr(Stdio::null()).spawn();
        (child.unwrap(), dir.join(format!("{tool}.incomplete")))
    });
    let error = run_err(&["export", &path("two.rdb"), "--addr", &addrs, "--timeout", "1s"]);
    assert!(error.contains("no majority of the nodes answers"), "{error}");

    for (child, incomplete) in &mut stopped {
        wait_for("its directory", || incomplete.exists().then_some(()));
        kill_process(Pid::from_child(child), Signal::TERM).unwrap();
        assert_eq!(child.wait().unwrap().code(), None, "the signal ends it");
        assert!(!incomplete.exists());
    }
}

#[test]
fn without_a_majority_each_tool_says_so_and_exits_as_the_manual_says() {
    let mut nodes = Nodes::start();
    (2..=3).for_each(|id| nodes.kill(id));
    wait_for("the loss of the leader", || {
        nodes.status(1)?["members"][0]["status"]["leader"].is_null().then_some(())
    });

    let file = super::file_of("redis-6.2").display().to_string();
    let mut wrong = Vec::new();
    for (args, expected, words) in [
        (&["status"][..], 0, "no leader of the cluster answers"),
        (&["member", "remove", "3", "--timeout", "1"], 4, "waiting for a leader"),
        (&["import", &file, "--check", "--timeout", "1s"], 4, "waiting up to 1s"),
        (&["backup", "copy"], 4, "no majority"),
    ] {
        let mut command = oarlock(args);
        command.args(["--addr", &nodes.client_addr(1)]).current_dir(nodes.path());
        let (code, said) = outcome(&mut command);
        if code != expected || !said.contains(words) {
            wrong.push(format!("{args:?} exits with {code}: {said}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
