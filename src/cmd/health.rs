//! `oarlock health`: prints the health that a node reports, and turns it into an exit code.

use std::fmt::Write as _;
use std::time::Instant;

use anyhow::{bail, ensure};
use oarlock_cli::access::{ADDR_VARIABLE, Access, Connector};
use oarlock_cli::address::check_address;
use oarlock_cli::exit::{KEYS_NOT_SERVED, NO_NODE_TO_SPARE};
use oarlock_cli::output::{json, say, write};
use oarlock_server::admin::messages::ask_status;
use oarlock_server::health::assessment::Health;
use oarlock_server::health::calls::{HEALTH_TIMEOUT, ask_health};
use oarlock_server::health::finding::name_of;

use crate::cmd::shared::no_answer::no_answer;

/// Say what is wrong with a cluster and what to do, and whether one more node may be stopped.
///
/// The exit code is 0 if any one node may be stopped, 8 if not, and 9 if some keys are not served or
/// some data is damaged.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The client address of any node. Of several, the first that answers is asked.
    #[arg(long, env = ADDR_VARIABLE, default_value = "127.0.0.1:7001", value_delimiter = ',',
          value_parser = check_address)]
    addr: Vec<String>,
    /// Let the exit code say whether this node may be stopped.
    #[arg(long, value_name = "ID")]
    node: Option<u64>,
    /// Print JSON instead of sentences.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    access: Access,
}

/// Prints the health, and returns the exit code.
pub(crate) fn run(args: &Args) -> anyhow::Result<u8> {
    let connector = args.access.anonymous_connector()?;
    let mut result = ask(&args.addr[0], &connector);
    for addr in &args.addr[1..] {
        result = result.or_else(|_| ask(addr, &connector));
    }
    let health = result?;

    let is_known = |id: u64| health.nodes.iter().any(|node| node.id == id);
    if let Some(id) = args.node {
        ensure!(is_known(id), "node {id} is no member; see `oarlock member list`");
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

pub(super) fn ask(addr: &str, connector: &Connector) -> anyhow::Result<Health> {
    let end = connector.end_to(addr, HEALTH_TIMEOUT)?;

    let deadline = Instant::now() + HEALTH_TIMEOUT;
    if let Some(health) = ask_health(&end)? {
        return Ok(health);
    }

    // A node of an earlier version refuses the call at once, and answers for the status.
    if ask_status(&end, deadline)?.is_some() {
        bail!("the node at {addr} does not tell the health: ask one of version 0.2.0 or later");
    }
    Err(no_answer(addr).into())
}

fn sentences(health: &Health) -> String {
    let mut text = format!("{}\n", health.summary);
    for finding in &health.findings {
        // Writing to a string cannot fail.
        _ = write!(text, "\n{}: {}\n", name_of(finding.severity), finding.sentence);
        _ = writeln!(text, "  {}", finding.cure);
        if let Some(command) = &finding.command {
            _ = writeln!(text, "    {command}");
        }
    }

    if !health.findings.is_empty() {
        text.push('\n');
    }
    for sentence in &health.advice {
        _ = writeln!(text, "advice: {sentence}");
    }
    for sentence in &health.under_way {
        _ = writeln!(text, "under way: {sentence}");
    }
    text + &health.verdict.sentence + "\n"
}
