//! The order of a run: the cluster forms, clients work under faults, and then all must be well again.

use std::thread;
use std::time::Duration;

use oarlock_kernel::elapsed;
use oarlock_raft::Verdict;
use oarlock_shards::node::{GroupChange, Report};
use oarlock_shards::{GroupId, SLOTS};

use super::client::Client;
use super::faults::{Faults, set_clock_wrong};
use super::machines::{GATEWAY_USER, Machines};
use super::operator::Operator;
use super::theme::Theme;
use super::workloads;
use super::world::{CLIENTS, HEALING_MAX, Phase, World, name_of, note};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};

/// No fault begins later than this after the cluster has formed.
const FAULTS_TIME: Duration = secs(25);
/// More than all waits of a run together.
const RUN_TIME_MAX: Duration = secs(400);
const GROUPS_MAX: usize = 4;

pub(super) fn run(world: &'static World) {
    note(format_args!("{:?}", world.plan));
    CLIENTS.spawn("watchdog", || {
        thread::sleep(RUN_TIME_MAX);
        panic!("the run has not ended after {RUN_TIME_MAX:?}");
    });
    let machines: &'static Machines = Box::leak(Box::new(Machines::new(world)));
    form_cluster(world, machines);

    let start =
        |&(name, work): &(&str, fn(&'static World))| CLIENTS.spawn(name, move || work(world));
    let clients: Vec<_> = workloads::of(world.plan.theme).iter().map(start).collect();
    thread::scope(|scope| {
        if world.plan.changes_groups {
            scope.spawn(|| change_groups(world));
        }
        cause_faults(world, machines);
        world.enter(Phase::Healing);
    });

    wait_until_well(world);
    world.enter(Phase::Healed);
    for client in clients {
        client.join().expect("a panic ends the process");
    }
    compare_replicas(world);
}

fn form_cluster(world: &'static World, machines: &'static Machines) {
    let plan = &world.plan;
    if plan.backups_every.is_some() {
        std::fs::create_dir(world.backup_dir()).expect("the run's folder is new");
    }
    if plan.begins_with_wrong_clock {
        set_clock_wrong(world, plan.has_wrong_clock);
    }
    for &node in &plan.nodes {
        machines.start(node);
        world.pause(Duration::ZERO..millis(300));
    }
    wait_until_well(world);

    // Limiting the replicas adds a group by itself.
    let operator = Operator::at(world.any_node());
    let change = |change: GroupChange| {
        let before = wait_until_well(world);
        operator.begin(&before, change).expect("a cluster without faults takes a change");
    };
    if plan.replicas.is_some() {
        change(GroupChange::Replicas(plan.replicas));
    }
    if plan.groups > 1 {
        change(GroupChange::Add(plan.groups - 1));
    }
    wait_until_well(world);

    let give = |host, command: &str| {
        let outcome = Client::new(world, host).ask(command);
        assert!(outcome.is_done(), "a cluster without faults has answered {outcome:?}");
    };
    give(world.any_node(), "CONFIG SET notify-keyspace-events Ex");
    for &gateway in &plan.gateways {
        give(
            world.any_node(),
            &format!("ACL SETUSER {GATEWAY_USER} on >{GATEWAY_USER} ~{{* &* +@all"),
        );
        machines.start(gateway);
        thread::sleep(millis(100));
        give(gateway, "GET {a}");
    }
}

fn cause_faults(world: &'static World, machines: &'static Machines) {
    let faults = Faults::new(world, machines);
    let end = elapsed() + FAULTS_TIME;
    thread::scope(|scope| {
        if world.plan.theme == Theme::Everything {
            scope.spawn(|| faults.strike_until(end));
        }
        faults.strike_until(end);
    });
}

fn change_groups(world: &World) {
    while world.has_faults() {
        world.pause(millis(100)..secs(4));
        let operator = Operator::at(world.any_node());
        let Some(before) = operator.groups().ok().filter(|it| it.moving.is_none()) else {
            continue;
        };

        let groups: Vec<GroupId> = before.groups.iter().map(|group| group.group).collect();
        let group = world.pick(&groups);
        let first_slot = world.below(u64::from(SLOTS / 2)) as u16;
        let change = match world.below(3) {
            _ if groups.len() == 1 => GroupChange::Add(1),
            0 if groups.len() < GROUPS_MAX => GroupChange::Add(1),
            1 | 2 if group != groups[0] && world.permille(700) => GroupChange::Remove(group),
            _ => GroupChange::Move(first_slot..first_slot + SLOTS / 4, group),
        };
        if operator.begin(&before, change).is_ok() {
            world.count(Counter::GroupChanges);
        }
    }
}

/// Waits until every node is ready and finds nothing wrong, and no change is under way.
fn wait_until_well(world: &World) -> Report {
    let operators: Vec<_> =
        world.plan.nodes.iter().map(|&node| (node, Operator::at(node))).collect();
    world.eventually(Invariant::ClusterHeals, HEALING_MAX, || {
        let report = operators[0].1.groups_at_rest()?;
        for (node, operator) in &operators {
            let health = operator.health()?;
            if let Some(finding) = health.findings.first() {
                world.require(Invariant::ReplicasAgree, !finding.kind.is_damage(), || {
                    finding.sentence.clone()
                });
                return Err(format!("{} finds: {}", name_of(*node), finding.sentence));
            }
            if !health.readiness.is_sound_voter || health.nodes.len() != operators.len() {
                return Err(format!(
                    "of {} nodes: {}",
                    health.nodes.len(),
                    health.readiness.sentence
                ));
            }
        }
        Ok(report)
    })
}

fn compare_replicas(world: &World) {
    let operator = Operator::at(world.any_node());
    for group in wait_until_well(world).groups {
        let compare = || operator.compare(group.group);
        let comparison = world.eventually(Invariant::ClusterHeals, HEALING_MAX, compare);
        let mut replicas = comparison.replicas.iter();
        let all_agree =
            replicas.all(|it| it.verdict == Verdict::Agrees && it.damaged_files.is_empty());
        world.require(Invariant::ReplicasAgree, all_agree, || {
            format!("{}: {comparison:?}", group.group)
        });
    }
}
