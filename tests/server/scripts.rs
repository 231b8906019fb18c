//! The program's commands as shell scripts use them: values, exit codes, pipes and signals.

use std::io::Write as _;
use std::process::{Command, Stdio};

use oarlock_processes::{Addrs, Process, Serve, Signal};

use crate::support::processes::{Nodes, free_ports, oarlock, program, run, run_ok, wait_for};

#[test]
fn a_value_is_stored_as_it_is_given_and_printed_as_it_is_stored() {
    let nodes = Nodes::start();
    let addr = nodes.client_addr(1);
    let get = |more: &[&str]| run_ok(&[&["get", "k", "--addr", &addr], more].concat());
    for value in ["-h", "--help", "-5", "--", "", "ä b"] {
        let separator: &[&str] = if value == "--" { &["--"] } else { &[] };
        run_ok(&[&["put", "--addr", &addr, "k"][..], separator, &[value]].concat());
        assert_eq!(get(&[]), format!("{value}\n"), "{value:?}");
    }
    let mut put = oarlock(["put", "k", "--stdin", "--addr", &addr]);
    let mut put = put.stdin(Stdio::piped()).spawn().unwrap();
    let bytes = [&b"\0\xff\n"[..], &vec![b'x'; 100_000]].concat();
    put.stdin.take().unwrap().write_all(&bytes).unwrap();
    assert!(put.wait().unwrap().success());
    let found = run(&["get", "k", "--no-newline", "--addr", &addr]);
    assert!(found.stdout == bytes, "{} bytes", found.stdout.len());
    run_ok(&["append", "k", "-1", "--addr", &addr]);
    assert_eq!(run(&["get", "k", "--addr", &addr]).stdout.len(), bytes.len() + 3);
}

#[test]
fn exit_codes_tell_a_missing_key_from_a_missing_cluster() {
    let nodes = Nodes::start();
    let addr = nodes.client_addr(1);
    run_ok(&["put", "k", "v", "--addr", &addr]);
    let nothing = format!("127.0.0.1:{}", free_ports(1)[0]);
    let code = |args: &[&str]| run(args).status.code();
    assert_eq!(code(&["get", "k", "--addr", &addr]), Some(0));
    assert_eq!(code(&["get", "missing", "--addr", &addr]), Some(1));
    assert_eq!(code(&["get"]), Some(2));
    assert_eq!(code(&["get", "k", "--addr", &nothing]), Some(4));
    assert_eq!(code(&["status", "--addr", &nothing]), Some(4));
    assert_eq!(code(&["member", "list", "--addr", &nothing]), Some(4));
}

#[test]
fn a_closed_output_pipe_is_not_an_error() {
    let nodes = Nodes::start();
    let path = env!("CARGO_BIN_EXE_oarlock");
    let addr = nodes.client_addr(1);
    wait_for("it answers", || nodes.status(1));
    for command in ["status", "status --json", "member list"] {
        let line = format!("{{ {path} {command} --addr {addr}; echo $? >&2; }} | true");
        let output = Command::new("sh").args(["-c", &line]).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr), "0\n", "{command}");
    }
}

#[test]
fn a_number_that_json_readers_would_round_is_also_given_as_a_string() {
    let nodes = Nodes::start();
    let status = wait_for("it answers", || nodes.full_status(1));
    assert_eq!(status["cluster_id_text"], status["cluster_id"].to_string());
}

#[test]
fn a_closed_terminal_stops_a_node_gracefully_unless_it_runs_under_nohup() {
    let dir = tempfile::tempdir().unwrap();
    for is_under_nohup in [false, true] {
        let addrs = Addrs::free();
        let client = addrs.client.to_string();
        let node_dir = dir.path().join(format!("node-{is_under_nohup}"));
        // The tests themselves may run under nohup.
        let wrapper: &[&str] =
            if is_under_nohup { &["nohup"] } else { &["env", "--default-signal=HUP"] };
        let mut command =
            Serve::new(1, &node_dir, addrs).command(program().through(wrapper).command());
        let mut node = Process::start(&mut command, node_dir.with_extension("log")).unwrap();
        wait_for("it serves", || program().status(addrs.client).ok());
        node.signal(Signal::HUP);
        if is_under_nohup {
            run_ok(&["put", "k", "v", "--addr", &client]);
            node.signal(Signal::TERM);
        }
        assert!(node.wait().success());
        let log = node.log().text();
        assert!(log.contains("told to stop") && log.contains("stopped in"), "{log}");
        let time = log.lines().find(|line| line.contains("told to stop")).unwrap();
        assert!(time.starts_with("20") && time[..24].ends_with('Z'), "a time stamp in UTC: {time}");
    }
}
