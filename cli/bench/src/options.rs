//! The flags of `oarlock bench`, and the run configuration that they produce.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use oarlock_cli::access::{ADDR_VARIABLE, Access, Connector};
use oarlock_cli::address::check_address;

use super::protocol_kind::ProtocolKind;

/// The most requests that one client may have in flight.
const PIPELINE_MAX: u64 = 1024;
/// The time-out for trying one of the addresses that a host name resolves to.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest measurement or warm-up: one day.
const SECONDS_MAX: f64 = 86_400.0;

/// Benchmark a running cluster from the client side, and check every reply.
#[derive(clap::Args)]
pub struct Args {
    /// The address of a node; give the flag once for each. Clients are spread over the nodes.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = check_address,
          env = ADDR_VARIABLE,
          default_values = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003"])]
    pub(super) addr: Vec<String>,
    /// The number of clients, each with its own connection.
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=20_000))]
    pub(super) clients: u64,
    /// The number of requests that each client has in flight.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=PIPELINE_MAX))]
    pub(super) pipeline: u64,
    /// How long to measure, in seconds.
    #[arg(long, default_value_t = 10.0, value_name = "S")]
    pub(super) seconds: f64,
    /// How long to run before the measurement begins, in seconds.
    #[arg(long, default_value_t = 1.0, value_name = "S")]
    pub(super) warmup: f64,
    /// The size of each value in bytes.
    #[arg(long, default_value_t = 256, value_name = "BYTES",
          value_parser = clap::value_parser!(u64).range(40..=1 << 20))]
    pub(super) value_bytes: u64,
    /// The percentage of requests that read. With reads, all keys are written first.
    #[arg(long, default_value_t = 0, value_name = "PERCENT",
          value_parser = clap::value_parser!(u64).range(0..=100))]
    pub(super) reads: u64,
    /// The number of keys.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub(super) keys: u64,
    /// Draw keys from a Zipf distribution: the n-th key is used 1/n^S times as often as the first.
    #[arg(long, value_name = "S")]
    pub(super) zipf: Option<f64>,
    /// Open loop: send this many requests per second in total, without waiting for earlier replies.
    /// Requests due within half a millisecond are sent together; each latency counts from when its
    /// request was due.
    #[arg(long, value_name = "PER_SECOND")]
    pub(super) rate: Option<f64>,
    /// Send only PING, to measure the cost of the connections without the store.
    #[arg(long)]
    pub(super) ping: bool,
    /// The protocol of the nodes under test.
    #[arg(long, value_enum, default_value_t = ProtocolKind::Redis)]
    pub(super) protocol: ProtocolKind,
    /// The seed for the random choice of keys and of reads or writes.
    #[arg(long, default_value_t = 1)]
    pub(super) seed: u64,
    /// Write the histogram of latencies into this file.
    #[arg(long, value_name = "FILE")]
    pub(super) csv: Option<PathBuf>,
    /// Plot the latencies by percentile into this file.
    #[arg(long, value_name = "FILE")]
    pub(super) svg: Option<PathBuf>,
    /// Write the start and the length of every interval of 1 ms or more without any reply into this
    /// file.
    #[arg(long, value_name = "FILE")]
    pub(super) pauses: Option<PathBuf>,
    /// Print the result as one line of JSON.
    #[arg(long)]
    pub(super) json: bool,
    /// Leave the keys (bench:00000000 and so on) in the store; by default they are removed at the
    /// end.
    #[arg(long)]
    pub(super) keep: bool,
    #[command(flatten)]
    access: Access,
}

/// The settings of a run, with host names resolved and numbers checked.
pub(super) struct RunConfig {
    pub(super) targets: Vec<Target>,
    pub(super) connector: Connector,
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

/// A node under test.
pub(super) struct Target {
    /// The address as it was given, which the node's certificate must name.
    pub(super) name: String,
    pub(super) addr: SocketAddr,
}

/// Resolves `addr`. If the name stands for several addresses, takes the first that accepts a
/// connection.
fn resolve(addr: &str) -> anyhow::Result<Target> {
    let found = addr.to_socket_addrs().with_context(|| format!("no such address: {addr}"))?;
    let found: Vec<SocketAddr> = found.collect();

    let accepts = |addr: &&SocketAddr| TcpStream::connect_timeout(addr, CONNECT_TIMEOUT).is_ok();
    let accepting = if found.len() > 1 { found.iter().find(accepts) } else { None };
    let chosen = accepting.or(found.first()).copied();
    let chosen = chosen.with_context(|| format!("{addr} resolves to no address"))?;
    Ok(Target { name: addr.to_owned(), addr: chosen })
}

/// Checks the value of the flag `--name`, which is a number of seconds from `least` to a day.
fn seconds(name: &str, value: f64, least: f64) -> anyhow::Result<Duration> {
    ensure!(
        (least..=SECONDS_MAX).contains(&value),
        "--{name} {value}: give {least} to {SECONDS_MAX} seconds"
    );
    Ok(Duration::from_secs_f64(value))
}

/// Checks the flags, and turns them into a run configuration.
pub(super) fn config(args: &Args) -> anyhow::Result<RunConfig> {
    let interval = match args.rate {
        None => None,
        Some(rate) => {
            ensure!(
                (0.001..=10_000_000.0).contains(&rate),
                "--rate {rate}: give 0.001 to 10000000 per second"
            );
            Some(Duration::from_secs_f64(1.0 / rate))
        }
    };
    ensure!(
        !args.ping || args.protocol.supports_ping(),
        "--ping is available only with --protocol redis or zookeeper"
    );
    if let Some(bytes) = args.protocol.value_bytes_max() {
        ensure!(
            args.value_bytes <= bytes as u64,
            "--value-bytes: this protocol allows at most {bytes}"
        );
    }
    ensure!(
        args.pipeline == 1 || args.protocol.supports_pipelining(),
        "--pipeline is available only with --protocol redis"
    );

    let connector = args.access.connector()?;
    ensure!(
        connector.is_plain() || args.protocol == ProtocolKind::Redis,
        "TLS and passwords are available only with --protocol redis"
    );

    Ok(RunConfig {
        connector,
        targets: args.addr.iter().map(|addr| resolve(addr)).collect::<anyhow::Result<_>>()?,
        clients: usize::try_from(args.clients).expect("bounded"),
        pipeline: usize::try_from(args.pipeline).expect("bounded"),
        warmup: seconds("warmup", args.warmup, 0.0)?,
        measured: seconds("seconds", args.seconds, 0.01)?,
        interval,
        protocol: args.protocol,
        keeps: args.keep || args.ping,
    })
}
