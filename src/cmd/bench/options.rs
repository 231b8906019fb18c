//! The flags of `oarlock bench`, and the plan that they make.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::protocol_kind::ProtocolKind;
use crate::cmd::shared::member::check_address;

/// The most requests a client may have under way.
const PIPELINE_MAX: u64 = 1024;
/// How long a node has to answer at one of several addresses.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);

/// Measure a running cluster from its clients' side, and check every answer.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// A node; once for each. Clients are spread over them.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = check_address,
          default_values = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"])]
    pub(super) addr: Vec<String>,
    /// How many clients, each a connection.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=20_000))]
    pub(super) clients: u64,
    /// How many requests each client has under way.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=PIPELINE_MAX))]
    pub(super) pipeline: u64,
    /// How long to measure, in seconds.
    #[arg(long, default_value_t = 10.0, value_name = "S")]
    pub(super) seconds: f64,
    /// How long to go on before measuring, in seconds.
    #[arg(long, default_value_t = 1.0, value_name = "S")]
    pub(super) warmup: f64,
    /// The length of a value.
    #[arg(long, default_value_t = 256, value_name = "BYTES",
          value_parser = clap::value_parser!(u64).range(40..=1 << 20))]
    pub(super) value_bytes: u64,
    /// Out of a hundred requests, so many read. All keys are written first.
    #[arg(long, default_value_t = 0, value_name = "PERCENT",
          value_parser = clap::value_parser!(u64).range(0..=100))]
    pub(super) reads: u64,
    /// How many keys.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub(super) keys: u64,
    /// Some keys are asked for more than others: the n-th as often as 1/n^S of the first.
    #[arg(long, value_name = "S")]
    pub(super) zipf: Option<f64>,
    /// Open loop: so many requests a second in all, whether or not earlier ones are answered. Those that are due within
    /// half a millisecond are sent together, and count from when each was due.
    #[arg(long, value_name = "PER_SECOND")]
    pub(super) rate: Option<f64>,
    /// Ask nothing of the store: only PING, to see what the connections themselves cost.
    #[arg(long)]
    pub(super) ping: bool,
    /// The protocol of the nodes under test.
    #[arg(long, alias = "speak", value_enum, default_value_t = ProtocolKind::Redis)]
    pub(super) protocol: ProtocolKind,
    /// Where the keys and the kinds of requests come from.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// Write the histogram of latencies into this file.
    #[arg(long, value_name = "FILE")]
    pub(super) csv: Option<PathBuf>,
    /// Draw the latencies by percentile into this file.
    #[arg(long, value_name = "FILE")]
    pub(super) svg: Option<PathBuf>,
    /// Write each time without an answer of a millisecond and more into this file, with its beginning.
    #[arg(long, value_name = "FILE")]
    pub(super) pauses: Option<PathBuf>,
    /// Print the result as one line of JSON.
    #[arg(long)]
    pub(super) json: bool,
    /// Leave the keys in the store. They are named bench:00000000 and so on; by default they are removed in the end.
    #[arg(long)]
    pub(super) keep: bool,
}

/// What a run is to do, with names resolved and numbers checked.
pub(super) struct Plan {
    pub(super) addrs: Vec<SocketAddr>,
    pub(super) clients: usize,
    pub(super) pipeline: usize,
    pub(super) warmup: Duration,
    pub(super) measured: Duration,
    /// The time between two requests of the open loop.
    pub(super) interval: Option<Duration>,
    pub(super) protocol: ProtocolKind,
    /// Whether the keys stay in the store.
    pub(super) keeps: bool,
}

/// The plan of a run.
pub(super) fn plan(args: &Args) -> anyhow::Result<Plan> {
    let addrs = args.addr.iter().map(|addr| {
        let found = addr.to_socket_addrs().with_context(|| format!("no such address: {addr}"))?;
        let found: Vec<SocketAddr> = found.collect();
        // A name may stand for several, of which the node listens on one.
        let answers = |addr: &&SocketAddr| TcpStream::connect_timeout(addr, ANSWERS_WITHIN).is_ok();
        let answering = (found.len() > 1).then(|| found.iter().find(answers)).flatten();
        let chosen = answering.or(found.first()).copied();
        chosen.with_context(|| format!("{addr} stands for no address"))
    });
    let seconds = |name: &str, value: f64, least: f64| {
        ensure!(
            (least..=86_400.0).contains(&value),
            "--{name} {value} is not a time of this world"
        );
        Ok(Duration::from_secs_f64(value))
    };
    let interval = match args.rate {
        None => None,
        Some(rate) => {
            ensure!((0.001..=10_000_000.0).contains(&rate), "--rate {rate} is not a rate");
            Some(Duration::from_secs_f64(1.0 / rate))
        }
    };
    ensure!(
        !args.ping || args.protocol.takes_pings(),
        "--ping is a request of Redis's protocol, and of ZooKeeper's"
    );
    if let Some(bytes) = args.protocol.value_bytes_max() {
        ensure!(args.value_bytes <= bytes as u64, "--value-bytes: such nodes take up to {bytes}");
    }
    ensure!(
        args.pipeline == 1 || args.protocol.takes_pipelines(),
        "--pipeline is for connections whose requests are answered in order, one by one"
    );
    Ok(Plan {
        addrs: addrs.collect::<anyhow::Result<_>>()?,
        clients: usize::try_from(args.clients).expect("bounded"),
        pipeline: usize::try_from(args.pipeline).expect("bounded"),
        warmup: seconds("warmup", args.warmup, 0.0)?,
        measured: seconds("seconds", args.seconds, 0.01)?,
        interval,
        protocol: args.protocol,
        keeps: args.keep || args.ping,
    })
}
