//! Tests the Sentinel interface: which node it names as the master, how that changes in a failover,
//! and the Sentinel address. The command sequences are those of real clients.

use std::collections::BTreeMap;
use std::time::Instant;

use redis::{Connection, from_redis_value};

use crate::links::Links;
use crate::support::commands::{execute, query};
use crate::support::processes::{
    Nodes, PATIENCE, Start, free_ports, info_number, redis_at, run_err, wait_for,
};

const FIND_MASTER: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

/// Three nodes with Sentinel addresses. No node is given the client address of another.
struct Scene {
    nodes: Nodes,
    links: Links,
    sentinel_ports: Vec<u16>,
}

impl Scene {
    /// Also returns the master and the two other nodes.
    fn start() -> (Self, [usize; 3]) {
        let sentinel_ports: Vec<u16> = free_ports(3);
        let through = [0, 1, 2].map(|nth| {
            let setting = format!("OARLOCK_SENTINEL_ADDR=0.0.0.0:{}", sentinel_ports[nth]);
            vec!["env".to_owned(), setting]
        });
        let start = Start { through, ..Start::default() };
        let (nodes, links) = Links::start_in(tempfile::tempdir().unwrap(), start);
        let scene = Self { nodes, links, sentinel_ports };
        (1..=3).for_each(|id| scene.wait_until_all_are_fit(id));

        let master = scene.master_at(1);
        (scene, [master, master % 3 + 1, (master + 1) % 3 + 1])
    }

    fn wait_until_all_are_fit(&self, id: usize) {
        wait_for("all nodes are fit", || {
            let reply = query::<String>(&mut self.nodes.redis(id), "SENTINEL CKQUORUM mymaster");
            reply.ok().filter(|reply| reply.starts_with("OK 3 "))
        });
    }

    fn host(&self) -> String {
        self.nodes.client_addr(1).split(':').next().unwrap().to_owned()
    }

    fn sentinel_addr(&self, id: usize) -> String {
        format!("{}:{}", self.host(), self.sentinel_ports[id - 1])
    }

    fn sentinel(&self, id: usize) -> Connection {
        redis_at(self.sentinel_addr(id))
    }

    /// The node that the Sentinel `id` names, once it names one.
    fn master_at(&self, id: usize) -> usize {
        let named: Vec<String> =
            wait_for("a master", || query(&mut self.sentinel(id), FIND_MASTER).ok());
        self.node_at(&named)
    }

    fn node_at(&self, host_and_port: &[String]) -> usize {
        (1..=3).find(|id| self.nodes.client_addr(*id) == host_and_port.join(":")).unwrap()
    }

    /// Waits for the next Sentinel announcement that the master `name` has switched. Returns the
    /// ids of the old and the new master.
    fn next_switch(&self, subscriber: &mut Connection, name: &str) -> (usize, usize) {
        loop {
            let (channel, text) = next_message(subscriber);
            let words: Vec<_> = text.split(' ').map(str::to_owned).collect();
            if channel == "+switch-master" && words[0] == name {
                return (self.node_at(&words[1..3]), self.node_at(&words[3..]));
            }
        }
    }
}

fn after(line: &str, mut redis: Connection) -> Connection {
    redis.set_read_timeout(Some(PATIENCE)).unwrap();
    execute(&mut redis, line);
    redis
}

fn send(redis: &mut Connection, line: &str) {
    redis.send_packed_command(format!("{line}\r\n").as_bytes()).unwrap();
}

/// The channel and the text of the next message.
fn next_message(subscriber: &mut Connection) -> (String, String) {
    let mut words: Vec<String> = from_redis_value(subscriber.recv_response().unwrap()).unwrap();
    let text = words.pop().unwrap();
    (words.pop().unwrap(), text)
}

#[track_caller]
fn code_of(redis: &mut Connection, line: &str) -> String {
    let error = query::<redis::Value>(redis, line).unwrap_err();
    if error.is_connection_dropped() { "closed" } else { error.code().unwrap() }.to_owned()
}

#[virtual_time::test]
fn all_nodes_name_one_master_and_announce_and_keep_its_successor() {
    let (mut scene, [master, second, third]) = Scene::start();
    for id in 1..=3 {
        assert_eq!(scene.master_at(id), master);
        let named: Vec<String> =
            wait_for("a master", || query(&mut scene.nodes.redis(id), FIND_MASTER).unwrap());
        assert_eq!(scene.node_at(&named), master);
    }
    let mut jedis = after("SUBSCRIBE +switch-master", scene.nodes.redis(second));
    let mut lettuce = after("PSUBSCRIBE *", after("SENTINEL MASTER shop", scene.sentinel(third)));

    scene.nodes.kill(master);
    let (from, to) = scene.next_switch(&mut jedis, "mymaster");
    assert!(from == master && to != master);
    assert_eq!(scene.next_switch(&mut lettuce, "shop"), (from, to));

    scene.nodes.start_node(master);
    let returned = format!(" {} @ shop ", scene.sentinel_ports[master - 1]);
    while !next_message(&mut lettuce).1.contains(&returned) {}
    assert_eq!([1, 2, 3].map(|id| scene.master_at(id)), [to; 3]);
}

#[virtual_time::test]
fn a_master_that_stops_announces_its_successor_itself() {
    let (mut scene, [master, ..]) = Scene::start();
    let mut go_redis =
        after("SUBSCRIBE +switch-master", after(FIND_MASTER, scene.sentinel(master)));
    let mut worker = after("PING", scene.nodes.redis(master));
    send(&mut worker, "BLPOP jobs 0");

    let asked = Instant::now();
    scene.nodes.terminate(master);
    assert!(asked.elapsed().as_secs() >= 1, "Redisson needs a second to leave");
    assert_eq!(scene.next_switch(&mut go_redis, "mymaster").0, master);
    assert!(worker.recv_response().unwrap_err().is_connection_dropped());
}

#[virtual_time::test]
fn an_outgoing_master_does_nothing_for_clients_that_leave_and_serves_those_that_stay() {
    let (scene, [master, second, _]) = Scene::start();
    let mut observer = scene.nodes.redis(master);
    let mut subscriber = after("SUBSCRIBE +switch-master", scene.sentinel(master));
    let mut go_redis = after("CLIENT SETINFO LIB-NAME go-redis(,go1)", scene.nodes.redis(master));
    let mut worker = after("PING", scene.nodes.redis(master));
    send(&mut worker, "BLPOP jobs 0");
    wait_for("the worker waits", || {
        info_number(&mut observer, "blocked_clients").filter(|it| *it == 1)
    });

    let asked = Instant::now();
    execute(&mut scene.sentinel(second), "SENTINEL FAILOVER mymaster");
    assert_eq!(scene.next_switch(&mut subscriber, "mymaster").0, master);
    send(&mut go_redis, "INCR abandoned");
    drop(go_redis);
    execute(&mut observer, "RPUSH jobs job");
    // If the machine stalls, the write may legitimately have been executed.
    let was_quick = asked.elapsed().as_millis() < 400;

    let job: Vec<String> = from_redis_value(worker.recv_response().unwrap()).unwrap();
    assert_eq!(job, ["jobs", "job"]);
    assert!(asked.elapsed().as_millis() >= 1500, "Redisson needs a second to leave");
    assert!(!was_quick || !query::<bool>(&mut observer, "EXISTS abandoned").unwrap());
}

#[virtual_time::test]
fn a_master_that_is_cut_off_is_replaced_and_sends_its_sentinel_clients_on() {
    let (scene, [master, second, third]) = Scene::start();
    let mut subscriber = after("SUBSCRIBE +switch-master", scene.sentinel(second));
    let mut ruby = after("ROLE", scene.nodes.redis(master));
    let mut plain = after("PING", scene.nodes.redis(master));
    after(FIND_MASTER, scene.sentinel(master));

    scene.links.cut(master, second);
    scene.links.cut(master, third);
    assert_eq!(scene.next_switch(&mut subscriber, "mymaster").0, master);
    wait_for("it names no master", || query::<()>(&mut scene.sentinel(master), FIND_MASTER).err());

    assert_eq!(code_of(&mut ruby, "INCR n"), "closed");
    assert_eq!(code_of(&mut plain, "INCR n"), "CLUSTERDOWN");
    assert_eq!(code_of(&mut plain, "PING"), "closed");
    assert_eq!(code_of(&mut after("ROLE", scene.nodes.redis(master)), "INCR n"), "CLUSTERDOWN");
    assert_eq!(code_of(&mut scene.sentinel(master), FIND_MASTER), "closed");
    assert_eq!(code_of(&mut scene.sentinel(master), "SENTINEL MASTER mymaster"), "MASTERDOWN");
    assert_eq!(
        query::<Option<Vec<String>>>(&mut scene.nodes.redis(master), FIND_MASTER).unwrap(),
        None
    );
    assert_eq!(code_of(&mut scene.sentinel(master), "HELLO 3"), "closed");
    assert_eq!(code_of(&mut scene.nodes.redis(master), "SUBSCRIBE news"), "closed");
}

#[virtual_time::test]
fn the_lists_have_each_name_of_the_master_and_show_a_dead_sentinel_as_down() {
    let (mut scene, [master, second, third]) = Scene::start();
    let mut sentinel = scene.sentinel(second);
    let mut list = |line, field| -> Vec<String> {
        let entries: Vec<BTreeMap<String, String>> = query(&mut sentinel, line).unwrap();
        entries.into_iter().map(|mut entry| entry.remove(field).unwrap()).collect()
    };

    execute(&mut scene.sentinel(master), "SENTINEL MASTER cache");
    wait_for("the name", || {
        (list("SENTINEL MASTERS", "name") == ["mymaster", "cache"]).then_some(())
    });

    scene.nodes.kill(third);
    wait_for("the flag", || {
        let mut flags = list("SENTINEL SENTINELS mymaster", "flags");
        flags.sort();
        (flags == ["s_down,sentinel,disconnected", "sentinel"]).then_some(())
    });
}

#[virtual_time::test]
fn a_sentinel_address_takes_the_options_that_clients_give_all_their_connections() {
    let (scene, [master, ..]) = Scene::start();
    let mut sentinel = scene.sentinel(master);
    execute(&mut sentinel, "CLIENT NO-EVICT ON");
    execute(&mut sentinel, "CLIENT NO-TOUCH ON");
    query::<()>(&mut sentinel, "CLIENT TRACKING ON BCAST").unwrap();
    let info: String = query(&mut scene.nodes.redis(master), "INFO clients").unwrap();
    assert!(info.contains("tracking_clients:0"), "{info}");
}

#[virtual_time::test]
fn the_sentinel_address_acts_only_as_a_sentinel_and_has_the_same_users() {
    let (scene, [master, ..]) = Scene::start();
    let mut sentinel = scene.sentinel(1);
    let info: String = query(&mut sentinel, "INFO").unwrap();
    let line =
        format!("status=ok,address={},slaves=0,sentinels=3", scene.nodes.client_addr(master));
    assert!(info.contains("redis_mode:sentinel") && info.contains(&line), "{info}");
    assert_eq!(query::<String>(&mut sentinel, "INFO replication").unwrap(), "");
    let role: (String, Vec<String>) = query(&mut sentinel, "ROLE").unwrap();
    assert_eq!(role, ("sentinel".to_owned(), vec!["mymaster".to_owned()]));
    for line in ["GET k", "PUBLISH +switch-master x", "MULTI", "ACL SETUSER x", "CLIENT KILL ID 1"]
    {
        let error = query::<()>(&mut sentinel, line).unwrap_err().to_string();
        assert!(error.contains("at a Sentinel address"), "{line}: {error}");
    }

    let others: Vec<BTreeMap<String, String>> =
        query(&mut sentinel, "SENTINEL SENTINELS mymaster").unwrap();
    let others = others.iter().map(|it| (it["ip"].clone(), it["port"].parse().unwrap()));
    assert!(others.eq(scene.sentinel_ports[1..].iter().map(|port| (scene.host(), *port))));

    let mut admin = scene.nodes.redis(1);
    let mut subscriber = after("SUBSCRIBE +switch-master", sentinel);
    assert_eq!(query::<u32>(&mut admin, "PUBLISH +switch-master forged").unwrap(), 0);
    execute(&mut admin, "SENTINEL FAILOVER mymaster");
    assert!(next_message(&mut subscriber).1.starts_with("mymaster "));

    execute(&mut admin, "ACL SETUSER default >secret");
    assert_eq!(code_of(&mut scene.sentinel(1), FIND_MASTER), "NOAUTH");
    execute(&mut after("AUTH secret", scene.sentinel(1)), FIND_MASTER);

    let said = run_err(&["status", "--addr", &scene.sentinel_addr(1)]);
    assert!(said.contains("Sentinel address, and its client address is needed"), "{said}");
}

#[virtual_time::test]
fn a_setting_lets_only_the_named_master_report_the_master_role() {
    let (mut scene, [master, second, third]) = Scene::start();
    let replication_of =
        |id| query::<String>(&mut scene.nodes.redis(id), "INFO replication").unwrap();
    assert!(replication_of(second).contains("role:master"));

    execute(&mut scene.nodes.redis(master), "CONFIG SET master-role named");
    let address = scene.nodes.client_addr(master).replace(':', "\r\nmaster_port:");
    let replica_info = format!("role:slave\r\nmaster_host:{address}\r\nmaster_link_status:up");
    for id in [second, third] {
        wait_for("the setting is applied", || replication_of(id).find(&replica_info));
    }
    assert!(replication_of(master).contains("role:master"));
    execute(&mut scene.nodes.redis(second), "SET k v");

    let mut dot_net = after("SUBSCRIBE __Booksleeve_MasterChanged", scene.nodes.redis(second));
    let greet = |id| {
        after("INFO replication", after("CLIENT SETINFO LIB-NAME SE.Redis", scene.nodes.redis(id)))
    };
    let mut informed = [1, 2, 3].map(greet);
    scene.nodes.kill(master);
    assert_eq!(next_message(&mut dot_net).1, "*");
    assert!(
        informed[scene.master_at(second) - 1].recv_response().unwrap_err().is_connection_dropped()
    );

    let replicas: Vec<BTreeMap<String, String>> =
        query(&mut scene.sentinel(second), "SENTINEL REPLICAS mymaster").unwrap();
    let dead = replicas.iter().find(|it| it["name"] == scene.nodes.client_addr(master)).unwrap();
    assert_eq!((replicas.len(), &*dead["flags"]), (2, "s_down,slave,disconnected"));
}
