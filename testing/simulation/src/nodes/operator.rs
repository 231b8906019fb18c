//! The calls that `oarlock health`, `group`, `member`, `backup` and `verify` make.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_backup::incomplete::Incomplete;
use oarlock_backup::source::Source;
use oarlock_backup::{self as backup, NoCut};
use oarlock_cli::access::Connector;
use oarlock_kernel::Host;
use oarlock_kvserver::NodeStatus;
use oarlock_raft::{Change, ChangeState, Comparison, PeerId, VerifyState};
use oarlock_rpc::Method;
use oarlock_rpc::codec::Wire;
use oarlock_rpc::tcp::TcpEnd;
use oarlock_server::health::assessment::Health;
use oarlock_server::health::calls::ask_health;
use oarlock_shards::GroupId;
use oarlock_shards::admin::messages::{
    Ask, CHANGE, CLUSTER, ChangeReply, ChangeRequest, ClusterStatus, ask, ask_overview,
};
use oarlock_shards::admin::verify::{VERIFY, VerifyRequest};
use oarlock_shards::node::{GROUPS_CALL, GroupChange, GroupsCall, GroupsReply, Report};

use super::world::{client_addr, name_of, note};
use crate::engine::random::{millis, secs};

const CALL_TIMEOUT: Duration = secs(3);
const BACKUP_TIME_MAX: Duration = secs(10);

/// A tool's connection to one node. Errors are strings that can be used in the message of a failed
/// run.
pub(super) struct Operator {
    node: Host,
    end: Arc<TcpEnd>,
}

impl Operator {
    pub(super) fn at(node: Host) -> Self {
        let end = Connector::default().end_to(&client_addr(node), CALL_TIMEOUT);
        Self { node, end: Arc::new(end.expect("the machine has room for a thread")) }
    }

    fn call<A: Wire>(&self, method: Method, request: &impl Wire) -> Result<A, String> {
        let answer = ask(&*self.end, method, request, Instant::now() + CALL_TIMEOUT);
        answer.expect("the default user has all rights").ok_or_else(|| self.silence())
    }

    fn silence(&self) -> String {
        format!("{} does not answer", name_of(self.node))
    }

    pub(super) fn health(&self) -> Result<Health, String> {
        let health = ask_health(&*self.end).expect("the default user has all rights");
        health.ok_or_else(|| self.silence())
    }

    /// The status of the node's own replica of the first group.
    pub(super) fn status(&self) -> Result<NodeStatus, String> {
        let cluster: ClusterStatus = self.call(CLUSTER, &Ask)?;
        let own = cluster.members.into_iter().find(|member| member.id == cluster.asked);
        own.and_then(|own| own.status).ok_or_else(|| self.silence())
    }

    pub(super) fn groups(&self) -> Result<Report, String> {
        self.call_groups(None)
    }

    /// Starts the group change `change`. The cluster refuses it if the groups have been changed since the report
    /// `before` was taken.
    pub(super) fn begin(&self, before: &Report, change: GroupChange) -> Result<Report, String> {
        let description = format!("{change:?} at {}", name_of(self.node));
        let result = self.call_groups(Some((before.settled, change)));
        note(format_args!(
            "{description}: {}",
            result.as_ref().err().map_or("begun", String::as_str)
        ));
        result
    }

    fn call_groups(&self, change: Option<(u64, GroupChange)>) -> Result<Report, String> {
        let GroupsReply(result) = self.call(GROUPS_CALL, &GroupsCall(change))?;
        result.map_err(|error| error.to_string())
    }

    /// Returns the groups, or an error if slots or replicas are still being moved.
    pub(super) fn groups_at_rest(&self) -> Result<Report, String> {
        let report = self.groups()?;
        let overview = ask_overview(&*self.end, Instant::now() + CALL_TIMEOUT);
        let overview = overview.ok_or_else(|| self.silence())?;
        if report.moving.is_some() || !overview.is_at_rest || overview.settled < report.settled {
            return Err(format!("slots {:?} move, and {:?}", report.moving, overview.waits));
        }
        Ok(report)
    }

    /// Advances the removal of node `id` by one step. Succeeds once the removal is complete.
    pub(super) fn remove(&self, id: u64) -> Result<(), String> {
        let change = Change::default().removing(PeerId(id));
        match self.call(CHANGE, &ChangeRequest { forwarded: false, change })? {
            ChangeReply(Ok(ChangeState::Done(_))) => Ok(()),
            ChangeReply(other) => {
                Err(format!("the removal of node {id} is in the state {other:?}"))
            }
        }
    }

    /// Makes a backup in `destination`. A backup should be a *consistent cut*, which captures all Raft groups at the
    /// same point in time. If this one is not, returns the reason.
    pub(super) fn back_up(&self, destination: &Path) -> Result<Option<NoCut>, backup::Error> {
        let incomplete = Incomplete::begin(destination)?;
        let source = Source::new(Arc::clone(&self.end) as _, BACKUP_TIME_MAX, &|_| {});
        let copied = backup::copy::copy(&source, &incomplete)?;
        incomplete.put_in_place(&copied.dir)?;
        Ok(copied.summary.no_cut)
    }

    pub(super) fn compare(&self, group: GroupId) -> Result<Comparison, String> {
        let mut request = VerifyRequest { group, ticket: None, forwarded: false };
        loop {
            match self.call(VERIFY, &request)? {
                VerifyState::Running { ticket, .. } => request.ticket = Some(ticket),
                VerifyState::Done(comparison) => return Ok(comparison),
                VerifyState::NotLeader => return Err(format!("{group} has no leader")),
            }
            std::thread::sleep(millis(100));
        }
    }
}
