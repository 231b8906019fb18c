//! Asks a node for the state of the groups or for a change, and waits for the resulting moves.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use oarlock_rpc::tcp::TcpEnd;
use oarlock_rpc::{Denial, End as _, codec};
use oarlock_shards::Error;
use oarlock_shards::node::{GROUPS_CALL, GroupChange, GroupsCall, GroupsReply, Report};

use crate::cmd::shared::access::Connector;
use crate::cmd::shared::node_messages::likely_cause;
use crate::cmd::shared::process::exit::{NoAnswer, UnknownResult};
use crate::cmd::shared::process::output::remark;

const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// While it waits for moves, the command gives up if the node has not answered for this long.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// How often the command asks for the progress of the moves, and how often it prints it.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PRINT_INTERVAL: Duration = Duration::from_secs(1);

/// A connection to one node.
pub(super) struct GroupsClient<'a> {
    addr: &'a str,
    end: TcpEnd,
    /// Waits between two polls. Returns `false` if the user has asked to stop.
    pause: &'a dyn Fn(Duration) -> bool,
}

impl<'a> GroupsClient<'a> {
    pub(super) fn connect(
        addr: &'a str,
        connector: &Connector,
        pause: &'a dyn Fn(Duration) -> bool,
    ) -> anyhow::Result<Self> {
        let mut options = connector.end_options(addr);
        options.call_timeout = CALL_TIMEOUT;
        Ok(Self { addr, end: TcpEnd::connect(options)?, pause })
    }

    /// The current state of the groups.
    pub(super) fn report(&self) -> anyhow::Result<Report> {
        self.call(&GroupsCall(None))
    }

    /// Waits for any moves that the `latest` report shows, makes `change`, and waits for its moves.
    pub(super) fn change(&self, latest: Report, change: GroupChange) -> anyhow::Result<Report> {
        let settled = self.wait_for_moves(Some(latest))?.settled;
        let begun = self.call(&GroupsCall(Some((settled, change))))?;
        self.wait_for_moves(Some(begun)).map_err(|error| {
            UnknownResult(format!("the change continues without this command: {error:#}")).into()
        })
    }

    /// Polls the node until no slots move, and prints the progress meanwhile. Returns at once if
    /// the `latest` report shows no moves.
    pub(super) fn wait_for_moves(&self, mut latest: Option<Report>) -> anyhow::Result<Report> {
        let mut answered_at = Instant::now();
        let mut printed_at = Instant::now();
        loop {
            if let Some(report) = latest.take() {
                let Some((arrived, total)) = report.moving else { return Ok(report) };
                if printed_at.elapsed() >= PRINT_INTERVAL {
                    remark(format_args!("{arrived} of {total} slots have moved"));
                    printed_at = Instant::now();
                }
            }

            ensure!((self.pause)(POLL_INTERVAL), "interrupted");
            match self.report() {
                Ok(report) => {
                    latest = Some(report);
                    answered_at = Instant::now();
                }
                Err(error) if error.is::<Denial>() || answered_at.elapsed() > SILENCE_MAX => {
                    return Err(error);
                }
                Err(_) => {}
            }
        }
    }

    /// Makes one call, and turns a failure into an error that tells the user what to do.
    fn call(&self, call: &GroupsCall) -> anyhow::Result<Report> {
        let addr = self.addr;
        let is_change = call.0.is_some();

        let reply = self.end.call(GROUPS_CALL, codec::encode(call)?).reply()?;
        let reply = reply.and_then(|bytes| codec::decode(&bytes).ok());
        match reply.map(|GroupsReply(result)| result) {
            Some(Ok(report)) => Ok(report),
            None | Some(Err(Error::UnknownResult)) if is_change => bail!(UnknownResult(
                "the change may or may not have been made; see `oarlock group list`".to_owned()
            )),
            None => bail!(NoAnswer(format!("no answer from {addr}; {}", likely_cause(addr)))),
            Some(Err(Error::NotExecuted)) => {
                bail!(NoAnswer(format!("{addr} cannot reach a leader; see `oarlock status`")))
            }
            Some(Err(Error::Superseded)) => {
                bail!("another change came first; see `oarlock group list`, and try again")
            }
            Some(Err(error)) => bail!(error),
        }
    }
}
