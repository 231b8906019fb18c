//! The time from a push until a worker that waits at a follower has the job, beside that of a `SET`.

use std::thread;
use std::time::{Duration, Instant};

use redis::{Commands as _, Connection, Value};

use super::connect;
use super::turns::rounds;
use crate::document::median;
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

const NODES: usize = 3;

/// A round has this many pushes, and as many `SET`s.
const SAMPLES: usize = 200;
const TEST_SAMPLES: usize = 3;

/// The worker's node has this long to find the list empty. A `SET` follows the same pause, so that
/// both find the nodes idle.
const PAUSE: Duration = Duration::from_millis(5);

/// Returns the table. The producer and the worker are connected to the same follower.
pub(crate) fn to_a_waiting_worker(plan: &Plan) -> String {
    let nodes = Nodes::start(System::Oarlock, NODES, &plan.dir);
    let follower = nodes.addr((nodes.leader() + 1) % NODES);
    let producer = &mut connect(&follower);
    let worker = &mut connect(&follower);

    let samples = if plan.is_test { TEST_SAMPLES } else { SAMPLES };
    let round = |_| {
        let sample = |_| (set_millis(producer), delivery_millis(producer, worker));
        let (sets, deliveries) = (0..samples).map(sample).unzip();
        let [set, delivery] = [sets, deliveries].map(median);
        [set, delivery, delivery - set]
    };
    let rounds: Vec<[f64; 3]> = (0..rounds(plan)).map(round).collect();

    let [set, delivery, difference] =
        [0, 1, 2].map(|nth| median(rounds.iter().map(|figures| figures[nth]).collect()));
    format!(
        "| `SET`, p50 ms | from `LPUSH` to the reply of `BLPOP`, p50 ms | difference |\n\
         |---|---|---|\n| {set:.2} | {delivery:.2} | {difference:.2} |\n"
    )
}

fn set_millis(producer: &mut Connection) -> f64 {
    thread::sleep(PAUSE);
    let began = Instant::now();
    let () = producer.set("key", "job").expect("the write succeeds");
    began.elapsed().as_secs_f64() * 1e3
}

fn delivery_millis(producer: &mut Connection, worker: &mut Connection) -> f64 {
    send(worker, &["BLPOP", "jobs", "10"]);
    thread::sleep(PAUSE);

    let began = Instant::now();
    send(producer, &["LPUSH", "jobs", "job"]);
    let delivery = worker.recv_response().expect("the worker gets a reply");
    let took = began.elapsed();

    assert!(matches!(delivery, Value::Array(_)), "the worker got {delivery:?}");
    assert_eq!(producer.recv_response().expect("the producer gets a reply"), Value::Int(1));
    took.as_secs_f64() * 1e3
}

/// Sends a command, and does not wait for its reply.
fn send(connection: &mut Connection, words: &[&str]) {
    let packed = redis::Cmd::new().arg(words).get_packed_command();
    connection.send_packed_command(&packed).expect("the connection is open");
}
