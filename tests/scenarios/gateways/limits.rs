//! A gateway serves long commands and replies as far as its memory allows, and they delay no short command.

use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use oarlock_processes::{Link, Proxy, Route, Signal, free_addr};
use redis::{Commands as _, RedisResult, Value};

use crate::support::commands::{execute, query, run_at};
use crate::support::gateway::{Gateway, nodes_behind_proxies};
use crate::support::processes::Nodes;

#[virtual_time::test]
fn a_long_command_about_subscribers_is_answered() {
    const CHANNELS: usize = 400;
    let nodes = Nodes::start();
    let gateway = Gateway::to(&nodes, "");
    let channels: Vec<_> = (0..CHANNELS).map(|number| format!("{number:0500}")).collect();

    let line = format!("PUBSUB NUMSUB {}", channels.join(" "));
    let counts: Vec<(String, u64)> = query(&mut gateway.redis(), &line).unwrap();
    assert_eq!(counts.len(), CHANNELS);
}

#[virtual_time::test]
fn a_reply_may_take_a_quarter_of_the_memory_and_the_error_names_that_limit() {
    const VALUE_BYTES: usize = 1 << 20;
    let nodes = Nodes::start();
    let gateway = Gateway::to(&nodes, "--memory 128M");
    let mut client = gateway.redis();
    execute(&mut client, &format!("SETRANGE large {} x", VALUE_BYTES - 1));

    let values: Vec<String> = client.mget(vec!["large"; 28]).unwrap();
    assert_eq!(values.len(), 28);

    let error = client.mget::<_, Vec<String>>(vec!["large"; 36]).unwrap_err().to_string();
    assert!(error.contains("33554432 bytes (a quarter of this gateway's memory)"), "{error}");
}

#[virtual_time::test]
fn a_split_reply_that_is_too_long_is_an_error_and_the_client_stays_connected() {
    const VALUE_BYTES: usize = 1_000_000;
    let nodes = Nodes::start();
    run_at(&nodes, 1, "group add");
    let gateway = Gateway::to(&nodes, "--memory 64M");
    let mut client = gateway.redis();
    let keys: Vec<_> = (0..30).map(|nth| format!("key{nth}")).collect();
    for key in &keys {
        execute(&mut client, &format!("SETRANGE {key} {} x", VALUE_BYTES - 1));
    }

    for count in [30, 20, 16, 9] {
        let error = client.mget::<_, Vec<String>>(&keys[..count]).unwrap_err().to_string();
        assert!(error.contains("8388608 bytes (half of this gateway's"), "{count}: {error}");
    }
    let values: Vec<String> = client.mget(&keys[..8]).unwrap();
    assert_eq!(values.len(), 8);
}

#[virtual_time::test]
fn a_command_that_arrives_before_the_first_report_is_held_to_the_limits_of_the_cluster() {
    let nodes = Nodes::start();
    let mut admin = nodes.redis(nodes.leader());
    execute(&mut admin, "CONFIG SET client-query-buffer-limit 8mb");
    let addr = free_addr();
    let gateway = Gateway::start(&[addr.to_string()], "--wait 30s");
    let [mut accepted, mut refused] = [6 << 20, 9 << 20].map(|bytes: usize| {
        let mut client = gateway.redis();
        let command = redis::cmd("SET").arg("large").arg(vec![b'x'; bytes]).get_packed_command();
        client.send_packed_command(&command).unwrap();
        client
    });
    sleep(Duration::from_secs(1));

    // Only now does the gateway's address lead to a node.
    let _proxy = Proxy::start(addr, nodes.client_addr(1).parse().unwrap(), |_| {
        Ok(Route::with_request_filter(|_, _| true))
    })
    .unwrap();
    assert_eq!(accepted.recv_response(), Ok(Value::Okay));
    let error = refused.recv_response().and_then(Value::extract_error).unwrap_err().to_string();
    assert!(error.contains("the command exceeds 8388608 bytes"), "{error}");
}

#[virtual_time::test]
fn an_element_that_arrives_before_the_first_report_is_held_to_the_argument_limit() {
    let nodes = Nodes::start();
    execute(&mut nodes.redis(nodes.leader()), "CONFIG SET proto-max-bulk-len 4mb");
    let addr = free_addr();
    let gateway = Gateway::start(&[addr.to_string()], "--wait 30s");
    let mut client = gateway.redis();
    let command = redis::cmd("RPUSH").arg("list").arg(vec![b'x'; 5 << 20]).get_packed_command();
    client.send_packed_command(&command).unwrap();
    sleep(Duration::from_secs(1));

    // Only now does the gateway's address lead to a node.
    let _proxy = Proxy::start(addr, nodes.client_addr(1).parse().unwrap(), |_| {
        Ok(Route::with_request_filter(|_, _| true))
    })
    .unwrap();
    let error = client.recv_response().and_then(Value::extract_error).unwrap_err().to_string();
    assert!(error.contains("proto-max-bulk-len"), "{error}");
}

/// Starts a cluster, and a gateway that accepts replies of up to 16 MiB.
fn cluster_with_small_gateway(has_groups: bool) -> (Nodes, Gateway) {
    let nodes = Nodes::start();
    if has_groups {
        run_at(&nodes, 1, "group add");
    }
    let gateway = Gateway::to(&nodes, "--memory 64M");
    (nodes, gateway)
}

#[track_caller]
fn assert_reports_oversized_reply(result: RedisResult<Value>) {
    let error = result.and_then(Value::extract_error).map(drop).unwrap_err().to_string();
    for part in ["UNKNOWNRESULT", "was executed", "exceeds the 16777216 bytes", "--memory"] {
        assert!(error.contains(part), "{error}");
    }
}

#[virtual_time::test]
fn a_write_with_an_oversized_reply_gets_an_error_and_other_writes_keep_their_results() {
    for has_groups in [false, true] {
        let (nodes, gateway) = cluster_with_small_gateway(has_groups);
        let mut client = gateway.redis();
        execute(&mut client, &format!("SETRANGE {{a}}large {} x", 17 << 20));

        client.send_packed_command(b"INCR {a}n\r\nGETDEL {a}large\r\nINCR {a}n\r\n").unwrap();
        assert_eq!(client.recv_response(), Ok(Value::Int(1)), "groups: {has_groups}");
        assert_reports_oversized_reply(client.recv_response());
        assert_eq!(client.recv_response(), Ok(Value::Int(2)), "groups: {has_groups}");
        assert_eq!(client.exists("{a}large"), Ok(false), "groups: {has_groups}");

        sleep(Duration::from_secs(1));
        let logs: String = (1..=3).map(|id| nodes.log(id).text()).collect();
        assert!(logs.contains("exceeds the 16777216 bytes that its gateway accepts"), "{logs}");
    }
}

#[virtual_time::test]
fn a_blocking_pop_with_an_oversized_reply_gets_an_error_and_its_jobs_are_redelivered() {
    const JOB_BYTES: usize = 6 << 20;
    for has_groups in [false, true] {
        let (nodes, gateway) = cluster_with_small_gateway(has_groups);
        let (mut producer, mut worker) = (nodes.redis(1), gateway.redis());
        for _ in 0..3 {
            producer.rpush::<_, _, ()>("jobs", "x".repeat(JOB_BYTES)).unwrap();
        }
        execute(&mut producer, "RPUSH jobs small");

        assert_reports_oversized_reply(query(&mut worker, "BLMPOP 0 1 jobs LEFT COUNT 3"));

        // Acknowledging the next job must not acknowledge the jobs that the worker has not received.
        let (_, job): (String, String) = query(&mut worker, "BLPOP jobs 0").unwrap();
        assert_eq!(job, "small", "groups: {has_groups}");
        execute(&mut worker, "PING");

        sleep(Duration::from_secs(15));
        for _ in 0..3 {
            let (_, job): (String, String) = query(&mut producer, "BLPOP jobs 5").unwrap();
            assert_eq!(job.len(), JOB_BYTES, "groups: {has_groups}");
        }
    }
}

#[virtual_time::test]
fn a_message_above_the_reply_limit_disconnects_subscribers_only_if_one_needs_it() {
    let (nodes, gateway) = cluster_with_small_gateway(false);
    let mut publisher = nodes.redis(1);
    let oversized = vec![b'x'; 17 << 20];
    let subscribe = || {
        let mut subscriber = gateway.redis();
        execute(&mut subscriber, "SUBSCRIBE news");
        subscriber
    };
    let receive = |subscriber: &mut redis::Connection| {
        let message = subscriber.recv_response().map(redis::Msg::from_owned_value);
        message.map(|it| it.unwrap().get_payload_bytes().len())
    };
    let mut subscriber = subscribe();

    // The gateway fetches the first and the third message without a filter, and must not stumble over the second.
    gateway.process.signal(Signal::STOP);
    publisher.publish::<_, _, ()>("news", vec![b'x'; 512 << 10]).unwrap();
    publisher.publish::<_, _, ()>("other", &oversized).unwrap();
    publisher.publish::<_, _, ()>("news", vec![b'x'; 256 << 10]).unwrap();
    gateway.process.signal(Signal::CONT);
    assert_eq!(receive(&mut subscriber), Ok(512 << 10));
    assert_eq!(receive(&mut subscriber), Ok(256 << 10));

    // The gateway's long poll expires during the pause. Its next one skips the first message, and finds a long reply
    // behind it.
    gateway.process.signal(Signal::STOP);
    sleep(Duration::from_secs(1));
    publisher.publish::<_, _, ()>("other", &oversized).unwrap();
    publisher.publish::<_, _, ()>("news", vec![b'x'; 256 << 10]).unwrap();
    sleep(Duration::from_millis(200));
    gateway.process.signal(Signal::CONT);
    assert_eq!(receive(&mut subscriber), Ok(256 << 10));

    publisher.publish::<_, _, ()>("news", &oversized).unwrap();
    let error = receive(&mut subscriber).unwrap_err();
    assert!(error.is_io_error() && !error.is_timeout(), "{error}");

    let mut subscriber = subscribe();
    execute(&mut publisher, "PUBLISH news afterwards");
    assert_eq!(receive(&mut subscriber), Ok("afterwards".len()));
    sleep(Duration::from_secs(1));
    let logs: String = (1..=3).map(|id| nodes.log(id).text()).collect();
    assert!(logs.contains("exceeds the 16777216 bytes that a gateway accepts"), "{logs}");
}

/// A link that delays each read by 100 ms needs more than 4 s for a message of this size.
const MESSAGE_BYTES: usize = 3 << 20;

/// Starts a cluster, and a gateway that sends everything over the link `requests` and receives over `replies`.
fn cluster_with_links(requests: &Arc<Link>, replies: &Arc<Link>) -> (Nodes, Vec<Proxy>, Gateway) {
    let requests = Arc::clone(requests);
    let replies = Arc::clone(replies);
    let route = move |_: &_| Route::over_links(Arc::clone(&requests), Arc::clone(&replies));
    let (nodes, proxies) = nodes_behind_proxies(route);
    let gateway = Gateway::behind(&proxies, "");
    (nodes, proxies, gateway)
}

/// The call is held up for longer than its timeout. The gateway does not give up on the node, because it keeps receiving
/// a long reply from it. In the end the node drops the call as stale, or hangs.
#[virtual_time::test]
fn a_cluster_wide_command_that_is_lost_during_a_long_transfer_is_retried() {
    for does_hang in [false, true] {
        let requests = Arc::<Link>::default();
        let replies = Arc::<Link>::default();
        let (nodes, _proxies, gateway) = cluster_with_links(&requests, &replies);
        let leader = nodes.leader();
        execute(&mut nodes.redis(1), "SETRANGE long 1000000 x");
        let mut reading = gateway.redis();
        let mut asking = gateway.redis();
        // The leader becomes the coordinator once it has served the gateway for a while.
        sleep(Duration::from_secs(3));

        replies.slow(Duration::from_millis(400));
        reading.send_packed_command(b"GETEX long EX 900\r\n").unwrap();
        sleep(Duration::from_secs(1));
        requests.cut();
        asking.send_packed_command(b"PUBSUB NUMPAT\r\n").unwrap();
        sleep(Duration::from_millis(3500));
        if does_hang {
            nodes.signal(leader, Signal::STOP);
        }
        requests.heal();
        replies.heal();

        assert_eq!(asking.recv_response(), Ok(Value::Int(0)), "hang: {does_hang}");
    }
}

#[virtual_time::test]
fn a_long_message_arrives_while_clients_keep_blocking_on_new_keys() {
    let replies = Arc::<Link>::default();
    let (nodes, _proxies, gateway) = cluster_with_links(&Arc::default(), &replies);
    let mut subscriber = gateway.redis();
    let mut workers = [(); 16].map(|()| gateway.redis());
    execute(&mut subscriber, "SUBSCRIBE news");

    replies.slow(Duration::from_millis(100));
    nodes.redis(1).publish::<_, _, ()>("news", vec![b'x'; MESSAGE_BYTES]).unwrap();
    // Each key extends the gateway's filter, so the filter changes during every transfer of the message.
    for (number, worker) in workers.iter_mut().enumerate() {
        sleep(Duration::from_secs(1));
        worker.send_packed_command(format!("BLPOP jobs{number} 0\r\n").as_bytes()).unwrap();
    }

    // This is too short for another transfer, so the gateway must already have the message.
    subscriber.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    let message = redis::Msg::from_owned_value(subscriber.recv_response().unwrap()).unwrap();
    assert_eq!(message.get_payload_bytes().len(), MESSAGE_BYTES);
}

#[virtual_time::test]
fn a_long_message_is_transferred_once_and_no_event_is_lost_when_the_filter_grows() {
    let replies = Arc::<Link>::default();
    let (nodes, _proxies, gateway) = cluster_with_links(&Arc::default(), &replies);
    let mut publisher = nodes.redis(1);
    let [mut subscriber, mut worker] = [(); 2].map(|()| gateway.redis());
    execute(&mut subscriber, "SUBSCRIBE news");
    subscriber.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let mut receive = || {
        let message = redis::Msg::from_owned_value(subscriber.recv_response().unwrap()).unwrap();
        message.get_payload::<String>().unwrap()
    };
    let long = "x".repeat(MESSAGE_BYTES);
    replies.slow(Duration::from_millis(100));

    let began = Instant::now();
    publisher.publish::<_, _, ()>("news", &long).unwrap();
    assert_eq!(receive().len(), MESSAGE_BYTES);
    let one_transfer = began.elapsed();

    // The worker's key extends the gateway's filter during the second transfer.
    let began = Instant::now();
    publisher.publish::<_, _, ()>("news", &long).unwrap();
    sleep(Duration::from_secs(1));
    worker.send_packed_command(b"BLPOP jobs 0\r\n").unwrap();
    sleep(Duration::from_secs(1));
    for line in ["PUBLISH other unwanted", "PUBLISH news during", "RPUSH jobs job"] {
        execute(&mut publisher, line);
    }
    assert_eq!(receive().len(), MESSAGE_BYTES);
    let elapsed = began.elapsed();
    assert!(elapsed < one_transfer * 3 / 2, "{elapsed:?}, compared with {one_transfer:?}");

    execute(&mut publisher, "PUBLISH news afterwards");
    assert_eq!([receive(), receive()], ["during", "afterwards"]);
    let popped = ["jobs", "job"].map(|word| Value::BulkString(word.into()));
    assert_eq!(worker.recv_response(), Ok(Value::Array(popped.into())));
}

#[virtual_time::test]
fn a_short_command_does_not_wait_behind_a_long_message() {
    let replies = Arc::<Link>::default();
    let (nodes, _proxies, gateway) = cluster_with_links(&Arc::default(), &replies);
    let [mut subscriber, mut client] = [(); 2].map(|()| gateway.redis());
    execute(&mut subscriber, "SUBSCRIBE news");

    replies.slow(Duration::from_millis(100));
    nodes.redis(1).publish::<_, _, ()>("news", vec![b'x'; MESSAGE_BYTES]).unwrap();
    sleep(Duration::from_secs(1));
    let began = Instant::now();
    execute(&mut client, "GET a");
    assert!(began.elapsed() < Duration::from_secs(2), "{:?}", began.elapsed());

    let message = redis::Msg::from_owned_value(subscriber.recv_response().unwrap()).unwrap();
    assert_eq!(message.get_payload_bytes().len(), MESSAGE_BYTES);
}
