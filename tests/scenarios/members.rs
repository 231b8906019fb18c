//! A new node replaces a broken one, by the commands of `docs/operate/deployment.md`. A node that
//! must not come back is refused.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use redis::Commands as _;

use crate::support::processes::{Nodes, free_ports, run, run_err, run_ok, wait_for};

/// Flips a bit in the middle of the entries of the log in `dir`.
fn damage(dir: &std::path::Path) {
    let mut files = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let marked = |bytes: &[u8]| {
        let found: Vec<usize> =
            (0..bytes.len() - 100).filter(|&at| bytes[at..at + 100] == [b'x'; 100]).collect();
        found.get(found.len() / 2).copied()
    };
    let found = files.find_map(|path| {
        let bytes = fs::read(&path).ok().filter(|bytes| bytes.len() > 100)?;
        let at = marked(&bytes)?;
        Some((path, bytes, at))
    });
    let (path, mut bytes, at) = found.expect("the writes are in some segment");
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn members(addr: &str) -> String {
    run_ok(&["member", "list", "--addr", addr])
}

fn args(nodes: &Nodes, id: usize) -> Vec<String> {
    nodes.serve_args(id)
}

fn strs(args: &[String]) -> Vec<&str> {
    args.iter().map(String::as_str).collect()
}

#[virtual_time::test]
fn a_broken_node_is_replaced_by_a_new_one_and_nothing_acknowledged_is_lost() {
    let mut nodes = Nodes::start();
    let value = "x".repeat(120);
    let mut connection = nodes.redis(1);
    for number in 0..50 {
        let () = connection.set(format!("before-{number}"), &value).unwrap();
    }
    nodes.wait_until_stored();
    nodes.kill(2);
    damage(&nodes.dir_of(2));
    let refused = run_err(&strs(&args(&nodes, 2)));
    assert!(refused.contains("damaged") && refused.contains("offset"), "{refused}");
    let code = run(&strs(&args(&nodes, 2))).status.code();
    assert_eq!(code, Some(3), "it need not be started again");

    // A client keeps writing throughout.
    let over = AtomicBool::new(false);
    let (four, written) = std::thread::scope(|scope| {
        let mut connection = nodes.redis(1);
        let (over, value) = (&over, &value);
        let writer = scope.spawn(move || {
            let mut written = 0;
            while !over.load(Ordering::SeqCst) {
                let set: redis::RedisResult<()> =
                    connection.set(format!("during-{written}"), value);
                written += u32::from(set.is_ok());
            }
            written
        });
        let four = nodes.start_joining();
        let (new, addr) = (nodes.member(four), nodes.client_addr(3));
        let said = run_ok(&["member", "replace", "2", &new, "--addr", &addr]);
        assert!(said.contains("{1,3,4}"), "{said}");
        over.store(true, Ordering::SeqCst);
        (four, writer.join().unwrap())
    });
    assert!(written > 0, "nothing was written meanwhile");
    let list = members(&nodes.client_addr(four));
    assert_eq!(list.lines().count(), 4, "{list}");
    assert_eq!(list.matches("voter").count(), 3, "{list}");
    assert!(list.contains(&nodes.client_addr(four)), "{list}");
    // Repeating the command succeeds: the change is done already.
    let again = ["member", "replace", "2", &nodes.member(four), "--addr", &nodes.client_addr(1)];
    assert!(run_ok(&again).contains("{1,3,4}"));

    // The new node counts: without node 1, it and node 3 are a majority.
    nodes.kill(1);
    let mut connection = nodes.redis(four);
    wait_for("writes go on", || connection.set::<_, _, ()>("after", "1").ok());
    for (what, count) in [("before", 50), ("during", written)] {
        for number in 0..count {
            let found: String = connection.get(format!("{what}-{number}")).unwrap();
            assert_eq!(found, value, "{what}-{number}");
        }
    }
    // The new node restarts with the same command line, although the node that it joined through is
    // down.
    nodes.kill(four);
    nodes.start_node(four);
    let mut connection = nodes.redis(four);
    wait_for("writes go on", || connection.set::<_, _, ()>("after", "2").ok());
    // Node 1 also restarts with its bootstrap command line, which still names node 2.
    nodes.start_node(1);
    let mut connection = nodes.redis(1);
    let after: String = wait_for("reads go on", || connection.get("after").ok());
    assert_eq!(after, "2");
}

#[virtual_time::test]
fn a_leader_that_is_asked_to_remove_itself_is_gone_and_the_command_says_that_it_is_done() {
    let nodes = Nodes::start();
    let mut connection = nodes.redis(1);
    wait_for("a leader", || connection.set::<_, _, ()>("k", "v").ok());
    let leader = nodes.leader();
    let (id, addr) = (leader.to_string(), nodes.client_addr(leader));
    let said = run_ok(&["member", "remove", &id, "--addr", &addr, "--timeout", "20"]);
    assert!(said.contains("done"), "{said}");
}

#[virtual_time::test]
fn a_node_that_has_moved_is_found_by_all_also_after_they_were_started_again() {
    let mut nodes = Nodes::start();
    let mut connection = nodes.redis(1);
    wait_for("a leader", || connection.set::<_, _, ()>("k", "1").ok());
    wait_for("node 3 has its directory", || nodes.status(3));
    nodes.kill(3);
    nodes.relocate(3);
    nodes.start_node(3);
    let stranger = nodes.member(3).replace("3=", "9=");
    let error = run_err(&["member", "move", &stranger, "--addr", &nodes.client_addr(1)]);
    assert!(error.contains("node 9 is not a member"), "{error}");
    for _again in 0..2 {
        let there = nodes.member(3);
        run_ok(&["member", "move", &there, "--addr", &nodes.client_addr(1)]);
    }
    let list = members(&nodes.client_addr(2));
    assert!(list.contains(&nodes.peer_addr(3)) && list.contains(&nodes.client_addr(3)), "{list}");
    // Node 1's command line has the old address of node 3, and a majority needs both nodes.
    nodes.kill(2);
    nodes.kill(1);
    nodes.start_node(1);
    let mut connection = nodes.redis(3);
    wait_for("writes go on", || connection.set::<_, _, ()>("k", "2").ok());
}

/// Follows the procedure in `docs/operate/deployment.md`.
#[virtual_time::test]
fn a_survivor_of_a_lost_cluster_starts_a_new_cluster_with_all_its_data() {
    let mut nodes = Nodes::start();
    let mut connection = nodes.redis(2);
    for number in 0..50 {
        wait_for("writes", || connection.set::<_, _, ()>(number, number).ok());
    }
    nodes.wait_until_stored();
    let follower = nodes.leader() % 3 + 1;
    (1..=3).for_each(|id| nodes.kill(id));
    let four = nodes.new_place();
    let dir = nodes.dir_of(four).display().to_string();
    fs::rename(nodes.dir_of(follower), &dir).unwrap();

    let first = nodes.member(four);
    let error = run_err(&["log", "new-cluster", &dir, &first.replace("4=", "3=")]);
    assert!(error.contains("node 3 was a member") && error.contains("4 is free"), "{error}");
    let said = run_ok(&["log", "new-cluster", &dir, &first]);
    assert!(said.contains(&format!("serve --id 4 --dir {dir} --client-addr")), "{said}");
    nodes.start_node(four);
    let mut connection = nodes.redis(four);
    wait_for("it serves alone", || connection.set::<_, _, ()>("after", "1").ok());
    for number in 0..50 {
        assert_eq!(connection.get::<_, u32>(number).unwrap(), number);
    }
    // A new node can join the new cluster. An old node, which still has its directory, cannot.
    nodes.join_by(four);
    let (five, addr) = (nodes.start_joining(), nodes.client_addr(four));
    let said = run_ok(&["member", "add", &nodes.member(five), "--addr", &addr]);
    assert!(said.contains("{4,5}"), "{said}");
    let old = ["member", "add", &nodes.member(3), "--addr", &addr];
    assert!(run_err(&old).contains("never used again"));
    let mut connection = nodes.redis(five);
    let after: String = wait_for("reads at the new one", || connection.get("after").ok());
    assert_eq!(after, "1");
}

/// `docs/operate/deployment.md` recommends starting nodes this way, so that an unmounted disk does
/// not produce a new node with an old id.
#[virtual_time::test]
fn initial_nodes_can_restart_with_join_but_not_without_their_directories() {
    let mut nodes = Nodes::start();
    let mut connection = nodes.redis(1);
    wait_for("a leader", || connection.set::<_, _, ()>("k", "v").ok());
    (1..=3).for_each(|id| nodes.kill(id));
    nodes.all_join();
    (1..=3).for_each(|id| nodes.start_node(id));
    let mut connection = nodes.redis(1);
    let found: String = wait_for("reads go on", || connection.get("k").ok());
    assert_eq!(found, "v");
    nodes.kill(2);
    fs::remove_dir_all(nodes.dir_of(2)).unwrap();
    nodes.start_node(2);
    assert!(nodes.last_words(2).contains("must not come back"));
}

#[virtual_time::test]
fn wiped_and_removed_members_and_unsafe_membership_changes_are_refused() {
    let mut nodes = Nodes::start();
    let addr = nodes.client_addr(1);
    let mut connection = nodes.redis(1);
    wait_for("a leader", || connection.set::<_, _, ()>("k", "v").ok());

    // A member whose directory is lost.
    let empty = nodes.path().join("empty");
    let ports = free_ports(2).iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>();
    let serve = |id: &str| {
        let dir = empty.display().to_string();
        let given = ["--client-addr", &ports[0], "--peer-addr", &ports[1], "--join", &addr];
        run_err(&[&["serve", "--id", id, "--dir", &dir][..], &given].concat())
    };
    let error = serve("3");
    assert!(error.contains("must not come back") && error.contains("replace 3 4="), "{error}");
    assert!(!empty.exists(), "nothing was made");

    // Nor can a node join through one that is itself waiting to join, and knows no members.
    let waiting = nodes.start_joining();
    let by_waiting = nodes.client_addr(waiting);
    let error = wait_for("it answers", || {
        let dir = empty.display().to_string();
        let given = ["--client-addr", &ports[0], "--peer-addr", &ports[1], "--join", &by_waiting];
        let error = run_err(&[&["serve", "--id", "3", "--dir", &dir][..], &given].concat());
        (!error.contains("no answer from")).then_some(error)
    });
    assert!(
        error.contains("is not a voting member of a cluster yet") && !empty.exists(),
        "{error}"
    );
    nodes.kill(waiting);

    // A removed member exits when it learns of its removal. It exits again if it is restarted, with
    // or without its directory.
    let unknown = run_err(&["member", "remove", "9", "--addr", &addr]);
    assert!(unknown.contains("node 9 is not a member; the members are 1, 2, 3"), "{unknown}");
    run_ok(&["member", "remove", "3", "--addr", &addr]);
    assert!(nodes.last_words(3).contains("removed from its cluster"));
    nodes.start_node(3);
    assert!(nodes.last_words(3).contains("removed from its cluster"));
    fs::remove_dir_all(nodes.dir_of(3)).unwrap();
    fs::remove_file(nodes.log_of(3)).unwrap();
    nodes.start_node(3);
    assert!(nodes.last_words(3).contains("removed from its cluster"));
    let error = serve("3");
    assert!(error.contains("never used again"), "{error}");
    let error = run_err(&["member", "add", "3=127.0.0.1:1", "--addr", &addr]);
    assert!(error.contains("never used again"), "{error}");

    // An existing voter cannot be added at another address.
    let error = run_err(&["member", "add", "2=127.0.0.1:1", "--addr", &addr]);
    assert!(error.contains("is a member already, at 127.0.0.1:"), "{error}");

    // A new member that does not answer is refused, and so is a change that would leave no
    // majority.
    let wrong = ["member", "add", "4=127.0.0.1:1", "--addr", &addr, "--timeout", "2"];
    let error = run_err(&wrong);
    assert!(error.contains("peer 4 has not answered") && error.contains("nothing was"), "{error}");
    assert_eq!(members(&addr).lines().count(), 3);
    let leader = nodes.leader();
    nodes.kill(3 - leader);
    let addr = nodes.client_addr(leader);
    wait_for("it is refused, or no node leads any more", || {
        let (leader, other) = (leader.to_string(), (3 - leader).to_string());
        let add = ["member", "remove", &leader, "--addr", &addr, "--timeout", "1"];
        let output = run(&add);
        assert!(!output.status.success(), "{other} alone is not there");
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        (error.contains("only 0 answer") || error.contains("no leader")).then_some(())
    });
}
