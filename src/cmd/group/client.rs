//! The client side of `oarlock group`. It asks a node for the state of the Raft groups, requests changes, and waits for
//! the slot and replica migrations that a change causes.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use oarlock_cli::access::Connector;
use oarlock_cli::exit::{NoAnswer, UnknownResult};
use oarlock_cli::output::remark;
use oarlock_rpc::Denial;
use oarlock_rpc::tcp::TcpEnd;
use oarlock_server::admin::usage::{CLUSTER_USAGE, Usage};
use oarlock_shards::Error;
use oarlock_shards::admin::messages::{Ask, ask, ask_overview, likely_cause};
use oarlock_shards::admin::retry::Retry;
use oarlock_shards::node::{GROUPS_CALL, GroupChange, GroupsCall, GroupsReply, Report};

use super::state::{Goal, State};

const CALL_TIMEOUT: Duration = Duration::from_secs(4);
/// While the command waits for a migration, it gives up if the node has not replied for this long.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// While a change is being cancelled, the command gives up if there has been no progress for this long and a group that
/// owns slots has no leader.
const OBSTRUCTION_MAX: Duration = Duration::from_secs(20);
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
        Ok(Self { addr, end: connector.end_to(addr, CALL_TIMEOUT)?, pause })
    }

    /// The current state of the groups.
    pub(super) fn state(&self) -> anyhow::Result<State> {
        let report = self.call(&GroupsCall(None))?;
        Ok(self.complete(report))
    }

    /// How clients use the cluster. `None` if the node does not say in time.
    pub(super) fn usage(&self) -> Option<Usage> {
        ask(&self.end, CLUSTER_USAGE, &Ask, Instant::now() + CALL_TIMEOUT).ok().flatten()
    }

    fn complete(&self, report: Report) -> State {
        State { report, overview: ask_overview(&self.end, Instant::now() + CALL_TIMEOUT) }
    }

    /// Starts `change`, and returns the resulting state without waiting for slots or replicas to migrate. Fails if
    /// another change has been made since the state `before` was read.
    pub(super) fn begin(&self, before: &State, change: GroupChange) -> anyhow::Result<State> {
        let report = self.call(&GroupsCall(Some((before.report.settled, change))))?;
        Ok(self.complete(report))
    }

    /// Waits until a change that `begin` has started reaches `goal`. `before` is the state that was passed to `begin`,
    /// and `begun` is the state that it returned. Fails if the change is cancelled.
    pub(super) fn finish(&self, before: &State, begun: State, goal: Goal) -> anyhow::Result<State> {
        let is_of_slots = begun.report.moving.is_some();
        let after = self.wait_for(goal, Some(begun)).map_err(|error| {
            UnknownResult(format!("the change continues without this command: {error:#}"))
        })?;
        match after.overview.as_ref().and_then(|overview| overview.withdrawn.as_ref()) {
            Some((num, why)) if is_of_slots && *num == before.report.settled + 1 => {
                bail!("the change was cancelled, because {why}; see `oarlock group list`")
            }
            _ => Ok(after),
        }
    }

    /// Polls the node until `goal` is reached, and prints the progress meanwhile. Returns immediately if the `latest`
    /// state already meets the goal.
    pub(super) fn wait_for(&self, goal: Goal, mut latest: Option<State>) -> anyhow::Result<State> {
        let mut retry = Retry::new(SILENCE_MAX);
        let mut printed_at = Instant::now();
        let mut printed: Vec<String> = Vec::new();
        loop {
            if let Some(state) = latest.take() {
                if state.has_reached(goal) {
                    return Ok(state);
                }
                let progress = state.progress();
                if printed_at.elapsed() >= PRINT_INTERVAL && progress != printed {
                    progress.iter().filter(|line| !printed.contains(line)).for_each(remark);
                    printed = progress;
                    printed_at = Instant::now();
                }
                if let Some(group) = state.obstacle_of_withdrawal()
                    && printed_at.elapsed() >= OBSTRUCTION_MAX
                {
                    bail!(UnknownResult(format!(
                        "the cancellation continues automatically once {group} has a leader; \
                         `oarlock health` says which nodes to start"
                    )));
                }
            }

            ensure!((self.pause)(POLL_INTERVAL), "interrupted");
            match self.state() {
                Ok(state) => {
                    latest = Some(state);
                    retry.note_progress(Instant::now());
                }
                Err(error) if error.is::<Denial>() || retry.is_over(Instant::now()) => {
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

        let reply = ask(&self.end, GROUPS_CALL, call, Instant::now() + CALL_TIMEOUT)?;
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
                bail!(
                    "another change was made concurrently; see `oarlock group list`, and try again"
                )
            }
            Some(Err(error)) => bail!(error),
        }
    }
}
