//! The tools at a node that has a password.

use std::fs;

use super::{assert_denied, assert_done};
use crate::support::processes::{Nodes, Start, oarlock};

#[test]
fn every_tool_sends_the_password_and_exits_at_once_if_it_is_wrong() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password").display().to_string();
    fs::write(&file, "\u{feff}sesame\r\n").unwrap();
    let args = vec!["--password-file".to_owned(), file.clone()];
    let nodes = Nodes::start_in(dir, Start { args, ..Start::default() });
    nodes.leader();

    // The environment is the node's own, with a list of addresses.
    let tool = |line: &str| {
        let mut command = oarlock(line.split(' '));
        command.env("OARLOCK_ADDR", [1, 2].map(|id| nodes.client_addr(id)).join(","));
        command.env("OARLOCK_PASSWORD_FILE", &file).current_dir(nodes.path());
        command
    };
    for line in [
        "put k v",
        "get k",
        "append k w",
        "group move 0 1",
        "lock name -- true",
        "backup copy",
        "bench --clients 2 --keys 5 --seconds 0.05 --warmup 0",
    ] {
        let wrong = tool(line).env("OARLOCK_PASSWORD", "barley").output().unwrap();
        assert_denied(&wrong, if line.starts_with("bench") { "WRONGPASS" } else { "is wrong" });
        assert_done(&tool(line).output().unwrap());
    }

    for line in ["health", "status", "member list", "group list"] {
        let mut wrong = tool(line);
        let mut missing = tool(line);
        for command in
            [wrong.env("OARLOCK_PASSWORD", "barley"), missing.args(["--password-file", "none"])]
        {
            let output = command.output().unwrap();
            assert!(!output.stdout.is_empty() && output.stderr.is_empty(), "{line}: {output:?}");
        }
    }

    // A node stands in for a Redis that needs a password.
    for credentials in ["barley", "bob:"] {
        let line = format!("import redis://{credentials}@{}", nodes.client_addr(1));
        let refused = tool(&line).output().unwrap();
        assert_denied(&refused, "with --source-password-file");
        assert!(!String::from_utf8_lossy(&refused.stderr).contains("barley"));
    }

    let mut flag_first = tool(&format!("get k --password-file {file}"));
    flag_first.env_remove("OARLOCK_PASSWORD_FILE").env("OARLOCK_PASSWORD", "barley");
    assert_eq!(flag_first.output().unwrap().stdout, b"vw\n");
    assert_denied(&tool("member --user bob remove 9").output().unwrap(), "is wrong");
    let long = tool("get k").env("OARLOCK_PASSWORD", "x".repeat(513)).output().unwrap();
    assert_denied(&long, "use one of at most 512");
}
