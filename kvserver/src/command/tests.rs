//! Tests of Redis commands, including blocking ones, from clerks and local clients. They use complete nodes on the
//! simulated network.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, unbounded};
use oarlock_keyspace::reply::Reply;
use oarlock_keyspace::{Answer, Batch, Protocol};
use oarlock_rpc::{Completion, End, Method, codec};

use super::{Error, Value};
use crate::server::tests::{Cluster, steady};
use crate::service::waits::messages::{HOLD, KV_WAIT, WaitCall, WaitStep};
use crate::{Clerk, KV_REQUEST, KvCall, KvOptions};
use oarlock_front_end::command::parse::value_of;

const LONG: Duration = Duration::from_secs(30);

/// An end that passes each call to a function.
struct InterceptingEnd<F>(F);

impl<F: Fn(Method, Vec<u8>, Completion) + Send + Sync + 'static> End for InterceptingEnd<F> {
    fn start(&self, method: Method, args: Vec<u8>, done: Completion) {
        self.0(method, args, done);
    }
}

fn intercepting_end(
    f: impl Fn(Method, Vec<u8>, Completion) + Send + Sync + 'static,
) -> Arc<dyn End> {
    Arc::new(InterceptingEnd(f))
}

fn has_batch(method: Method, args: &[u8]) -> bool {
    method == KV_REQUEST
        && Batch::split(&codec::decode::<KvCall>(args).unwrap().request.ops).1.is_some()
}

/// A clerk whose calls are observed.
struct Worker {
    clerk: Clerk,
    /// Gets a message whenever the clerk has told a node that it found nothing.
    sleeps: Receiver<()>,
    requests: Arc<AtomicUsize>,
    is_cut_off: Arc<AtomicBool>,
}

impl Worker {
    fn new(cluster: &Cluster, name: &str, servers: &[usize]) -> Self {
        let (on_sleep, sleeps) = unbounded();
        let requests = Arc::<AtomicUsize>::default();
        let is_cut_off = Arc::<AtomicBool>::default();
        let ends = servers.iter().map(|server| {
            let end = cluster.end(&format!("{name}>{server}"), *server);
            let (on_sleep, requests, is_cut_off) =
                (on_sleep.clone(), Arc::clone(&requests), Arc::clone(&is_cut_off));
            intercepting_end(move |method, args, done| {
                if is_cut_off.load(Ordering::SeqCst) {
                    return;
                }
                requests.fetch_add(usize::from(method != KV_WAIT), Ordering::SeqCst);
                let is_report = method == KV_WAIT
                    && matches!(
                        codec::decode(&args),
                        Ok(WaitCall { step: WaitStep::Report { .. }, .. })
                    );
                end.start(method, args, done);
                if is_report {
                    _ = on_sleep.send(());
                }
            })
        });
        Self {
            clerk: Clerk::new(ends.collect()).with_command_timeout(LONG),
            sleeps,
            requests,
            is_cut_off,
        }
    }

    /// Pops from `jobs` on another thread. Returns once the clerk sleeps.
    fn sleep_in_pop(self) -> thread::JoinHandle<Result<Option<Vec<u8>>, Error>> {
        let Self { mut clerk, sleeps, .. } = self;
        let popping = thread::spawn(move || clerk.pop("jobs", LONG));
        sleeps.recv_timeout(LONG).unwrap();
        popping
    }
}

#[virtual_time::test]
fn a_blocked_claim_of_a_clerk_returns_when_an_entry_becomes_idle() {
    let cluster = Cluster::new(1, KvOptions::default());
    let mut clerk = cluster.clerk("a");
    let mut run = |line: &str| clerk.command(line.split(' ')).unwrap();
    run("XADD log 1 f v");
    run("XGROUP CREATE log g 0");
    run("XREADGROUP GROUP g stalled STREAMS log >");

    let began = Instant::now();
    run("XREADGROUP GROUP g rescuer BLOCK 20000 CLAIM 2000 STREAMS log >");
    let waited = began.elapsed();
    assert!((1500..3000).contains(&waited.as_millis()), "{waited:?}");
    assert_eq!(run("XGROUP DELCONSUMER log g rescuer"), Value::Integer(1));
}

#[virtual_time::test]
fn clerks_and_local_clients_read_replies_of_every_shape() {
    let cluster = Cluster::new(1, KvOptions::default());
    let mut clerk = cluster.clerk("a");
    let client = cluster.servers[0].client();
    let mut write = |line: &str| clerk.command(line.split(' ')).unwrap();
    assert_eq!(write("SET n 7"), Value::Bytes(b"OK".into()));
    assert_eq!(write("HSET h a 1 b 2"), Value::Integer(2));
    assert_eq!(write("ZADD z INCR 1.5 m"), Value::Double(1.5));
    assert_eq!(write("SET n 8 NX").to(), Ok(false));
    write("SADD s x y");
    write("XADD log 1-1 f v");

    let last_index = cluster.servers[0].replicated().status().last_index;
    let mut read = |line: &str| {
        let value = clerk.command(line.split(' ')).unwrap();
        assert_eq!(client.command(line.split(' ')).as_ref(), Ok(&value), "{line}");
        value
    };
    assert_eq!(read("MGET n none").to(), Ok(vec![Some(7), None]));
    assert_eq!(
        read("HGETALL h").to(),
        Ok(BTreeMap::from([(b"a".to_vec(), 1), (b"b".to_vec(), 2)]))
    );
    assert_eq!(read("SMEMBERS s").to(), Ok(BTreeSet::from(["x".to_owned(), "y".to_owned()])));
    assert_eq!(read("ZRANGE z 0 -1 WITHSCORES").to(), Ok(vec![("m".to_owned(), 1.5)]));
    assert_eq!(read("SCAN 0 MATCH h COUNT 100").to(), Ok((0, vec!["h".to_owned()])));
    let streams: BTreeMap<String, Vec<(String, Value)>> =
        read("XREAD BLOCK 0 STREAMS log 0").to().unwrap();
    assert_eq!(streams["log"][0].0, "1-1");
    assert_eq!(
        cluster.servers[0].replicated().status().last_index,
        last_index,
        "reads are no entries"
    );
}

#[virtual_time::test]
fn every_type_of_reply_is_parsed_and_a_cut_reply_is_an_error() {
    let items = vec![
        Reply::Boolean(true),
        Reply::Double("-inf".into()),
        Reply::BigNumber("12".into()),
        Reply::text("a\r\nb".into()),
        Reply::NullArray,
        Reply::Error("MINE too bad".into()),
    ];
    let expected = vec![
        Value::Boolean(true),
        Value::Double(f64::NEG_INFINITY),
        Value::Bytes(b"12".into()),
        Value::Bytes(b"a\r\nb".into()),
        Value::Null,
        Value::Error(Error::Reply { code: "MINE".into(), message: "too bad".into() }),
    ];
    let encoded = Reply::Array(items).encode(Protocol::Resp3);
    let parse = |bytes: &[u8]| value_of(&Answer::Reply(bytes.into()));
    assert_eq!(parse(&encoded), Ok(Value::Array(expected)));
    assert!((0..encoded.len()).all(|len| parse(&encoded[..len]).is_err()));
    assert!(parse(b"*9999999999999\r\n").is_err());
}

#[virtual_time::test]
fn the_error_of_a_lossy_conversion_names_the_value_and_the_target_type() {
    let message = Value::Integer(-1).to::<u64>().unwrap_err().to_string();
    assert_eq!(message, "expected u64, but the reply has the integer -1");
    assert!(Value::Double(1.5).to::<i64>().is_err());
    assert!(Value::Null.to::<String>().is_err());
    assert!(Value::Bytes(vec![0xff]).to::<String>().is_err());
    assert!(Value::Array(vec![Value::Null; 3]).to::<(Value, Value)>().is_err());
}

#[virtual_time::test]
fn wrong_commands_get_errors_that_say_what_is_wrong() {
    let cluster = Cluster::new(1, KvOptions::default());
    let mut clerk = cluster.clerk("a");
    clerk.put("text", "a");
    assert_eq!(clerk.pop("text", LONG).unwrap_err().code(), Some("WRONGTYPE"));

    for (line, beginning) in [
        ("", "ERR a command needs a name"),
        ("NOPE 1", "ERR unknown command 'NOPE'"),
        ("GET", "ERR wrong number of arguments for 'get'"),
        ("BLPOP jobs soon", "ERR timeout is not a float"),
        ("INCR text", "ERR value is not an integer"),
        ("MULTI", "MULTI is not available: it is about a connection"),
        ("client id", "CLIENT ID is not available"),
    ] {
        let message = clerk.command(line.split_whitespace()).unwrap_err().to_string();
        assert!(message.starts_with(beginning), "{line}: {message}");
    }
}

#[virtual_time::test]
fn a_pop_that_times_out_costs_three_reads_and_no_log_entry() {
    let cluster = Cluster::new(1, steady());
    let client = cluster.servers[0].client();
    client.command(["RPUSH", "other", "a"]).unwrap();
    let last_index = cluster.servers[0].replicated().status().last_index;
    let mut worker = Worker::new(&cluster, "w", &[0]);

    let timeout = Duration::from_millis(200);
    let began = Instant::now();
    assert_eq!(worker.clerk.pop("jobs", timeout), Ok(None));
    assert!(began.elapsed() >= timeout);
    let reads = worker.requests.load(Ordering::SeqCst);
    assert!(reads <= 3, "{reads} are more than two at the beginning and one at the end");

    assert_eq!(client.pop("jobs", Duration::ZERO), Ok(None));
    assert_eq!(client.command(["BZPOPMIN", "z", "0.02"]), Ok(Value::Null));
    assert_eq!(cluster.servers[0].replicated().status().last_index, last_index);
}

#[virtual_time::test]
fn a_clerk_that_its_node_never_wakes_takes_the_job_at_its_time_out() {
    let cluster = Cluster::new(1, steady());
    let client = cluster.servers[0].client();
    client.command(["RPUSH", "other", "a"]).unwrap();

    // The job is pushed while the clerk is blocked. The node then withholds its reply to the clerk for longer than the
    // pop's timeout.
    let end = cluster.end("w", 0);
    let (hold, held_calls) = unbounded();
    let silent = intercepting_end(move |method, args, done| match codec::decode(&args) {
        Ok(WaitCall { step: WaitStep::Report { .. }, .. }) if method == KV_WAIT => {
            client.command(["RPUSH", "jobs", "a"]).unwrap();
            hold.send(done).unwrap();
        }
        _ => end.start(method, args, done),
    });

    let mut clerk = Clerk::new(vec![silent]).with_command_timeout(LONG);
    // Try several times. If the test machine stalls for a whole time-out, the clerk never blocks, and so the job is
    // never pushed.
    let popped = (0..10).map(|_| clerk.pop("jobs", HOLD)).find(|_| !held_calls.is_empty());
    assert_eq!(popped, Some(Ok(Some(b"a".into()))));
}

#[virtual_time::test]
fn a_push_wakes_only_the_clerk_that_has_waited_longest() {
    let cluster = Cluster::new(1, steady());
    let client = cluster.servers[0].client();
    let first = Worker::new(&cluster, "first", &[0]).sleep_in_pop();
    let second = Worker::new(&cluster, "second", &[0]);
    let requests = Arc::clone(&second.requests);
    let second = second.sleep_in_pop();

    let requests_before = requests.load(Ordering::SeqCst);
    client.command(["RPUSH", "jobs", "a"]).unwrap();
    assert_eq!(first.join().unwrap(), Ok(Some(b"a".into())));
    assert_eq!(requests.load(Ordering::SeqCst), requests_before);

    client.command(["RPUSH", "jobs", "b"]).unwrap();
    assert_eq!(second.join().unwrap(), Ok(Some(b"b".into())));
    assert_eq!(client.key_counts().pending_leases, 0);
}

#[virtual_time::test]
fn the_next_clerk_is_woken_if_the_first_waiting_clerk_is_gone() {
    let cluster = Cluster::new(1, steady());
    let mut gone = Worker::new(&cluster, "gone", &[0]);
    gone.clerk = gone.clerk.with_command_timeout(Duration::from_secs(1));
    let is_cut_off = Arc::clone(&gone.is_cut_off);
    let gone = gone.sleep_in_pop();
    let next = Worker::new(&cluster, "next", &[0]).sleep_in_pop();

    is_cut_off.store(true, Ordering::SeqCst);
    cluster.servers[0].client().command(["RPUSH", "jobs", "a"]).unwrap();
    assert_eq!(next.join().unwrap(), Ok(Some(b"a".into())));
    assert!(gone.join().unwrap().is_err());
}

#[virtual_time::test]
fn blocked_pops_keep_waiting_when_the_leader_is_killed_or_cut_off() {
    for is_killed in [true, false] {
        let cluster = Cluster::new(3, KvOptions { request_timeout: LONG, ..KvOptions::default() });
        let leader = cluster.leader();
        let servers = [leader, (leader + 1) % 3, (leader + 2) % 3];
        let worker = Worker::new(&cluster, "w", &servers);
        let sleeps = worker.sleeps.clone();
        let remote = worker.sleep_in_pop();
        let client = cluster.servers[servers[1]].client();
        let local =
            thread::spawn(move || client.command(["BLMOVE", "in", "out", "LEFT", "LEFT", "0"]));

        if is_killed {
            cluster.servers[leader].kill();
        } else {
            cluster.connect(leader, false);
        }
        sleeps.recv_timeout(LONG).expect("the clerk looks again, and finds nothing");

        let producer = cluster.servers[servers[2]].client();
        producer.command(["RPUSH", "jobs", "a"]).unwrap();
        producer.command(["RPUSH", "in", "b"]).unwrap();
        assert_eq!(remote.join().unwrap(), Ok(Some(b"a".into())));
        assert_eq!(local.join().unwrap(), Ok(Value::Bytes(b"b".into())));
    }
}

#[virtual_time::test]
fn a_pop_whose_reply_is_lost_takes_one_element_and_loses_none() {
    let cluster = Cluster::new(1, steady());
    let client = cluster.servers[0].client();
    client.command(["RPUSH", "jobs", "a", "b", "c"]).unwrap();

    // Creates a clerk whose first `count` pop attempts are executed by the leader, but lose their replies.
    let losing = |name: &str, count: usize| {
        let end = cluster.end(name, 0);
        let takes = AtomicUsize::new(0);
        Clerk::new(vec![intercepting_end(move |method, args, done| {
            if has_batch(method, &args) && takes.fetch_add(1, Ordering::SeqCst) < count {
                return end.start(method, args, Completion::new(|_| drop(done)));
            }
            end.start(method, args, done);
        })])
    };
    assert_eq!(losing("twice", 2).pop("jobs", LONG), Ok(Some(b"a".into())));
    assert_eq!(client.key_counts().pending_leases, 0);

    let mut unlucky = losing("always", usize::MAX).with_command_timeout(Duration::from_secs(1));
    assert_eq!(unlucky.pop("jobs", LONG), Err(Error::UnknownResult));
    assert_eq!(client.command(["LLEN", "jobs"]), Ok(Value::Integer(1)));
    assert_eq!(client.key_counts().pending_leases, 1, "the store keeps the element");
}
