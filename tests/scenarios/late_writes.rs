//! A write that its client has abandoned is not executed after that client's later writes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpStream};
use std::thread;
use std::time::Duration;

use oarlock_kernel::Disk;
use oarlock_processes::Signal;
use redis::Commands as _;

use crate::links::Links;
use crate::support::processes::{Nodes, host_of, is_simulated, wait_for};

/// The length of an injected outage. It is longer than any process pause or network silence that a
/// node tolerates.
const OUTAGE: Duration = Duration::from_secs(4);

fn write_until_answered(nodes: &Nodes, id: usize, key: &str, value: &str) {
    wait_for("a write", || nodes.redis(id).set::<_, _, ()>(key, value).ok());
}

fn value_of(nodes: &Nodes, id: usize, key: &str) -> String {
    wait_for("a read", || nodes.redis(id).get(key).ok())
}

#[virtual_time::test]
fn a_node_that_wakes_from_a_pause_executes_only_the_writes_of_clients_that_still_wait() {
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let paused = leader % 3 + 1;
    write_until_answered(&nodes, paused, "order", "new");
    let [mut leaving, mut staying] = [paused; 2].map(|id| nodes.redis(id));

    nodes.signal(paused, Signal::STOP);
    write_until_answered(&nodes, leader, "order", "paid");
    leaving.send_packed_command(b"SET order paid\r\n").unwrap();
    drop(leaving);
    staying.send_packed_command(b"INCR visits\r\n").unwrap();
    write_until_answered(&nodes, leader, "order", "shipped");
    thread::sleep(OUTAGE);
    nodes.signal(paused, Signal::CONT);

    assert_eq!(staying.recv_response().unwrap(), redis::Value::Int(1));
    nodes.log(paused).wait_for("disconnected while its commands were waiting");
    assert_eq!(value_of(&nodes, paused, "order"), "shipped");
}

#[virtual_time::test]
fn a_node_that_starts_slowly_executes_only_the_writes_of_clients_that_still_wait() {
    // Only a simulated disk can be slowed down on request.
    if !is_simulated() {
        return;
    }
    let mut nodes = Nodes::start();
    let leader = nodes.leader();
    let starting = leader % 3 + 1;
    let address = nodes.client_addr(starting);
    let send = |command: &str| {
        let mut stream = wait_for("the port is bound", || TcpStream::connect(&address).ok());
        stream.write_all(command.as_bytes()).unwrap();
        stream
    };
    let reply = |stream: TcpStream| BufReader::new(stream).lines().next().unwrap().unwrap();

    // The node binds its port, and then syncs the recovered log before it accepts connections.
    nodes.kill(starting);
    host_of(starting).change_disk(|disk| disk.sync_time = OUTAGE..OUTAGE * 2);
    nodes.start_node(starting);
    drop(send("SET order paid\r\n"));
    let staying = send("INCR visits\r\n");
    write_until_answered(&nodes, leader, "order", "shipped");
    thread::sleep(OUTAGE);
    host_of(starting).change_disk(|disk| *disk = Disk::default());

    assert_eq!(reply(staying), ":1");
    assert_eq!(value_of(&nodes, starting, "order"), "shipped");
    nodes.log(starting).wait_for("disconnected while its commands were waiting");

    // The node now accepts connections at once, so a script may close its side, as `nc` does.
    let script = send("SET order delivered\r\n");
    script.shutdown(Shutdown::Write).unwrap();
    assert_eq!(reply(script), "+OK");
}

#[virtual_time::test]
fn a_long_pipeline_behind_a_blocked_pop_is_executed_only_if_its_client_still_waits() {
    const COMMANDS: usize = 60_000;
    let nodes = Nodes::start();
    let leader = nodes.leader();
    let pipeline =
        |key| "BLPOP jobs 0\r\n".to_owned() + &format!("INCR {key}\r\n").repeat(COMMANDS);
    let [mut leaving, staying] =
        [(); 2].map(|()| TcpStream::connect(nodes.client_addr(leader)).unwrap());

    // Most of the pipeline stays in the client's socket buffer. The client's FIN is queued behind
    // those bytes, so the node does not see at once that the client has closed the connection.
    leaving.set_write_timeout(Some(Duration::from_secs(1))).unwrap();
    _ = leaving.write_all(pipeline("left").as_bytes());
    drop(leaving);
    thread::scope(|scope| {
        scope.spawn(|| (&staying).write_all(pipeline("stayed").as_bytes()).unwrap());
        thread::sleep(OUTAGE);
        nodes.redis(leader).rpush::<_, _, ()>("jobs", &["first", "second"]).unwrap();

        let last_reply = format!(":{COMMANDS}");
        assert!(BufReader::new(&staying).lines().any(|line| line.unwrap() == last_reply));
    });
    assert_eq!(nodes.redis(leader).get("left"), Ok(None::<u64>));
    assert_eq!(nodes.redis(leader).llen("jobs"), Ok(1));
}

#[virtual_time::test]
fn a_write_that_a_link_has_held_back_is_not_executed() {
    let (nodes, links) = Links::start();
    let leader = nodes.leader();
    let follower = leader % 3 + 1;
    write_until_answered(&nodes, follower, "order", "new");

    links.hold(follower, leader);
    let error = nodes.redis(follower).set::<_, _, ()>("order", "paid").unwrap_err();
    assert_eq!(error.code(), Some("UNKNOWNRESULT"));
    write_until_answered(&nodes, leader, "order", "shipped");
    thread::sleep(OUTAGE / 2);
    links.heal(follower, leader);

    // This write follows the one that was held back.
    write_until_answered(&nodes, follower, "later", "1");
    assert_eq!(value_of(&nodes, follower, "order"), "shipped");
}
