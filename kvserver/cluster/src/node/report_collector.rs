//! Finds out which replicas actually exist on which nodes (the *observed placement*). As part of its heartbeat, each
//! node polls every other node for a report on that node's replicas.
//!
//! This file has both the polling side and the service that replies. With a single group, no reports are requested.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use oarlock_kvserver::heartbeat::{Beat, Section, Topic};
use oarlock_raft::Change;
use oarlock_rpc::{Completion, Method, Service, UnknownMethod, codec};
use parking_lot::Mutex;

use super::back_pressure::BACK_PRESSURE;
use super::local_groups::{LocalGroups, Member, figures_of};
use super::view::{PollInterval, View};
use crate::config::GroupId;
use crate::replicas::observed::{NodeReport, ObservedPlacement, ReplicaReport};

/// Asks a node for its [`NodeReport`].
const REPORT: Method = Method::urgent("Census.Report");

pub(super) struct ReportCollector {
    groups: Arc<LocalGroups>,
    poll_interval: Mutex<PollInterval>,
}

impl ReportCollector {
    pub(super) fn new(groups: Arc<LocalGroups>) -> Self {
        Self { groups, poll_interval: Mutex::default() }
    }

    /// Asks each other node for its report.
    pub(super) fn ask_all(&self, beat: &Beat<'_>) {
        let nodes = self.groups.cluster_members();
        let own = own_report(&self.groups);
        let mut observed = self.groups.observed.lock();
        observed.expect(&nodes, Instant::now());
        observed.hear(self.groups.me, Some(own), Instant::now());
        drop(observed);

        for (&node, end) in &beat.others {
            let groups = Arc::downgrade(&self.groups);
            let hear = move |reply: Option<Vec<u8>>| {
                let report = reply.and_then(|bytes| codec::decode(&bytes).ok());
                if let Some(groups) = groups.upgrade() {
                    groups.observed.lock().hear(node, report, Instant::now());
                }
            };
            beat.heartbeat.ask((node, &**end), Topic::inquiry(REPORT), Vec::new, hear);
        }
    }
}

impl Section for ReportCollector {
    fn on_beat(self: Arc<Self>, beat: &Beat<'_>) {
        let interval = self.poll_interval.lock().interval(&self.groups.view.get());
        if !beat.is_every(interval) {
            return;
        }
        if self.groups.view.is_sharded() {
            self.ask_all(beat);
        } else {
            *self.groups.observed.lock() = ObservedPlacement::default();
        }
    }
}

fn own_report(groups: &LocalGroups) -> NodeReport {
    // Read the view first, and the replicas afterwards. The report includes the view's version of the desired
    // placement, and its receivers rely on the replicas' states being no older than that version.
    let view = groups.view.get();
    let members = groups.members().into_iter();
    let running =
        members.filter(|(_, member)| member.server.replicated().raft().stopped().is_none());
    let mut replicas = BTreeMap::new();
    let mut is_copy_blocked = false;
    for (group, member) in running {
        let (report, has_room) = report_of(&view, group, &member);
        if !has_room && !report.members.is_voter(member.id) {
            groups.host.note_blocked_copy(group);
            is_copy_blocked = true;
        }
        replicas.insert(group, report);
    }
    let accepts_replicas = !is_copy_blocked && !groups.host.has_lacked_room();

    let first = groups.first.replicated().status();
    NodeReport {
        process: groups.host.process,
        zone: groups.host.options.zone.clone(),
        is_fit: first.has_room && first.trouble.is_none() && accepts_replicas,
        roster_version: view.controller.desired().version,
        replicas,
    }
}

/// Returns the report on `member`, and whether that replica has disk space for new entries.
fn report_of(view: &View, group: GroupId, member: &Member) -> (ReplicaReport, bool) {
    let replicated = member.server.replicated();
    let status = replicated.status();

    let state = replicated.raft().pursue_change(&Change::default());
    let lead = (status.term, status.leader);
    let report =
        ReplicaReport::new(member.id, lead, status.configuration, &state, status.trouble.as_ref());
    let figures = figures_of(&member.server, view, group);
    (ReplicaReport { figures, ..report }, status.has_room)
}

/// Serves the other nodes' requests for reports, and their back-pressure queries.
pub(super) struct ReportService {
    pub(super) groups: Arc<LocalGroups>,
}

impl Service for ReportService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == BACK_PRESSURE.name {
            let server =
                codec::decode(args).ok().and_then(|group| self.groups.server(GroupId(group)));
            let until = server.and_then(|it| it.client().as_ref().back_pressure_until(None));
            reply.complete(codec::encode(&until.is_some()).ok());
            return Ok(());
        }
        if method != REPORT.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        reply.complete(codec::encode(&own_report(&self.groups)).ok());
        Ok(())
    }
}
