//! Compares command rates in two setups: one Oarlock node with one Redis or Valkey server, and
//! three Oarlock nodes with a primary that has two replicas. All servers sync every write.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write as _};
use std::net::TcpStream;
use std::time::Instant;

use super::redis_benchmark::{Load, NOT_INSTALLED, is_installed};
use super::{connect, turns};
use crate::chart;
use crate::document::{grouped, median};
use crate::harness::nodes::Nodes;
use crate::harness::system::System;
use crate::plan::Plan;

/// A script with the commands that a job queue runs for one job. It allocates an id, stores the
/// job, enqueues it, announces it, and dequeues it.
const JOB_SCRIPT: &str = "local id = redis.call('incr', KEYS[1])
redis.call('hset', KEYS[1] .. id % 5000, 'data', ARGV[1], 'opts', cjson.encode({attempts = 3, id = id}))
redis.call('lpush', KEYS[1] .. 'wait', id)
redis.call('xadd', KEYS[1] .. 'events', 'MAXLEN', '~', 1000, '*', 'event', 'added', 'id', id)
return redis.call('rpop', KEYS[1] .. 'wait')";

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/beside-redis.svg");

/// How the commands of one row are sent.
enum Sender {
    Benchmark(Load),
    /// One client repeatedly sends these commands as a pipeline. This load does not use
    /// `redis-benchmark`, which cannot mix commands.
    Pipeline(Vec<String>),
}

/// Returns the table. All clients are connected to the leader.
pub(crate) fn beside_redis(plan: &Plan) -> String {
    if !is_installed() {
        return NOT_INSTALLED.to_owned();
    }
    let shapes =
        [(System::Redis, 1), (System::Oarlock, 1), (System::Redis, 3), (System::Oarlock, 3)];
    let systems = shapes.map(|(system, size)| Nodes::start(system, size, &plan.dir));
    let addrs = systems.each_ref().map(Nodes::leader_addr);
    let [hash, ..] = addrs.each_ref().map(|addr| load_script(addr));

    let [ours, theirs] =
        [System::Oarlock, System::Redis].map(|it| it.version().unwrap_or_default());
    let other = theirs.split(' ').next().unwrap_or_default();
    let mut table = format!(
        "Versions: {ours}, {theirs}.\n\n| commands per second | one {other} | one node | {other} with two replicas | \
         three nodes | one ÷ one | three ÷ three | three ÷ one {other} |\n|---|---|---|---|---|---|---|---|\n"
    );
    let mut three_node_results = Vec::new();
    for (name, sender) in rows(&hash) {
        let round = |_| addrs.each_ref().map(|addr| sender.rate_at(addr, plan));
        let rounds: Vec<[f64; 4]> = (0..turns::rounds(plan)).map(round).collect();
        let rates =
            [0, 1, 2, 3].map(|nth| grouped(median(rounds.iter().map(|it| it[nth]).collect())));
        let ratio = |(ours, theirs): (usize, usize)| {
            median(rounds.iter().map(|it| it[ours] / it[theirs]).collect())
        };
        three_node_results.push((name, ratio((3, 2))));
        let ratios = [(1, 0), (3, 2), (3, 0)].map(|pair| format!("{:.2}", ratio(pair)));
        _ = writeln!(table, "| {name} | {} | {} |", rates.join(" | "), ratios.join(" | "));
    }

    if plan.writes {
        let title = format!(
            "The rate of three nodes ÷ that of {other} with two replicas, for which it does not wait"
        );
        std::fs::write(CHART, chart::draw_ratios(&title, &three_node_results))
            .expect("the chart can be written");
    }
    table
}

/// The loads that consist of a single command. They must run in this order, because `GET` reads the
/// keys that `SET` has written.
pub(super) fn single_commands(script_hash: &str) -> Vec<(&'static str, Load)> {
    let element = "e".repeat(64);
    let value = "v".repeat(256);
    let set = &format!("SET key:__rand_int__ {value}");
    let get = "GET key:__rand_int__";
    let by = |command: &str, clients, depth, count| Load {
        command: command.to_owned(),
        numbers: 100_000,
        clients,
        depth,
        count,
    };
    let single = |command: &str| by(command, 64, 1, 40_000);
    vec![
        ("`SET` in pipelines", by(set, 16, 64, 200_000)),
        ("`GET` in pipelines", by(get, 16, 64, 600_000)),
        ("`SET`", single(set)),
        ("`GET`", single(get)),
        ("`LPUSH`", single(&format!("LPUSH list {element}"))),
        ("`HSET`", single(&format!("HSET hash field:__rand_int__ {element}"))),
        ("`ZADD`", single("ZADD sorted __rand_int__ member:__rand_int__")),
        ("`XADD`", single(&format!("XADD stream * field {element}"))),
        ("a job's script", by(&format!("EVALSHA {script_hash} 1 queue {value}"), 64, 1, 15_000)),
        ("one client: `SET`", by(set, 1, 1, 2000)),
        ("one client: `GET`", by(get, 1, 1, 5000)),
    ]
}

fn rows(script_hash: &str) -> Vec<(&'static str, Sender)> {
    let value = "v".repeat(256);
    let transaction = |n| {
        ["MULTI".to_owned(), format!("INCR n{n}"), format!("EXPIRE n{n} 60"), "EXEC".to_owned()]
    };
    let pair = |n| [format!("SET m{n} {value}"), format!("GET m{n}")];
    let pipelines = [
        ("one client: 50 transactions at once", (0..50).flat_map(transaction).collect()),
        ("one client: 100 `SET` and `GET` at once", (0..100).flat_map(pair).collect()),
    ];

    let singles =
        single_commands(script_hash).into_iter().map(|(name, it)| (name, Sender::Benchmark(it)));
    singles.chain(pipelines.map(|(name, it)| (name, Sender::Pipeline(it)))).collect()
}

impl Sender {
    /// Runs this load at `addr` for the length of one measurement, and returns the commands per
    /// second. Panics on an error reply.
    fn rate_at(&self, addr: &str, plan: &Plan) -> f64 {
        let commands = match self {
            Self::Benchmark(load) => return load.rate_at(addr, plan),
            Self::Pipeline(commands) => commands,
        };
        let encode = |line: &str| {
            redis::Cmd::new().arg(line.split(' ').collect::<Vec<_>>()).get_packed_command()
        };
        let request: Vec<u8> =
            commands.iter().map(String::as_str).chain(["PING"]).flat_map(encode).collect();
        let stream = TcpStream::connect(addr).expect("the server listens");
        let mut lines =
            BufReader::new(&stream).lines().map(|line| line.expect("the server replies"));

        let began = Instant::now();
        let mut sent = 0;
        while began.elapsed().as_secs_f64() < plan.seconds {
            (&stream).write_all(&request).expect("the server reads");
            let end = lines.find(|line| line == "+PONG" || line.starts_with('-'));
            assert_eq!(end.as_deref(), Some("+PONG"), "a pipeline failed at {addr}");
            sent += commands.len() as u32;
        }
        f64::from(sent) / began.elapsed().as_secs_f64()
    }
}

/// Loads the script at `addr`, and returns its hash.
pub(super) fn load_script(addr: &str) -> String {
    let hash = redis::cmd("SCRIPT").arg("LOAD").arg(JOB_SCRIPT).query(&mut connect(addr));
    hash.expect("the script compiles")
}
