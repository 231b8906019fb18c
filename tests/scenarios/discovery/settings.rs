//! Settings from a file and the environment reach a node; completions and manual pages name its flags.

use std::fs;

use oarlock_processes::Process;

use crate::support::processes::{free_ports, oarlock, run, run_ok, wait_for};

#[virtual_time::test]
fn a_node_runs_from_a_file_and_the_environment() {
    let dir = tempfile::tempdir().unwrap();
    let ports = free_ports(2);
    let [peers, clients] = [0, 1].map(|nth| format!("127.0.0.1:{}", ports[nth]));
    let mut command = oarlock(["serve", "--stop-with-stdin"]);
    command
        .current_dir(dir.path())
        .envs([("OARLOCK_CONFIG", "node.toml"), ("OARLOCK_DIR", "data")]);

    fs::write(dir.path().join("node.toml"), "\nmember = 'a'").unwrap();
    let refused = command.output().unwrap();
    assert_eq!(refused.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("node.toml:2: there is no setting"));

    let file = format!("dir = 'hidden'\nmembers = ['{peers}']\nclient_addr = '{clients}'");
    fs::write(dir.path().join("node.toml"), file).unwrap();
    let mut node = Process::start(&mut command, dir.path().join("log")).unwrap();
    wait_for("a write", || {
        run(&["put", "a", "b", "--addr", &clients]).status.success().then_some(())
    });
    assert!(node.stop().success());
    assert!(dir.path().join("data/IDENTITY").exists() && !dir.path().join("hidden").exists());
}

#[virtual_time::test]
fn completions_and_manual_pages_have_the_flags() {
    for shell in ["bash", "zsh", "fish"] {
        assert!(run_ok(&["completions", shell]).contains("remove-after"), "{shell}");
    }
    assert!(run_ok(&["man", "serve"]).contains(r"\-\-remove\-after"));

    let dir = tempfile::tempdir().unwrap();
    run_ok(&["man", "--dir", dir.path().to_str().unwrap()]);
    assert!(dir.path().join("oarlock-member-add.1").exists());
}

#[virtual_time::test]
fn a_node_that_waits_for_the_others_lets_no_client_hang() {
    let dir = tempfile::tempdir().unwrap();
    let ports = free_ports(3);
    let [peers, clients, other] = [0, 1, 2].map(|nth| format!("127.0.0.1:{}", ports[nth]));
    let mut command = oarlock(["serve", "--stop-with-stdin", "--dir=data", "--peer-addr", &peers]);
    command.args(["--client-addr", &clients, "--members", &format!("{peers},{other}")]);
    let node = Process::start(command.current_dir(dir.path()), dir.path().join("log")).unwrap();

    wait_for("its wait", || node.log().text().contains("needs all nodes").then_some(()));
    assert!(std::net::TcpStream::connect(&clients).is_err());
}
