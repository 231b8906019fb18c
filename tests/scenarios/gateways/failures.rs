//! The clients of a gateway notice no failure and no change of the cluster.

use std::thread;
use std::time::Duration;

use oarlock_processes::{Leader, Signal, free_addr};
use redis::{Commands as _, FromRedisValue as _};

use super::application::Application;
use super::as_app;
use crate::health::watched::get;
use crate::links::Links;
use crate::support::certificates::Authority;
use crate::support::commands::{execute, query, run_at};
use crate::support::gateway::{Gateway, addrs_of};
use crate::support::processes::{Nodes, Start, run, wait_for};

/// Waits until the cluster can tolerate the failure of any one node.
fn wait_until_well(nodes: &Nodes, id: usize, flags: &[&str]) {
    let addr = nodes.client_addr(id);
    let args = [&["health", "--addr", &addr], flags].concat();
    wait_for("all nodes are well", || run(&args).status.success().then_some(()));
}

/// Kills each node in turn, makes it hang, and stops it gracefully.
fn fail_each_node(nodes: &mut Nodes, application: &Application<'_>, flags: &[&str]) {
    for id in 1..=3 {
        wait_until_well(nodes, id, flags);
        nodes.kill(id);
        application.wait_for_progress();
        nodes.start_node(id);

        wait_until_well(nodes, id, flags);
        nodes.signal(id, Signal::STOP);
        application.wait_for_progress();
        nodes.signal(id, Signal::CONT);

        wait_until_well(nodes, id, flags);
        nodes.terminate(id);
        application.wait_for_progress();
        nodes.start_node(id);
    }
}

#[virtual_time::test]
fn a_restricted_user_with_tls_notices_no_node_that_dies_hangs_or_stops() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "authority");
    let pair = authority.sign("node");
    let users = dir.path().join("users.acl");
    let rules = "~{* &news &__redis__:invalidate +@all -@dangerous";
    std::fs::write(
        &users,
        format!("user admin on >admin-password ~* &* +@all\nuser app on >app-password {rules}"),
    )
    .unwrap();
    let password = dir.path().join("app.password");
    std::fs::write(&password, "app-password").unwrap();

    let args =
        ["--tls-cert", &pair.cert, "--tls-key", &pair.key, "--users-file", users.to_str().unwrap()];
    let mut nodes =
        Nodes::start_in(dir, Start { args: args.map(String::from).into(), ..Start::default() });
    let trust = ["--tls-ca", &authority.file];
    wait_until_well(&nodes, 1, &trust);
    let gateway = Gateway::to(
        &nodes,
        &format!("{} --user app --password-file {}", trust.join(" "), password.display()),
    );
    wait_for("the user is made", || query::<()>(&mut gateway.redis(), "GET {a}").ok());

    Application::during(&gateway, |application| fail_each_node(&mut nodes, application, &trust));
}

#[virtual_time::test]
fn new_groups_placed_groups_and_a_replaced_node_go_unnoticed() {
    let mut nodes = Nodes::start();
    let flags = as_app(&nodes, &mut nodes.redis(1), "~* &* +@all -@admin");
    let gateway = Gateway::to(&nodes, &flags);

    Application::during(&gateway, |application| {
        run_at(&nodes, 1, "group add");
        application.wait_for_progress();

        let new = nodes.start_joining();
        run_at(&nodes, 1, &format!("member add {}", nodes.member(new)));
        run_at(&nodes, 1, "group replicas 3");
        run_at(&nodes, 1, "group add");
        fail_each_node(&mut nodes, application, &[]);

        wait_until_well(&nodes, 1, &[]);
        nodes.kill(2);
        let newer = nodes.start_joining();
        run_at(&nodes, 1, &format!("member replace 2 {}", nodes.member(newer)));
        wait_until_well(&nodes, 1, &[]);
        nodes.kill(3);
        application.wait_for_progress();
    });
}

#[virtual_time::test]
fn a_subscriber_gets_the_messages_of_a_group_that_opens_and_leaves_between_two_reports() {
    // One of them moves to the new group.
    const CHANNELS: [&str; 2] = ["a", "b"];
    let nodes = Nodes::start();
    let gateway = Gateway::to(&nodes, "");
    let mut subscribers = CHANNELS.map(|channel| {
        let mut subscriber = gateway.redis();
        execute(&mut subscriber, &format!("SSUBSCRIBE {channel}"));
        subscriber
    });

    gateway.process.signal(Signal::STOP);
    run_at(&nodes, 1, "group add");
    for channel in CHANNELS {
        execute(&mut nodes.redis(1), &format!("SPUBLISH {channel} first"));
    }
    run_at(&nodes, 1, "group remove 2");
    gateway.process.signal(Signal::CONT);

    for (subscriber, channel) in subscribers.iter_mut().zip(CHANNELS) {
        let words = Vec::<String>::from_redis_value(subscriber.recv_response().unwrap());
        assert_eq!(words.unwrap(), ["smessage", channel, "first"]);
    }
}

/// Covers snapshots whose last entry is the no-op that a new leader appends, with no command after
/// it in the log.
#[virtual_time::test]
fn a_subscriber_stays_while_the_nodes_of_an_idle_cluster_restart_from_snapshots() {
    let mut nodes = Nodes::start();
    let gateway = Gateway::to(&nodes, "");
    let mut subscriber = gateway.redis();
    execute(&mut subscriber, "SUBSCRIBE news");

    for id in [nodes.leader(), 1, 2, 3] {
        execute(&mut nodes.redis(id), "SAVE");
        nodes.terminate(id);
        nodes.start_node(id);
        wait_until_well(&nodes, id, &[]);
        execute(&mut gateway.redis(), "GET a");
    }

    execute(&mut gateway.redis(), "PUBLISH news first");
    let words = Vec::<String>::from_redis_value(subscriber.recv_response().unwrap());
    assert_eq!(words.unwrap(), ["message", "news", "first"]);
}

#[virtual_time::test]
fn a_leader_or_a_follower_whose_links_are_cut_goes_unnoticed() {
    let (nodes, links) = Links::start();
    let gateway = Gateway::to(&nodes, "");

    Application::during(&gateway, |application| {
        for cut_off in 1..=3 {
            wait_until_well(&nodes, cut_off, &[]);
            let others = (1..=3).filter(|id| *id != cut_off);
            others.clone().for_each(|other| links.cut(cut_off, other));
            let other = cut_off % 3 + 1;
            wait_for("another leader", || {
                Leader::of(&nodes.status(other)?).filter(|it| it.id != cut_off)
            });
            application.wait_for_progress();

            // A subscription needs the gateway's home node.
            let channel = format!("late{cut_off}");
            let mut subscriber = gateway.redis();
            execute(&mut subscriber, &format!("SUBSCRIBE {channel}"));
            wait_for("one receiver", || {
                (gateway.redis().publish(&channel, "x") == Ok(1)).then_some(())
            });
            others.for_each(|other| links.heal(cut_off, other));
        }
    });
}

#[virtual_time::test]
fn without_a_majority_commands_fail_and_workers_and_subscribers_wait() {
    let mut nodes = Nodes::start();
    let early = Gateway::start(&addrs_of(&nodes), "--wait 1s");
    let [mut busy_worker, mut early_subscriber] = [early.redis(), early.redis()];
    let patient = Gateway::to(&nodes, "");
    execute(&mut patient.redis(), "RPUSH busy first");
    execute(&mut early_subscriber, "SUBSCRIBE news");
    execute(&mut busy_worker, "BLPOP busy 0");

    // A worker that has just received a job sends its next pop. The leader accepts the pop, but
    // cannot commit it, because the followers are stopped.
    let leader = nodes.leader();
    (1..=3).filter(|id| *id != leader).for_each(|id| nodes.signal(id, Signal::STOP));
    busy_worker.send_packed_command(b"BLPOP busy 0\r\n").unwrap();
    thread::sleep(Duration::from_millis(100));
    (1..=3).for_each(|id| nodes.kill(id));

    let late = Gateway::start(&addrs_of(&nodes), "--wait 1s");
    let [mut late_worker, mut late_subscriber] = [late.redis(), late.redis()];
    late_worker.send_packed_command(b"BLPOP idle 0\r\n").unwrap();
    late_subscriber.send_packed_command(b"SUBSCRIBE news\r\n").unwrap();
    for gateway in [&early, &late, &early] {
        let error = query::<()>(&mut gateway.redis(), "SET a 1").unwrap_err();
        assert_eq!(error.code(), Some("CLUSTERDOWN"), "{error}");
    }

    (1..=3).for_each(|id| nodes.start_node(id));
    late_subscriber.recv_response().unwrap().extract_error().unwrap();
    for line in ["RPUSH busy next", "RPUSH idle next", "PUBLISH news next"] {
        execute(&mut patient.redis(), line);
    }
    for mut client in [busy_worker, late_worker, early_subscriber, late_subscriber] {
        let words = Vec::<String>::from_redis_value(client.recv_response().unwrap()).unwrap();
        assert_eq!(words.last().unwrap(), "next");
    }
}

#[virtual_time::test]
fn a_gateway_keeps_serving_after_a_pause_or_when_it_knows_only_one_node() {
    let mut nodes = Nodes::start();
    let gateway = Gateway::start(&[nodes.client_addr(1), free_addr().to_string()], "--wait 30s");
    wait_for("it has found all nodes", || {
        get(gateway.http_port, "/metrics").body.contains("oarlock_gateway_nodes 3").then_some(())
    });

    Application::during(&gateway, |application| {
        // This is longer than the time after which a gateway treats a silent node as failed.
        gateway.process.signal(Signal::STOP);
        thread::sleep(Duration::from_millis(1100));
        gateway.process.signal(Signal::CONT);
        application.wait_for_progress();
        nodes.kill(1);
    });
}

#[virtual_time::test]
fn a_gateway_that_the_nodes_have_forgotten_counts_its_own_subscribers() {
    let nodes = Nodes::start();
    let gateways = [Gateway::to(&nodes, ""), Gateway::to(&nodes, "")];
    let mut subscriber = gateways[0].redis();
    execute(&mut subscriber, "SUBSCRIBE news");
    let mut clients = gateways.each_ref().map(Gateway::redis);

    for (gateway, client) in gateways.iter().zip(&mut clients) {
        execute(client, "PUBSUB NUMPAT");
        gateway.process.signal(Signal::STOP);
    }
    wait_for("the nodes have forgotten both", || {
        let list: String = query(&mut nodes.redis(1), "CLIENT LIST").ok()?;
        (!list.contains("oarlock-gateway")).then_some(())
    });

    // The second gateway has no subscriber to report to the cluster. Its client must get a reply
    // anyway.
    let expected = [("news".to_owned(), 1), ("other".to_owned(), 0)];
    for ((gateway, mut client), expected) in gateways.iter().zip(clients).zip(expected) {
        let question = format!("PUBSUB NUMSUB {}\r\n", expected.0);
        client.send_packed_command(question.as_bytes()).unwrap();
        gateway.process.signal(Signal::CONT);
        let count = <(String, u64)>::from_redis_value(client.recv_response().unwrap());
        assert_eq!(count.unwrap(), expected);
    }
}

#[virtual_time::test]
fn a_gateway_exits_only_if_another_cluster_answers_at_most_of_its_addresses() {
    let mut nodes = Nodes::start();
    let mut gateway = Gateway::to(&nodes, "");
    let mostly_down = [nodes.client_addr(1), free_addr().to_string(), free_addr().to_string()];
    let mut undecided = Gateway::start(&mostly_down, "--wait 30s");
    execute(&mut gateway.redis(), "SET a 1");
    execute(&mut undecided.redis(), "SET b 1");

    (1..=3).for_each(|id| nodes.kill(id));
    thread::sleep(Duration::from_secs(6));
    assert_eq!(gateway.process.ended(), None, "an outage is no reason to exit");

    for id in 1..=3 {
        std::fs::remove_dir_all(nodes.dir_of(id)).unwrap();
        nodes.start_node(id);
    }
    assert_eq!(wait_for("the gateway exits", || gateway.process.ended()).code(), Some(1));
    gateway.process.log().wait_for("another cluster now answers");

    thread::sleep(Duration::from_secs(6));
    assert_eq!(undecided.process.ended(), None);
    assert_eq!(get(undecided.http_port, "/readyz").code, 503);
}
