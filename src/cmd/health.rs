//! `oarlock health`: prints the health that a node reports, and turns it into an exit code.

use std::fmt::Write as _;
use std::fs::File;
use std::io::ErrorKind;
use std::net::ToSocketAddrs as _;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use oarlock_cli::access::{ADDR_VARIABLE, Access, Connector};
use oarlock_cli::address::check_address;
use oarlock_cli::duration;
use oarlock_cli::exit::{KEYS_NOT_SERVED, NO_NODE_TO_SPARE, NoAnswer};
use oarlock_cli::output::{json, say, write};
use oarlock_rpc::Denial;
use oarlock_rpc::tcp::TlsFiles;
use oarlock_server::health::assessment::{Health, State};
use oarlock_server::health::calls::{HEALTH_TIMEOUT, ask_health, ask_stop_turn};
use oarlock_server::health::finding::name_of;
use oarlock_sync::display::listed;

use crate::cmd::shared::no_answer::no_answer;

/// The node's certificate, in the settings that `oarlock init` writes.
const INSTALLED_CERTIFICATE: &str = "/etc/oarlock/node.crt";

/// With `--before-stop`, the interval at which the node is asked whether it can safely be stopped.
const TURN_PAUSE: Duration = Duration::from_millis(250);

/// After this many consecutive failed requests, the node is assumed to be down or hung.
const TURN_MISSES_MAX: u32 = 5;

/// Report a cluster's problems and how to fix them, and whether it is safe to stop one more node.
///
/// The exit code is 0 if any one node can safely be stopped, 8 if not, and 9 if some keys are
/// unavailable or some data is damaged.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The client address of any node. If several are given, the first that responds is used.
    #[arg(long, env = ADDR_VARIABLE, default_value = "127.0.0.1:7001", value_delimiter = ',',
          value_parser = check_address)]
    addr: Vec<String>,
    /// Make the exit code report whether this particular node can safely be stopped.
    #[arg(long, value_name = "ID")]
    node: Option<u64>,
    /// Print JSON instead of text.
    #[arg(long)]
    json: bool,
    /// Wait until the node with this loopback HTTP address can safely be stopped, and then exit
    /// with 0. Nodes that wait at the same time take turns. If all running nodes are waiting, all
    /// may stop.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address, conflicts_with_all = ["node", "json"])]
    before_stop: Option<String>,
    /// With --before-stop, give up after this time, with exit code 8 [default: never].
    #[arg(long, value_name = "TIME", value_parser = duration::parse, requires = "before_stop")]
    timeout: Option<Duration>,
    #[command(flatten)]
    access: Access,
}

/// Prints the health, and returns the exit code.
pub(crate) fn run(args: &Args) -> anyhow::Result<u8> {
    if let Some(http_addr) = &args.before_stop {
        return wait_for_turn(http_addr, args.timeout.unwrap_or(Duration::MAX));
    }

    let connector = args.access.anonymous_connector()?;
    let mut result = ask(&args.addr[0], &connector);
    if connector.is_plain() {
        result = result.or_else(|error| ask_own_node(&args.addr[0], error));
    }
    for addr in &args.addr[1..] {
        result = result.or_else(|_| ask(addr, &connector));
    }
    let health = result?;

    let is_known = |id: u64| health.nodes.iter().any(|node| node.id == id);
    if let Some(id) = args.node {
        ensure!(is_known(id), "node {id} is not a member; see `oarlock member list`");
    }
    if args.json {
        say(format_args!("{:#}", json(&health)?))?;
    } else {
        write(sentences(&health).as_bytes())?;
    }

    let verdict = &health.verdict;
    let may_stop = args.node.map_or(verdict.may_stop_one_more, |id| verdict.may_stop.contains(&id));
    Ok(match (health.serves_all_keys(), may_stop) {
        (true, true) => 0,
        (true, false) => NO_NODE_TO_SPARE,
        (false, _) => KEYS_NOT_SERVED,
    })
}

/// Implements `--before-stop`: polls the node at `http_addr` until it reports that it can safely be stopped. Meanwhile,
/// prints the node's explanation of what it is waiting for. Returns the exit code.
fn wait_for_turn(http_addr: &str, timeout: Duration) -> anyhow::Result<u8> {
    let began = Instant::now();
    let mut said = String::new();
    let mut misses = 0;
    while began.elapsed() < timeout || said.is_empty() {
        match ask_stop_turn(http_addr) {
            Ok(answer) => {
                if answer.sentence != said {
                    say(&answer.sentence)?;
                }
                if answer.may_stop {
                    return Ok(0);
                }
                said = answer.sentence;
                misses = 0;
            }
            Err(refusal) if refusal.kind() == ErrorKind::InvalidInput => {
                bail!("{http_addr} refused the --before-stop request: {refusal}");
            }
            Err(error) => {
                misses += 1;
                let why =
                    format!("no answer from {http_addr}: {error}. Is that the node's --http-addr?");
                ensure!(misses < TURN_MISSES_MAX, NoAnswer(why));
            }
        }
        std::thread::sleep(TURN_PAUSE);
    }
    Ok(NO_NODE_TO_SPARE)
}

/// Retries a plaintext health request with TLS, so that `oarlock health` needs no flags on a node's own machine. The
/// node's installed certificate is used as the trust anchor.
///
/// The retry happens only if `addr` is a loopback address and `error` says that the node denied access. Otherwise
/// `error` is returned.
fn ask_own_node(addr: &str, error: anyhow::Error) -> anyhow::Result<Health> {
    let is_here = addr.to_socket_addrs().is_ok_and(|mut all| all.all(|it| it.ip().is_loopback()));
    if !is_here || !error.is::<Denial>() {
        return Err(error);
    }
    match File::open(INSTALLED_CERTIFICATE) {
        Ok(_) => {
            let trusted = TlsFiles::new(None, None, Some(INSTALLED_CERTIFICATE.into()));
            Connector::new(None, Some(trusted)).and_then(|it| ask(addr, &it)).or(Err(error))
        }
        Err(why) if why.kind() == ErrorKind::PermissionDenied => {
            Err(error.context("on a node, run `sudo oarlock health`"))
        }
        Err(_) => Err(error),
    }
}

pub(super) fn ask(addr: &str, connector: &Connector) -> anyhow::Result<Health> {
    let end = connector.end_to(addr, HEALTH_TIMEOUT)?;
    ask_health(&end)?.ok_or_else(|| no_answer(addr).into())
}

fn sentences(health: &Health) -> String {
    let mut text = format!("{}\n", health.summary);
    for finding in &health.findings {
        // Writing to a string cannot fail.
        _ = write!(text, "\n{}: {}\n", name_of(finding.severity), finding.sentence);
        _ = writeln!(text, "  {}", finding.fix);
        if let Some(command) = &finding.command {
            _ = writeln!(text, "    {command}");
        }
    }

    if !health.findings.is_empty() {
        text.push('\n');
    }
    if let Some(backups) = &health.backups {
        _ = writeln!(text, "backups: {}", backups.sentence());
        for place in &backups.places {
            _ = writeln!(text, "  {}", place.line());
        }
    }
    if !health.gateways.is_empty() {
        let clients: u64 = health.gateways.iter().map(|it| it.clients).fold(0, u64::saturating_add);
        _ = writeln!(text, "gateways: {}; their clients: {clients}", health.gateways.len());
    }
    for gateway in &health.gateways {
        let is_up =
            |id: &u64| health.nodes.iter().any(|it| it.id == *id && it.state != State::Dead);
        let unreached: Vec<_> = gateway.unreached.iter().copied().filter(is_up).collect();
        if !unreached.is_empty() {
            let nodes = listed("node", &unreached);
            _ = writeln!(
                text,
                "advice: The gateway {} does not reach {nodes}; see its log.",
                gateway.name
            );
        }
    }
    for sentence in &health.advice {
        _ = writeln!(text, "advice: {sentence}");
    }
    for sentence in &health.under_way {
        _ = writeln!(text, "under way: {sentence}");
    }
    text + &health.verdict.sentence + "\n"
}
