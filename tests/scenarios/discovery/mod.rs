//! Nodes that are started with `--members`. They bootstrap a cluster, replace their own lost
//! member, move to new addresses, and refuse nodes that do not belong to the cluster.

mod settings;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use oarlock_processes::{Addrs, Cluster, PATIENCE, Serve, all_are_voters_with_leader};
use serde_json::Value;

use crate::support::processes::{Nodes, free_ports, program, run, run_err, run_ok, wait_for};

/// Three machines, numbered from 0, whose nodes have not been started.
fn three_machines() -> Cluster {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("secret"), "5e".repeat(32)).unwrap();
    let mut machines = Cluster::in_temp_dir(program(), dir).numbered_by_machine();
    (0..3).for_each(|machine| machines.place(machine, Addrs::free()));
    machines
}

fn peer_addr(machines: &Cluster, machine: usize) -> String {
    machines.addrs(machine).peer.to_string()
}

/// Starts the node of `machine` with a list of the first three machines.
fn start(machines: &mut Cluster, machine: usize, flags: &[&str]) {
    let members = [0, 1, 2].map(|other| peer_addr(machines, other)).join(",");
    let usual = ["--segment-bytes", "65536", "--members", &members];
    start_with_only(machines, machine, &[&usual, flags].concat());
}

/// Starts the node of `machine` with an empty log file.
fn start_with_only(machines: &mut Cluster, machine: usize, flags: &[&str]) {
    let serve = Serve::without_id(&machines.dir_of(machine), machines.addrs(machine));
    let mut command = serve.flags(flags).command(program().command());
    command.current_dir(machines.dir());
    machines.log(machine).clear().unwrap();
    machines.start(machine, command).unwrap();
}

fn start_all(machines: &mut Cluster) {
    (0..3).for_each(|machine| start(machines, machine, &[]));
}

/// Waits until the node of `machine` has exited by itself, and returns its exit code.
fn exit_code(machines: &mut Cluster, machine: usize) -> Option<i32> {
    machines.wait_for_exit(machine, PATIENCE).unwrap().expect("the node exits").code()
}

/// Waits until every node sees three voters that answer at the listed addresses. Returns the
/// nodes' ids.
fn settled(machines: &Cluster) -> [u64; 3] {
    let is_listed =
        |member: &Value| (0..3).any(|it| member["peer_addr"] == peer_addr(machines, it));
    [0, 1, 2].map(|machine| {
        wait_for("three voters", || {
            let status = machines.status(machine).ok()?;
            let members = status["members"].as_array()?;
            let are_listed = members.len() == 3 && members.iter().all(is_listed);
            (are_listed && all_are_voters_with_leader(&status)).then(|| status["asked"].as_u64())?
        })
    })
}

#[virtual_time::test]
fn a_node_whose_disk_was_missing_is_replaced_in_all_groups_and_its_files_are_kept() {
    let mut machines = three_machines();
    start_all(&mut machines);
    let [_, _, old] = settled(&machines);
    machines.ask(0, &["group", "add"]).unwrap();
    // With two groups, these keys are in different ones.
    for key in ["a", "b"] {
        machines.ask(0, &["put", key, "kept"]).unwrap();
    }

    let unmounted = machines.dir().join("unmounted");
    machines.kill(2);
    fs::rename(machines.dir_of(2), &unmounted).unwrap();
    start(&mut machines, 2, &[]);
    assert_eq!(settled(&machines)[2], 4);

    machines.kill(2);
    fs::remove_dir_all(machines.dir_of(2)).unwrap();
    fs::rename(&unmounted, machines.dir_of(2)).unwrap();
    start(&mut machines, 2, &[]);
    assert_eq!(settled(&machines)[2], 5);
    let entries = fs::read_dir(machines.dir_of(2)).unwrap().map(|entry| entry.unwrap().path());
    let prefix = format!("set-aside-node-{old}-");
    let aside: Vec<_> = entries.filter(|path| path.to_string_lossy().contains(&prefix)).collect();
    run_ok(&["log", "verify", aside[0].to_str().unwrap()]);

    // Use this command only to wait. It changes nothing, but returns once all groups have applied
    // the membership change. From then on, each group needs the new node for its majority.
    machines.ask(0, &["member", "remove", "4"]).unwrap();
    machines.kill(0);
    for key in ["a", "b"] {
        assert_eq!(machines.ask(2, &["get", key]).unwrap(), "kept\n");
    }
}

#[virtual_time::test]
fn two_wiped_nodes_wait_for_the_third_and_never_bootstrap_a_second_cluster() {
    let mut machines = three_machines();
    start_all(&mut machines);
    settled(&machines);
    (0..3).for_each(|machine| machines.kill(machine));
    for machine in [0, 1] {
        fs::remove_dir_all(machines.dir_of(machine)).unwrap();
        start(&mut machines, machine, &[]);
    }
    machines.log(0).wait_for(&format!("No answer from {}", peer_addr(&machines, 2)));

    start(&mut machines, 2, &[]);
    machines.log(0).wait_for("exists, but no leader");
    assert!(machines.log(0).text().contains("log new-cluster"));
    assert!(!machines.dir_of(0).join("IDENTITY").exists());
}

#[virtual_time::test]
fn strict_nodes_bootstrap_once_on_request_and_wait_after_all_disks_are_lost() {
    let mut machines = three_machines();
    let dirs = [0, 1, 2].map(|machine| machines.dir_of(machine).display().to_string());
    let start_empty = |machines: &mut Cluster, machine: usize| {
        drop(fs::remove_dir_all(&dirs[machine]));
        start(machines, machine, &["--no-bootstrap"]);
    };
    let start_all_empty_and_see_them_wait = |machines: &mut Cluster| {
        (0..3).for_each(|machine| start_empty(machines, machine));
        for (machine, dir) in dirs.iter().enumerate() {
            machines.log(machine).wait_for(&format!("bootstrap --dir {dir}"));
        }
    };

    start_all_empty_and_see_them_wait(&mut machines);
    let bootstrap = |machine: usize| run_ok(&["bootstrap", "--dir", &dirs[machine]]);
    assert!(bootstrap(0).contains("may now bootstrap"));
    machines.log(0).wait_for("each node with --no-bootstrap needs its own permission");
    assert!(bootstrap(0).contains("was already permitted"));
    for machine in [1, 2] {
        bootstrap(machine);
    }
    settled(&machines);
    machines.ask(0, &["put", "key", "kept"]).unwrap();
    assert!(!machines.dir_of(0).join("BOOTSTRAP").exists());

    // A node that gets the permission by mistake joins the existing cluster.
    machines.kill(2);
    fs::remove_dir_all(&dirs[2]).unwrap();
    assert!(bootstrap(2).contains("has another --dir and will not see this permission"));
    start(&mut machines, 2, &["--no-bootstrap"]);
    assert_eq!(settled(&machines)[2], 4);
    assert_eq!(machines.ask(2, &["get", "key"]).unwrap(), "kept\n");

    (0..3).for_each(|machine| machines.kill(machine));
    start_all_empty_and_see_them_wait(&mut machines);

    let other_files = run(&["bootstrap", "--dir", machines.dir().to_str().unwrap()]);
    assert!(String::from_utf8_lossy(&other_files.stderr).contains("which is not Oarlock's"));
}

#[virtual_time::test]
fn directories_made_with_ids_start_at_new_addresses_all_at_once() {
    let mut nodes = Nodes::start();
    let addr = nodes.client_addr(nodes.leader());
    run_ok(&["put", "key", "kept", "--addr", &addr]);

    let mut machines = three_machines();
    for id in 1..=3 {
        wait_for("the write", || {
            run(&["get", "key", "--addr", &nodes.client_addr(id)]).status.success().then_some(())
        });
    }
    for id in 1..=3 {
        nodes.kill(id);
        fs::rename(nodes.dir_of(id), machines.dir_of(3 - id)).unwrap();
    }
    start_all(&mut machines);
    assert_eq!(settled(&machines), [3, 2, 1]);
    assert_eq!(machines.ask(0, &["get", "key"]).unwrap(), "kept\n");
}

#[virtual_time::test]
fn a_directory_of_another_cluster_is_refused_and_left_as_it_is() {
    let [mut ours, mut theirs] = [three_machines(), three_machines()];
    for machines in [&mut ours, &mut theirs] {
        start_all(machines);
    }
    for machines in [&mut ours, &mut theirs] {
        settled(machines);
        machines.kill(2);
    }
    fs::remove_dir_all(ours.dir_of(2)).unwrap();
    fs::rename(theirs.dir_of(2), ours.dir_of(2)).unwrap();
    drop(theirs);

    start(&mut ours, 2, &[]);
    assert_eq!(exit_code(&mut ours, 2), Some(3));
    assert!(ours.log(2).text().contains("but most listed nodes"));
    assert!(ours.dir_of(2).join("IDENTITY").exists());
}

#[virtual_time::test]
fn a_node_without_the_secret_takes_no_part() {
    let mut machines = three_machines();
    let http = format!("127.0.0.1:{}", free_ports(1)[0]);
    start(&mut machines, 0, &["--secret-file", "secret"]);
    start(&mut machines, 1, &["--http-addr", &http]);
    let refused = format!("No answer from {}: refused by the remote", peer_addr(&machines, 0));
    machines.log(1).wait_for(&refused);
    assert!(machines.log(1).text().contains("expected a secret"));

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

#[virtual_time::test]
fn a_list_that_cannot_work_is_refused_before_anything_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    for (flags, hint) in [
        ("--members localhost", "--expect"),
        ("--members 127.0.0.1,127.0.0.2 --expect 3", "list all nodes"),
        ("--members 127.0.0.1,127.0.0.2", "--peer-addr"),
        ("--members 1=127.0.0.1:7101", "only HOST or HOST:PORT"),
        ("--members 127.0.0.1 --id 1", "cannot be used with"),
    ] {
        let mut args = vec!["serve", "--dir", data.to_str().unwrap()];
        args.extend(flags.split(' '));
        let error = run_err(&args);
        assert!(error.contains(hint), "{flags}: {error}");
    }
    assert!(!data.exists());
}

#[virtual_time::test]
fn a_client_port_in_the_member_list_is_reported() {
    let mut machines = three_machines();
    start_all(&mut machines);
    settled(&machines);
    let named = format!("{} is the client address of node", machines.client_addr(0));
    let wrong = format!("--members={}", machines.client_addr(0));
    machines.kill(1);
    start(&mut machines, 1, &[&wrong]);

    machines.place(3, Addrs::free());
    let own_addr = peer_addr(&machines, 3);
    start_with_only(&mut machines, 3, &[&wrong, "--members", &own_addr]);

    machines.log(1).wait_for(&named);
    machines.log(3).wait_for("it is an address for clients");
    machines.stop(3);
}

#[virtual_time::test]
fn copies_that_were_restored_on_each_machine_are_named_and_the_last_never_serves() {
    let mut machines = three_machines();
    start_all(&mut machines);
    settled(&machines);
    for machine in 0..3 {
        machines.kill(machine);
        let dir = machines.dir_of(machine).display().to_string();
        let first = format!("1{machine}={}", machines.addrs(machine));
        run_ok(&["log", "new-cluster", &dir, &first]);

        // A joining node would connect to every member that the membership history names.
        let old_member = peer_addr(&machines, (machine + 1) % 3).into_bytes();
        let salvage = oarlock::storage::inspect::Salvage::read(&machines.dir_of(machine)).unwrap();
        let names_it = |data: &[u8]| data.windows(old_member.len()).any(|it| it == old_member);
        let is_configuration = |tag| tag == oarlock_raft::EntryKind::Configuration.tag();
        assert!(!salvage.entries.iter().any(|it| is_configuration(it.tag) && names_it(&it.data)));
    }

    for machine in 0..2 {
        start(&mut machines, machine, &[]);
        machines.log(machine).wait_for("serves clients on");
    }
    let health = run(&["health", "--addr", &machines.client_addr(1).to_string()]).stdout;
    let health = String::from_utf8_lossy(&health);
    assert!(health.contains("another cluster") && health.contains("only 1 of the 3"), "{health}");

    start(&mut machines, 2, &[]);
    assert_eq!(exit_code(&mut machines, 2), Some(3));
    let log = machines.log(2).text();
    assert!(log.contains("was restored") && !log.contains("serves clients on"), "{log}");
}

#[virtual_time::test]
fn a_removed_node_that_only_lists_itself_stays_out() {
    let mut machines = three_machines();
    start_all(&mut machines);
    settled(&machines);
    machines.place(3, Addrs::free());
    let own_addr = peer_addr(&machines, 3);
    start(&mut machines, 3, &["--members", &own_addr]);
    wait_for("a fourth voter", || {
        let status = machines.status(3).ok()?;
        (status["members"][3]["role"] == "Voter").then_some(())
    });

    machines.ask(0, &["member", "remove", "4"]).unwrap();
    machines.log(3).wait_for("it was removed, and no reachable member lists its address");
    settled(&machines);
}

#[virtual_time::test]
fn a_node_that_returns_empty_while_all_addresses_rotate_replaces_its_old_member() {
    let mut machines = three_machines();
    start_all(&mut machines);
    let [first, second, _] = settled(&machines);

    (0..3).for_each(|machine| machines.kill(machine));
    fs::remove_dir_all(machines.dir_of(2)).unwrap();
    for machine in [1, 0] {
        fs::rename(machines.dir_of(machine), machines.dir_of(machine + 1)).unwrap();
    }
    (0..3).for_each(|machine| start(&mut machines, machine, &["--remove-after", "1h"]));
    assert_eq!(settled(&machines), [4, first, second]);
}
