//! `oarlock status`: prints a table of the nodes. If the cluster has several Raft groups, a second table shows the
//! replicas of the groups other than group 1.

mod gateways;
mod groups;
mod levels;

use std::time::{Duration, Instant};

use anyhow::Context as _;
use oarlock_cli::access::{ADDR_VARIABLE, Access, AnyNode};
use oarlock_cli::output::{json, remark, say, write};
use oarlock_cli::table::aligned;
use oarlock_kvserver::NodeRole;
use oarlock_server::health;
use oarlock_shards::admin::messages::{ClusterStatus, MemberReport, ask_status};

use self::groups::Groups;
use self::levels::Levels;
use crate::cmd::shared::no_answer::no_answer;

/// Show every node of a cluster: its role, term, log position, version and feature level. With
/// several groups, also show their replicas. Then list the gateways.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The client address of any node. If several are given, the first that responds is used.
    #[arg(long, env = ADDR_VARIABLE, default_value = "127.0.0.1:7001")]
    addr: AnyNode,
    /// Print JSON instead of a table.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    access: Access,
}

/// How long to wait for the status. The queried node itself waits up to two seconds for its peers, so this must be
/// longer.
const STATUS_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let connector = args.access.anonymous_connector()?;
    let addr = args.addr.choose(&connector);
    let end = connector.end_to(addr, STATUS_TIMEOUT)?;
    let asked_for_levels = levels::ask(&end);
    let asked_for_gateways = health::gateways::ask(&end);
    let cluster =
        ask_status(&end, Instant::now() + STATUS_TIMEOUT)?.with_context(|| no_answer(addr))?;
    let levels = Levels::collect(&cluster, asked_for_levels);
    let groups = Groups::ask(&end, Instant::now() + STATUS_TIMEOUT);

    let gateways = health::gateways::answer_of(asked_for_gateways);

    warn_without_leader("the cluster", &cluster.members);
    for (group, replicas) in groups.iter().flat_map(|it| &it.replicas) {
        warn_without_leader(&group.to_string(), replicas);
    }

    if args.json {
        let mut json = json(&cluster)?;
        levels.add_to(&mut json);
        json["gateways"] = oarlock_cli::output::json(&gateways)?;
        groups.map_or(Ok(()), |groups| groups.add_to(&mut json))?;
        Ok(say(format_args!("{json:#}"))?)
    } else {
        write(table(&cluster, &levels).as_bytes())?;
        if let Some(groups) = groups {
            write(format!("\n{}", groups.table()).as_bytes())?;
        }
        if !gateways.is_empty() {
            write(format!("\n{}", gateways::table(&gateways)).as_bytes())?;
        }
        for status in cluster.members.iter().filter_map(|member| member.status.as_ref()) {
            if let Some(health_issue) = &status.trouble {
                say(format_args!("\n{health_issue}"))?;
            }
        }
        for note in levels.notes() {
            say(format_args!("\n{note}"))?;
        }
        Ok(())
    }
}

/// Warns if no leader answers. This does not affect the exit code, because scripts also read the status during an
/// outage.
fn warn_without_leader(name: &str, members: &[MemberReport]) {
    let statuses: Vec<_> = members.iter().filter_map(|member| member.status.as_ref()).collect();
    if statuses.iter().all(|status| status.role != NodeRole::Leader) {
        remark(format_args!(
            "warning: no leader of {name} answers, and {} of its {} members do; see `oarlock health`",
            statuses.len(),
            members.len()
        ));
    }
}

fn table(cluster: &ClusterStatus, levels: &Levels) -> String {
    let rows: Vec<_> = cluster.members.iter().map(|member| row(member, levels)).collect();
    let head = [
        "node",
        "role",
        "term",
        "commit",
        "applied",
        "last",
        "disk",
        "reachable",
        "address",
        "version",
        "level",
    ];
    aligned(head, &rows)
}

fn row(member: &MemberReport, levels: &Levels) -> [String; 11] {
    let unknown = || "-".to_owned();
    let address = member.client_addr.clone().unwrap_or_else(unknown);
    let id = member.id.to_string();
    let [version, level] = levels.cells(member.id).unwrap_or_else(|| [unknown(), unknown()]);
    let Some(status) = &member.status else {
        let [role, term, commit, applied, last, disk] = std::array::from_fn(|_| unknown());
        return [
            id,
            role,
            term,
            commit,
            applied,
            last,
            disk,
            "no".to_owned(),
            address,
            version,
            level,
        ];
    };
    [
        id,
        status.role.to_string(),
        status.term.to_string(),
        status.commit_index.to_string(),
        status.last_applied.to_string(),
        status.last_index.to_string(),
        status.disk().to_owned(),
        "yes".to_owned(),
        address,
        version,
        level,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use oarlock_kvserver::{Level, LevelReport};
    use oarlock_kvserver::{MemberRole, NodeStatus};
    use oarlock_raft::PeerId;
    use oarlock_shards::admin::messages::{ClusterLevels, NodeLevels};
    use oarlock_shards::node::FIRST;

    #[test]
    fn an_unreachable_node_still_has_a_row_in_the_table() {
        let status = NodeStatus {
            id: PeerId(1),
            role: NodeRole::Leader,
            term: 7,
            leader: Some(PeerId(1)),
            commit_index: 12,
            last_applied: 11,
            last_index: 13,
            first_index: 1,
            raft_state_bytes: 0,
            has_room: false,
            trouble: None,
            write_takes: std::time::Duration::ZERO,
            keys: 0,
            data_bytes: 0,
            sessions: 0,
            members: Vec::new(),
        };
        let address = Some("127.0.0.1:7001".to_owned());
        let member = |id| MemberReport {
            id,
            role: MemberRole::Voter,
            peer_addr: None,
            client_addr: None,
            status: None,
        };
        let members = vec![
            MemberReport { client_addr: address, status: Some(status), ..member(1) },
            member(2),
        ];
        let expected = "\
node  role    term  commit  applied  last  disk  reachable  address         version  level
1     leader  7     12      11       13    full  yes        127.0.0.1:7001  0.5.0    5
2     -       -     -       -        -     -     no         -               -        -
";
        let cluster = ClusterStatus { asked: 1, cluster_id: 7, members, retired: Vec::new() };
        let mut report = LevelReport::new(None, Level::FIVE);
        report.version = "0.5.0".to_owned();
        let levels = NodeLevels { report, groups: [(FIRST, Level::FIVE)].into() };
        let told = ClusterLevels([(1, levels)].into());
        assert_eq!(table(&cluster, &Levels::new(&cluster, told)), expected);
    }
}
