//! Runs `oarlock group` against one node, and queries that node's view of the groups.

use std::net::SocketAddr;
use std::time::Instant;

use oarlock_processes::Program;
use oarlock_rpc::tcp::{EndOptions, TcpEnd};
use oarlock_rpc::{End as _, Method, codec};
use oarlock_shards::node::{
    GROUPS_CALL, GROUPS_OVERVIEW, GroupsCall, GroupsReply, Overview, Report,
};

use crate::clients::CALL_TIMEOUT;

/// The timeout for an `oarlock group` command, which waits until its change is complete. The command is killed after
/// this time, but the cluster continues the change.
const TIMEOUT_SECONDS: &str = "30";

/// An operator who sends all commands to the client address `node`.
#[derive(Clone, Copy)]
pub(crate) struct Operator<'a> {
    pub(crate) program: &'a Program,
    pub(crate) node: SocketAddr,
}

impl Operator<'_> {
    /// Runs `oarlock group` with the arguments in `what`. An error contains the last line of its
    /// standard error.
    pub(super) fn group(&self, what: &str) -> Result<(), String> {
        let mut command = self.program.through(["timeout", TIMEOUT_SECONDS]).command();
        command.arg("group").args(what.split(' ')).args(["--addr", &self.node.to_string()]);
        let output = command.output().map_err(|error| format!("timeout: {error}"))?;
        if output.status.success() {
            return Ok(());
        }
        let said = String::from_utf8_lossy(&output.stderr);
        let said = said.lines().last().unwrap_or_default();
        Err(format!("`group {what}` failed with {}: {said}", output.status))
    }

    /// Returns the groups with their slots, and the desired placement of their replicas.
    pub(super) fn state(&self) -> Option<(Report, Overview)> {
        let end = TcpEnd::connect(EndOptions::client(self.node.to_string())).ok()?;
        let ask = |method: Method, args| {
            end.call(method, args).wait_until(Instant::now() + CALL_TIMEOUT).ok()?
        };
        let overview = codec::decode(&ask(GROUPS_OVERVIEW, Vec::new())?).ok()?;
        let request = codec::encode(&GroupsCall(None)).ok()?;
        let GroupsReply(report) = codec::decode(&ask(GROUPS_CALL, request)?).ok()?;
        Some((report.ok()?, overview))
    }

    /// The output of `oarlock health --json`; null if the node does not answer.
    pub(super) fn health(&self) -> serde_json::Value {
        // The exit code reports the cluster's health, so the output may be valid with any code.
        let output = self.program.run(&["health", "--json", "--addr", &self.node.to_string()]);
        let output = output.map_or_default(|output| output.stdout);
        serde_json::from_slice(&output).unwrap_or_default()
    }
}
