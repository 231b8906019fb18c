//! Long values, transactions and commands on three nodes, and the clients that wait meanwhile.

use std::thread;
use std::time::{Duration, Instant};

use redis::{Commands as _, Connection, Value};

use crate::support::machine;
use crate::support::processes::{Nodes, Start, info_number, run, run_err, run_ok, wait_for};

fn nodes_of_2_gib() -> Nodes {
    let start = Start { args: vec!["--memory=2GiB".to_owned()], ..Start::default() };
    let nodes = Nodes::start_in(tempfile::tempdir().unwrap(), start);
    for id in 1..=3 {
        wait_for("the members' memory", || {
            let pair =
                redis::cmd("CONFIG").arg(&["GET", "member-memory"]).query(&mut nodes.redis(id));
            pair.ok().filter(|(_, bytes): &(String, u64)| *bytes == 2 << 30)
        });
    }
    nodes
}

#[test]
fn a_value_spanning_many_entries_survives_forwarding_a_move_a_restart_and_an_import() {
    let _machine = machine::reserve();
    let mut nodes = nodes_of_2_gib();
    let value: Vec<u8> = (0..251).cycle().take(18 << 20).collect();
    let mut redis = nodes.redis(nodes.leader() % 3 + 1);
    let () = redis.set("a", &value).unwrap();

    // The reply is longer than the frames of clerks.
    let copies: Vec<Vec<u8>> = redis.mget(&["a"; 4]).unwrap();
    assert!(copies == [&value[..]; 4]);

    let addr = nodes.client_addr(1);
    let file = nodes.path().join("all.rdb").display().to_string();
    let state = nodes.path().join("import").display().to_string();
    run_ok(&["export", "--addr", &addr, &file]);
    let () = redis.del("a").unwrap();
    run_ok(&["import", "--addr", &addr, "--state-dir", &state, &file]);

    run_ok(&["group", "add", "--addr", &addr]);
    let () = redis::pipe().atomic().rpush("{a} list", &value).ignore().query(&mut redis).unwrap();
    (1..=3).for_each(|id| nodes.kill(id));
    (1..=3).for_each(|id| nodes.start_node(id));
    let both: (Vec<u8>, Vec<u8>) = wait_for("the values", || {
        redis::pipe().get("a").lindex("{a} list", 0).query(&mut nodes.redis(1)).ok()
    });
    assert!(both.0 == value && both.1 == value);
}

#[test]
fn a_member_that_is_too_small_for_a_chosen_limit_is_refused() {
    let mut nodes = nodes_of_2_gib();
    let mut redis = nodes.redis(1);
    redis::cmd("CONFIG").arg(&["SET", "proto-max-bulk-len", "32mb"]).exec(&mut redis).unwrap();

    let small = nodes.new_place();
    nodes.start_node_through(small, &["env", "OARLOCK_MEMORY=512MiB"].map(str::to_owned));
    let add = ["member", "add", &nodes.member(small), "--addr", &nodes.client_addr(1)];
    let error = run_err(&add);
    assert!(
        error.contains("node 4 is too small") && error.contains("proto-max-bulk-len"),
        "{error}"
    );

    nodes.kill(small);
    nodes.start_node_through(small, &["env", "OARLOCK_MEMORY=2GiB"].map(str::to_owned));
    run_ok(&add);

    nodes.kill(small);
    nodes.start_node_through(small, &["env", "OARLOCK_MEMORY=512MiB"].map(str::to_owned));
    wait_for("a finding that names the node", || {
        let health = run(&["health", "--addr", &nodes.client_addr(1)]);
        String::from_utf8_lossy(&health.stdout).contains("Node 4 lowers a limit").then_some(())
    });
    wait_for("the limits of the small member", || {
        let pair = redis::cmd("CONFIG").arg(&["GET", "proto-max-bulk-len"]).query(&mut redis);
        pair.ok().filter(|(_, bytes): &(String, u64)| *bytes == 4 << 20)
    });
}

/// Runs a script whose time grows with `rounds`, and returns that time.
///
/// The script's budget of steps grows with the list that it reads. A fast machine needs more rounds to take long, so the
/// list is first extended until it pays for them.
fn work(redis: &mut Connection, rounds: usize) -> Duration {
    const ROUNDS_PER_ELEMENT: usize = 8;
    const SCRIPT: &str = "redis.call('lrange', 'backlog', 0, -1)
                          for n = 1, ARGV[1] do redis.call('exists', 'key') end";
    while redis.llen::<_, usize>("backlog").unwrap() * ROUNDS_PER_ELEMENT < rounds {
        let () = redis.rpush("backlog", vec!["x"; 1_000_000]).unwrap();
    }

    let began = Instant::now();
    redis::cmd("EVAL").arg(SCRIPT).arg(0).arg(rounds).exec(redis).unwrap();
    began.elapsed()
}

#[test]
fn others_wait_for_a_long_command_and_their_locks_hold() {
    const LOCK_SECONDS: u64 = 5;

    let _machine = machine::reserve();
    let nodes = nodes_of_2_gib();
    let mut redis = nodes.redis(nodes.leader() % 3 + 1);
    redis.set_read_timeout(None).unwrap();

    let mut holders = [1, 2, 3].map(|id| (id, nodes.redis(id)));
    for (id, holder) in &mut holders {
        holder.set_read_timeout(None).unwrap();
        let () = holder.set(*id, "token").unwrap();
    }

    let began = Instant::now();
    thread::scope(|scope| {
        // Repeat the script with twice the work each time, until one execution takes longer than
        // the locks' time to live.
        let worker = scope.spawn(move || {
            let mut rounds = 250_000;
            loop {
                let () = redis.set_ex("abandoned", 1, 3).unwrap();
                let took = work(&mut redis, rounds);
                println!("a script of {took:.2?} has ended at {:.2?}", began.elapsed());
                if took >= Duration::from_secs(LOCK_SECONDS + 1) {
                    break;
                }
                rounds *= 2;
            }
            let is_left = redis.exists("abandoned");
            let () = redis.set("done", 1).unwrap();
            assert_eq!(is_left, Ok(false));
        });
        for (id, mut holder) in holders {
            scope.spawn(move || {
                let mut renewal = redis::pipe();
                renewal.expire(id, LOCK_SECONDS.cast_signed()).exists("done");
                let mut sent_at = Duration::ZERO;
                wait_for("the long command", || {
                    // Send another write first. On a connection that an application shares, the
                    // lock's renewal may be queued behind such a write.
                    let () = holder.set("other", 1).unwrap();
                    let previous = std::mem::replace(&mut sent_at, began.elapsed());
                    let (is_held, is_done): (bool, bool) = renewal.query(&mut holder).unwrap();
                    assert!(is_held, "node {id}: renewed at {previous:.2?}, lost at {sent_at:.2?}");
                    is_done.then_some(())
                });
            });
        }

        wait_for("a finding that names the command", || {
            assert!(!worker.is_finished(), "health has not named the command");
            let health = run(&["health", "--addr", &nodes.client_addr(1)]);
            String::from_utf8_lossy(&health.stdout).contains("one EVAL").then_some(())
        });
    });
    wait_for("the end of an abandoned lock", || {
        (nodes.redis(1).exists(1) == Ok(false)).then_some(())
    });
}

#[test]
fn a_blocked_client_at_any_node_is_served_before_the_producers_next_command() {
    let nodes = Nodes::start();
    let mut producer = nodes.redis(nodes.leader());
    let command = |line: &str| redis::Cmd::new().arg(line.split(' ').collect::<Vec<_>>()).clone();
    for (wait, pipeline) in [
        ("BLPOP list 10", "RPUSH list first;DEL list"),
        ("BZPOPMIN set 10", "MULTI;ZADD set 1 first;EXEC;ZREM set first"),
        ("BZPOPMIN set 10", "GEOADD set 1 1 first;DEL set"),
        ("XREAD BLOCK 10000 STREAMS s $", "XADD s MAXLEN 1 * a first;XADD s MAXLEN 1 * a second"),
    ] {
        for id in 1..=3 {
            let mut waiter = nodes.redis(id);
            waiter.send_packed_command(&command(wait).get_packed_command()).unwrap();
            wait_for("the wait", || {
                info_number(&mut nodes.redis(id), "blocked_clients").filter(|it| *it == 1)
            });

            let mut commands = redis::pipe();
            for line in pipeline.split(';') {
                commands.add_command(command(line));
            }
            commands.exec(&mut producer).unwrap();
            let reply: Value = waiter.recv_response().unwrap();
            assert!(format!("{reply:?}").contains("first"), "{wait} at node {id}: {reply:?}");
        }
    }
}
