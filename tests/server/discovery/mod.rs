//! Nodes with `--members`: they bootstrap, replace themselves, move, and refuse strangers.

mod settings;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;

use oarlock_processes::{Addrs, Cluster, PATIENCE, Serve};
use serde_json::Value;

use crate::processes::{Nodes, free_ports, program, run, run_err, run_ok, wait_for};

/// Three machines with the same list. Dropping this value kills their nodes.
struct Machines {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Machines {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("secret"), "5e".repeat(32)).unwrap();
        let mut cluster = Cluster::of_machines(program(), dir.path());
        (0..3).for_each(|machine| cluster.place(machine, Addrs::free()));
        Self { cluster, dir }
    }

    fn peer_addr(&self, machine: usize) -> String {
        self.cluster.addrs(machine).peer.to_string()
    }

    fn client_addr(&self, machine: usize) -> String {
        self.cluster.client_addr(machine).to_string()
    }

    fn data(&self, machine: usize) -> PathBuf {
        self.cluster.dir_of(machine)
    }

    /// What the node of `machine` has logged since its last start.
    fn log(&self, machine: usize) -> String {
        self.cluster.log(machine).text()
    }

    fn start(&mut self, machine: usize, flags: &[&str]) {
        let members = [0, 1, 2].map(|other| self.peer_addr(other)).join(",");
        let usual = ["--segment-bytes", "65536", "--members", &members];
        self.start_with_only(machine, &[&usual, flags].concat());
    }

    fn start_with_only(&mut self, machine: usize, flags: &[&str]) {
        let serve = Serve::without_id(&self.data(machine), self.cluster.addrs(machine));
        let mut command = serve.flags(flags).command(program().command());
        command.current_dir(self.dir.path());
        self.cluster.log(machine).clear().unwrap();
        self.cluster.start(machine, command).unwrap();
    }

    fn start_all(&mut self) {
        (0..3).for_each(|machine| self.start(machine, &[]));
    }

    fn kill(&mut self, machine: usize) {
        self.cluster.kill(machine);
    }

    /// Waits until the node of `machine` has exited by itself, and returns its exit code.
    fn exit_code(&mut self, machine: usize) -> Option<i32> {
        self.cluster.wait_for_exit(machine, PATIENCE).unwrap().expect("the node exits").code()
    }

    #[track_caller]
    fn wait_for_line(&self, machine: usize, words: &str) {
        self.cluster.log(machine).wait_for(words);
    }

    /// Waits until every node sees three voters that answer at the listed addresses. Returns the
    /// nodes' ids.
    fn settled(&self) -> [u64; 3] {
        [0, 1, 2].map(|machine| {
            wait_for("three voters", || {
                let status = self.cluster.status(machine).ok()?;
                let members = status["members"].as_array()?;
                let is_well = |member: &Value| {
                    let is_listed =
                        (0..3).any(|other| member["peer_addr"] == self.peer_addr(other));
                    is_listed && member["role"] == "Voter" && member["status"]["leader"].is_u64()
                };
                (members.len() == 3 && members.iter().all(is_well))
                    .then(|| status["asked"].as_u64())?
            })
        })
    }

    fn tool(&self, machine: usize, args: &[&str]) -> String {
        self.cluster.ask(machine, args).unwrap()
    }
}

#[test]
fn a_node_whose_disk_was_missing_is_replaced_in_all_groups_and_its_files_are_kept() {
    let mut machines = Machines::new();
    machines.start_all();
    let [_, _, old] = machines.settled();
    machines.tool(0, &["group", "add"]);
    // With two groups, these keys are in different ones.
    for key in ["a", "b"] {
        machines.tool(0, &["put", key, "kept"]);
    }

    let unmounted = machines.dir.path().join("unmounted");
    machines.kill(2);
    fs::rename(machines.data(2), &unmounted).unwrap();
    machines.start(2, &["--hold-level", "1"]);
    machines.wait_for_line(2, "the cluster is at level 4, and this node offers level 1");
    machines.kill(2);
    machines.start(2, &[]);
    assert_eq!(machines.settled()[2], 4);

    machines.kill(2);
    fs::remove_dir_all(machines.data(2)).unwrap();
    fs::rename(&unmounted, machines.data(2)).unwrap();
    machines.start(2, &[]);
    assert_eq!(machines.settled()[2], 5);
    let entries = fs::read_dir(machines.data(2)).unwrap().map(|entry| entry.unwrap().path());
    let prefix = format!("set-aside-node-{old}-");
    let aside: Vec<_> = entries.filter(|path| path.to_string_lossy().contains(&prefix)).collect();
    run_ok(&["log", "verify", aside[0].to_str().unwrap()]);

    // This changes nothing, and ends once all groups have followed. Each then needs the new node.
    machines.tool(0, &["member", "remove", "4"]);
    machines.kill(0);
    for key in ["a", "b"] {
        assert_eq!(machines.tool(2, &["get", key]), "kept\n");
    }
}

#[test]
fn two_wiped_nodes_wait_for_the_third_and_never_bootstrap_beside_it() {
    let mut machines = Machines::new();
    machines.start_all();
    machines.settled();
    (0..3).for_each(|machine| machines.kill(machine));
    for machine in [0, 1] {
        fs::remove_dir_all(machines.data(machine)).unwrap();
        machines.start(machine, &[]);
    }
    machines.wait_for_line(0, &format!("No answer from {}", machines.peer_addr(2)));

    machines.start(2, &[]);
    machines.wait_for_line(0, "exists, but no leader");
    assert!(machines.log(0).contains("log new-cluster"));
    assert!(!machines.data(0).join("IDENTITY").exists());
}

#[test]
fn directories_made_with_ids_start_at_new_addresses_all_at_once() {
    let mut nodes = Nodes::start();
    let addr = nodes.client_addr(nodes.leader());
    run_ok(&["put", "key", "kept", "--addr", &addr]);

    let mut machines = Machines::new();
    for id in 1..=3 {
        wait_for("the write", || {
            run(&["get", "key", "--addr", &nodes.client_addr(id)]).status.success().then_some(())
        });
    }
    for id in 1..=3 {
        nodes.kill(id);
        fs::rename(nodes.dir_of(id), machines.data(3 - id)).unwrap();
    }
    machines.start_all();
    assert_eq!(machines.settled(), [3, 2, 1]);
    assert_eq!(machines.tool(0, &["get", "key"]), "kept\n");
}

#[test]
fn a_directory_of_another_cluster_is_refused_and_left_as_it_is() {
    let [mut ours, mut theirs] = [Machines::new(), Machines::new()];
    for machines in [&mut ours, &mut theirs] {
        machines.start_all();
    }
    for machines in [&mut ours, &mut theirs] {
        machines.settled();
        machines.kill(2);
    }
    fs::remove_dir_all(ours.data(2)).unwrap();
    fs::rename(theirs.data(2), ours.data(2)).unwrap();
    drop(theirs);

    ours.start(2, &[]);
    assert_eq!(ours.exit_code(2), Some(3));
    assert!(ours.log(2).contains("but most listed nodes"));
    assert!(ours.data(2).join("IDENTITY").exists());
}

#[test]
fn a_node_without_the_secret_takes_no_part() {
    let mut machines = Machines::new();
    let http = format!("127.0.0.1:{}", free_ports(1)[0]);
    machines.start(0, &["--secret-file", "secret"]);
    machines.start(1, &["--http-addr", &http]);
    let refused = format!("No answer from {}: refused by the remote", machines.peer_addr(0));
    machines.wait_for_line(1, &refused);
    assert!(machines.log(1).contains("expected a secret"));

    for (path, words) in
        [("readyz", &*refused), ("metrics", r#"starting{reason="silent_nodes"} 1"#)]
    {
        wait_for(words, || {
            let mut socket = TcpStream::connect(&http).ok()?;
            socket.write_all(format!("GET /{path} HTTP/1.1\r\n\r\n").as_bytes()).ok()?;
            let mut page = String::new();
            socket.read_to_string(&mut page).ok().filter(|_| page.contains(words))
        });
    }
}

#[test]
fn a_list_that_cannot_work_is_refused_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    for (flags, cure) in [
        ("--members localhost", "--expect"),
        ("--members 127.0.0.1,127.0.0.2 --expect 3", "list all nodes"),
        ("--members 127.0.0.1,127.0.0.2", "--peer-addr"),
        ("--members 1=127.0.0.1:7101", "only HOST or HOST:PORT"),
        ("--members 127.0.0.1 --id 1", "cannot be used with"),
    ] {
        let mut args = vec!["serve", "--dir", data.to_str().unwrap()];
        args.extend(flags.split(' '));
        let error = run_err(&args);
        assert!(error.contains(cure), "{flags}: {error}");
    }
    assert!(!data.exists());
}

#[test]
fn a_client_port_among_the_members_is_named() {
    let mut machines = Machines::new();
    machines.start_all();
    machines.settled();
    let named = format!("{} is the client address of node", machines.client_addr(0));
    let wrong = format!("--members={}", machines.client_addr(0));
    machines.kill(1);
    machines.start(1, &[&wrong]);

    machines.cluster.place(3, Addrs::free());
    machines.start_with_only(3, &[&wrong, "--members", &machines.peer_addr(3)]);

    machines.wait_for_line(1, &named);
    machines.wait_for_line(3, "it is an address for clients");
    machines.cluster.stop(3);
}

#[test]
fn copies_that_were_restored_on_each_machine_are_named_and_the_last_never_serves() {
    let mut machines = Machines::new();
    machines.start_all();
    machines.settled();
    for machine in 0..3 {
        machines.kill(machine);
        let dir = machines.data(machine).display().to_string();
        let first = format!("1{machine}={}", machines.cluster.addrs(machine));
        run_ok(&["log", "new-cluster", &dir, &first]);

        // A node that joins would dial each member that the history names.
        let old_member = machines.peer_addr((machine + 1) % 3).into_bytes();
        let salvage = oarlock::storage::inspect::Salvage::read(&machines.data(machine)).unwrap();
        let names_it = |data: &[u8]| data.windows(old_member.len()).any(|it| it == old_member);
        let is_configuration = |tag| tag == oarlock_raft::EntryKind::Configuration.tag();
        assert!(!salvage.entries.iter().any(|it| is_configuration(it.tag) && names_it(&it.data)));
    }

    for machine in 0..2 {
        machines.start(machine, &[]);
        machines.wait_for_line(machine, "serves clients on");
    }
    let health = run(&["health", "--addr", &machines.client_addr(1)]).stdout;
    let health = String::from_utf8_lossy(&health);
    assert!(health.contains("another cluster") && health.contains("only 1 of the 3"), "{health}");

    machines.start(2, &[]);
    assert_eq!(machines.exit_code(2), Some(3));
    let log = machines.log(2);
    assert!(log.contains("was restored") && !log.contains("serves clients on"), "{log}");
}

#[test]
fn a_removed_node_that_only_lists_itself_stays_out() {
    let mut machines = Machines::new();
    machines.start_all();
    machines.settled();
    machines.cluster.place(3, Addrs::free());
    machines.start(3, &["--members", &machines.peer_addr(3)]);
    wait_for("a fourth voter", || {
        let status = machines.cluster.status(3).ok()?;
        (status["members"][3]["role"] == "Voter").then_some(())
    });

    machines.tool(0, &["member", "remove", "4"]);
    machines.wait_for_line(3, "it was removed, and no member that answers lists its address");
    machines.settled();
}

#[test]
fn a_node_that_comes_back_empty_while_all_addresses_rotate_replaces_its_former_self() {
    let mut machines = Machines::new();
    machines.start_all();
    let [first, second, _] = machines.settled();

    (0..3).for_each(|machine| machines.kill(machine));
    fs::remove_dir_all(machines.data(2)).unwrap();
    for machine in [1, 0] {
        fs::rename(machines.data(machine), machines.data(machine + 1)).unwrap();
    }
    (0..3).for_each(|machine| machines.start(machine, &["--remove-after", "1h"]));
    assert_eq!(machines.settled(), [4, first, second]);
}
