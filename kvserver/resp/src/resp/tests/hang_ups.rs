//! Which clients are disconnected when their Sentinel master loses its Raft leader, and which get an error.

use super::*;

const PYTHON: &str = "CLIENT SETINFO LIB-NAME redis-py";
const UNKNOWN: ExecuteError = ExecuteError::UnknownResult { id: None, term: 7 };

fn no_leader() -> ExecuteError {
    ExecuteError::NoLeader { reason: "cut off".to_owned() }
}

/// A client that has sent `greeting`, and whose node then loses its leader.
fn client(greeting: &str, was_master: bool) -> TestClient {
    let mut client = TestClient::new();
    if was_master {
        client.front.master.note_referral(std::time::Instant::now());
    }
    client.send_lines(greeting);
    client.store.state.lock().has_no_leader = true;
    client
}

/// Whether the client is disconnected without an error.
fn hangs_up(client: &mut TestClient, burst: &str, errors: &[ExecuteError]) -> bool {
    client.store.state.lock().failures.extend(errors.iter().cloned());
    let (replies, flow) = client.send(format!("{}\r\n", burst.replace("; ", "\r\n")).as_bytes());
    assert!(client.store.state.lock().failures.is_empty(), "{burst}: {replies}");
    assert!(replies.contains('-') || flow == Flow::Close, "{burst}: {replies}");
    !replies.contains('-')
}

#[virtual_time::test]
fn only_a_client_that_a_sentinel_may_have_referred_is_disconnected() {
    for (greeting, is_sent_away) in [
        (PYTHON, true),
        ("ROLE", true),
        ("INFO", true),
        ("PING", false),
        ("GET k\nINFO", false),
        ("CLIENT SETINFO LIB-NAME redis-rs", false),
    ] {
        let is_closed =
            |was_master| hangs_up(&mut client(greeting, was_master), "INCR n", &[no_leader()]);
        assert_eq!([is_closed(true), is_closed(false)], [is_sent_away, false], "{greeting}");
    }
}

#[virtual_time::test]
#[cfg(feature = "scripts")]
fn a_write_with_an_unknown_result_gets_its_error_unless_a_worker_can_safely_repeat_it() {
    for (burst, is_closed) in [
        ("INCR n", false),
        ("INCR rq:count", false),
        ("LPUSH celery job", false),
        ("MULTI; HSET rq:job:1 data x; RPUSH rq:queue:default 1; EXEC", false),
        ("HDEL unacked 1; INCR n", false),
        ("BLMOVE jobs mine LEFT LEFT 1", false),
        ("DECR rq:count", false),
        ("ZADD rq:scheduled:default 1 job", false),
        ("EVALSHA 0 1 rq:scheduler-lock:default", true),
        ("BRPOP jobs 1", true),
        ("MULTI; ZADD unacked_index 1 tag; HSET unacked tag job; EXEC", true),
        ("PUBLISH /0.celeryev/worker.heartbeat x", true),
        ("MULTI; HSET rq:job:1 status finished; HINCRBY rq:worker:1 count 1; EXEC", true),
    ] {
        assert_eq!(hangs_up(&mut client(PYTHON, true), burst, &[UNKNOWN]), is_closed, "{burst}");
    }
}

#[virtual_time::test]
fn the_hang_up_waits_for_the_end_of_a_pipeline_whose_beginning_may_be_executed() {
    let mut client = client(PYTHON, true);
    client.send_lines(&"INCR n\n".repeat(600));
    assert!(!hangs_up(&mut client, "INCR last", &[no_leader()]));
    assert!(!hangs_up(&mut client, "INCR n; PING; INCR m", &[UNKNOWN, no_leader()]));
    assert!(hangs_up(&mut client, "INCR n", &[no_leader()]));
}

#[virtual_time::test]
fn redis_py_that_reconnects_to_a_former_master_is_disconnected_again() {
    let returned = || {
        let mut client = TestClient::new();
        let long_ago = client.front.started.checked_sub(Duration::from_millis(2500)).unwrap();
        client.front.master.note_referral(long_ago);
        client.send_lines(PYTHON);
        client
    };
    assert!(hangs_up(&mut returned(), "WATCH rq:job:1", &[no_leader()]));

    let mut other = returned();
    other.fail_next(no_leader());
    let errors = "-CLUSTERDOWN no leader: cut off\r\n".repeat(2);
    assert_eq!(other.send(b"INCR n\r\nINCR m\r\n"), (errors, Flow::Close));
}

#[virtual_time::test]
fn a_client_that_names_no_library_is_disconnected_after_its_error_if_sentinels_are_in_use() {
    for (greeting, flow) in [("SENTINEL MASTERS", Flow::Close), ("PING", Flow::NeedsInput)] {
        let other = client(greeting, true);
        let mut client = TestClient { connection: other.front.connect().unwrap(), ..other };
        // Pretend that the node stays the master for three more seconds. It would then have heard
        // of any Sentinel query that sent this client here.
        client.front.master.note_referral(std::time::Instant::now() + Duration::from_secs(3));
        client.fail_next(no_leader());
        let error = "-CLUSTERDOWN no leader: cut off\r\n".to_owned();
        assert_eq!(client.send(b"INCR n\r\n"), (error, flow), "{greeting}");
    }
}

#[virtual_time::test]
fn a_master_partitioned_before_it_learns_of_the_first_sentinel_query_disconnects_its_client() {
    let mut client = client("PING", true);
    client.fail_next(no_leader());
    let error = "-CLUSTERDOWN no leader: cut off\r\n".to_owned();
    assert_eq!(client.send(b"INCR n\r\n"), (error, Flow::Close));
}

#[virtual_time::test]
fn a_client_stays_after_an_error_at_a_node_that_has_a_leader() {
    let mut client = client("SENTINEL MASTERS", true);
    client.store.state.lock().has_no_leader = false;
    client.connection = client.front.connect().unwrap();
    client.fail_next(no_leader());
    assert_eq!(client.send(b"INCR n\r\n").1, Flow::NeedsInput);
}

#[virtual_time::test]
fn a_worker_gets_no_unknown_result_error_even_if_its_node_has_found_a_leader_again() {
    let mut worker = client(PYTHON, true);
    worker.store.state.lock().has_no_leader = false;
    assert!(hangs_up(&mut worker, "HSET rq:job:1 status started", &[UNKNOWN]));
}

#[virtual_time::test]
fn a_long_write_whose_last_read_is_short_may_be_the_beginning_of_a_pipeline() {
    let mut client = client(PYTHON, true);
    client.send(format!("APPEND k {}", "x".repeat(8000)).as_bytes());
    assert_eq!(client.send(b"\r\n").0, ":8000\r\n");
    assert!(!hangs_up(&mut client, "INCR n", &[no_leader()]));
}
