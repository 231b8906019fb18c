//! The replicas of all groups but the first in `oarlock status`.

use std::collections::BTreeMap;
use std::time::Instant;

use oarlock_cli::output;
use oarlock_cli::table::aligned;
use oarlock_kvserver::MemberRole;
use oarlock_raft::PeerId;
use oarlock_rpc::tcp::TcpEnd;
use oarlock_rpc::{End as _, codec};
use oarlock_shards::GroupId;
use oarlock_shards::admin::messages::{AskGroup, ClusterStatus, GROUP, MemberReport, ask_overview};
use oarlock_shards::node::Overview;
use serde_json::{Value, json};

pub(super) struct Groups {
    overview: Overview,
    pub(super) replicas: BTreeMap<GroupId, Vec<MemberReport>>,
}

impl Groups {
    /// Asks the node at `end` about all groups at once. `None` if there is only the first.
    pub(super) fn ask(end: &TcpEnd, deadline: Instant) -> Option<Self> {
        let overview = ask_overview(end, deadline).filter(|it| !it.nodes_of.is_empty())?;
        let question = |group| codec::encode(&AskGroup(group)).expect("a number fits");
        let calls: Vec<_> =
            overview.nodes_of.keys().map(|&it| (it, end.call(GROUP, question(it)))).collect();

        let mut replicas = BTreeMap::new();
        for (group, call) in calls {
            let answer = call.wait_until(deadline).ok().flatten();
            let status = answer.and_then(|bytes| codec::decode::<ClusterStatus>(&bytes).ok());
            let mut members = status.map_or_default(|status| status.members);
            if members.is_empty() {
                members.extend(overview.nodes_of[&group].iter().copied().map(silent_member));
            }
            replicas.insert(group, members);
        }
        Some(Self { overview, replicas })
    }

    /// A row for each replica, followed by the operations in progress.
    pub(super) fn table(&self) -> String {
        let members = self.replicas.iter().flat_map(|(group, it)| it.iter().map(|it| (*group, it)));
        let rows: Vec<_> = members.map(|(group, member)| self.row(group, member)).collect();
        let head =
            ["group", "node", "replica", "role", "term", "commit", "applied", "last", "disk"];
        self.overview.waits.iter().fold(aligned(head, &rows), |text, wait| text + wait + "\n")
    }

    fn row(&self, group: GroupId, member: &MemberReport) -> [String; 9] {
        let is_wanted = self.overview.nodes_of[&group].contains(&PeerId(member.id));
        let replica = match member.role {
            _ if !is_wanted => "leaving".to_owned(),
            MemberRole::Learner => "copying".to_owned(),
            role => role.to_string(),
        };
        let [role, term, commit, applied, last, disk] = match &member.status {
            None => std::array::from_fn(|_| "-".to_owned()),
            Some(status) => [
                status.role.to_string(),
                status.term.to_string(),
                status.commit_index.to_string(),
                status.last_applied.to_string(),
                status.last_index.to_string(),
                // Until a new replica first hears from its group, its status says that it has lost its data. That is
                // normal for a learner, so show "ok" unless it is out of space.
                if member.role == MemberRole::Learner && status.has_room {
                    "ok"
                } else {
                    status.disk()
                }
                .to_owned(),
            ],
        };
        [
            group.0.to_string(),
            member.id.to_string(),
            replica,
            role,
            term,
            commit,
            applied,
            last,
            disk,
        ]
    }

    /// Adds the groups to the JSON of a [`ClusterStatus`].
    pub(super) fn add_to(&self, cluster: &mut Value) -> anyhow::Result<()> {
        cluster["groups"] = output::json(&self.replicas)?;
        cluster["zones"] = json!(self.overview.zones);
        cluster["leaving"] = json!(self.overview.leaving);
        cluster["waits"] = json!(self.overview.waits);
        Ok(())
    }
}

fn silent_member(node: PeerId) -> MemberReport {
    let role = MemberRole::Voter;
    MemberReport { id: node.0, role, peer_addr: None, client_addr: None, status: None }
}
