//! Tests of pub/sub messages from a group other than group 1, at a node that has no replica of that group.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use oarlock_front_end::listeners::feeds::{Broadcast, FeedUser};
use oarlock_keyspace::Protocol;
use oarlock_raft::PeerId;
use oarlock_storage::MemoryPersister;

use super::*;
use crate::server::GroupRole;
use crate::server::tests::{Cluster, steady};
use crate::{KvOptions, KvServer};

const LONG: Duration = Duration::from_secs(20);
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(200);

/// The test setup. The node's group 1 is separate from the publishing group, so the node sees an ACL change only when
/// the test also makes it in group 1.
struct Scene {
    client: GroupClient,
    /// The payloads of the node's messages, and `gap`.
    heard: Receiver<String>,
    tell: Sender<String>,
    _feed: FeedUser,
    second: KvServer,
    _holder: Cluster,
    node: Cluster,
}

fn execute(server: &KvServer, line: &str) {
    let words = line.split(' ').map(Into::into).collect();
    let op = Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words };
    let deadline = Instant::now() + LONG;
    while server.level() < oarlock_keyspace::Level::HIGHEST {
        assert!(Instant::now() < deadline, "the level does not rise");
        std::thread::yield_now();
    }
    server.client().execute(vec![op]).unwrap();
}

impl Scene {
    /// The node withholds messages for `request_timeout` at most.
    fn new(request_timeout: Duration) -> Self {
        let node = Cluster::new(1, KvOptions { request_timeout, ..KvOptions::default() });
        let holder = Cluster::new(1, KvOptions::default());
        let first_group = Some(holder.servers[0].clone());
        let role = GroupRole { first_group, group_number: 1, shard_state: None };
        let members = oarlock_raft::Cluster::of(PeerId(0), std::collections::BTreeMap::new());
        let persister = Box::new(MemoryPersister::new());
        let second = KvServer::open_group(PeerId(0), members, persister, steady(), role).unwrap();
        execute(&second, "DEL k");

        let end = holder.end_to_further("second", &second);
        let first = node.servers[0].client();
        let client = GroupClient::start(
            2,
            first.group().context(),
            Box::new(move |_| Some(Arc::clone(&end))),
        )
        .unwrap();
        client.hear(LeaderHint { replicas: vec![PeerId(0)], ..LeaderHint::default() });

        let (tell, heard) = channel();
        let sender = tell.clone();
        let feed = first.node.listeners.feeds.open(0, move |broadcast| {
            let text = match broadcast {
                Broadcast::Messages(it) => String::from_utf8_lossy(&it[0].payload).into_owned(),
                Broadcast::Gap(_) => "gap".to_owned(),
            };
            _ = sender.send(text);
        });
        Self { client, heard, tell, _feed: feed, second, _holder: holder, node }
    }

    /// Publishes `payload` in the second group, and makes the node's feed reader catch up with that group.
    fn publish(&self, payload: &str) -> Result<(), ExecuteError> {
        execute(&self.second, &format!("PUBLISH news {payload}"));
        self.catch_up()
    }

    fn catch_up(&self) -> Result<(), ExecuteError> {
        let (sender, caught_up) = channel();
        self.client.catch_up(Box::new(move |result| _ = sender.send(result)));
        caught_up.recv_timeout(LONG).unwrap()
    }

    fn next(&self) -> String {
        self.heard.recv_timeout(LONG).unwrap()
    }
}

#[virtual_time::test]
fn a_message_is_withheld_until_the_node_has_the_acl_version_of_its_group() {
    let scene = Scene::new(LONG);
    scene.publish("before").unwrap();
    assert_eq!(scene.next(), "before");

    execute(&scene.second, "ACL SETUSER app off");
    assert!(scene.publish("after").is_err());
    assert!(scene.heard.try_recv().is_err(), "the node lacks the user");

    execute(&scene.node.servers[0], "ACL SETUSER app off");
    scene.catch_up().unwrap();
    assert_eq!(scene.next(), "after");
}

#[virtual_time::test]
fn subscribers_are_disconnected_if_their_node_does_not_get_the_groups_acl_version() {
    let scene = Scene::new(KvOptions::default().request_timeout);
    execute(&scene.second, "ACL SETUSER app off");
    assert!(scene.publish("lost").is_err());

    let began = Instant::now();
    (0..=10).for_each(|nth| scene.client.maintain(began + nth * MAINTENANCE_INTERVAL));
    scene.catch_up().unwrap();
    assert_eq!(scene.next(), "gap");

    execute(&scene.node.servers[0], "ACL SETUSER app off");
    scene.publish("later").unwrap();
    assert_eq!(std::iter::repeat_with(|| scene.next()).find(|it| it != "gap").unwrap(), "later");
}

#[virtual_time::test]
fn each_of_two_drains_ends_after_the_last_messages_and_none_comes_later() {
    let scene = Scene::new(LONG);
    scene.publish("first").unwrap();
    execute(&scene.second, "PUBLISH news last");
    for _ in 0..2 {
        let tell = scene.tell.clone();
        scene.client.drain(move || _ = tell.send("drained".to_owned()));
    }
    assert_eq!([(); 4].map(|()| scene.next()), ["first", "last", "drained", "drained"]);

    scene.publish("too late").unwrap();
    assert!(scene.heard.try_recv().is_err());
}

#[virtual_time::test]
fn subscribers_are_cut_off_if_the_client_is_closed_before_its_drain_has_ended() {
    let scene = Scene::new(LONG);
    scene.publish("first").unwrap();
    let _unanswered = scene.client.feed_reader.begin_drain().unwrap();
    scene.client.close();
    assert_eq!([scene.next(), scene.next()], ["first", "gap"]);
}

#[virtual_time::test]
fn subscribers_wait_for_an_unreachable_group_as_long_as_change_feeds_retain_events() {
    let scene = Scene::new(KvOptions::default().request_timeout);
    let first = scene.node.servers[0].client();
    let unreachable = GroupClient::start(3, first.group().context(), Box::new(|_| None)).unwrap();
    let began = Instant::now();

    let has_gap_at = |time: &Duration| {
        unreachable.maintain(began + *time);
        scene.heard.try_recv().is_ok()
    };
    let gaps: Vec<_> = (0..=600).map(|nth| nth * MAINTENANCE_INTERVAL).filter(has_gap_at).collect();
    assert_eq!(gaps, [60, 120].map(Duration::from_secs));
}

#[virtual_time::test]
fn a_process_pause_does_not_count_as_time_in_which_a_group_was_unreachable() {
    let scene = Scene::new(KvOptions::default().request_timeout);
    let first = scene.node.servers[0].client();
    let unreachable = GroupClient::start(3, first.group().context(), Box::new(|_| None)).unwrap();

    unreachable.maintain(Instant::now());
    unreachable.maintain(Instant::now() + Duration::from_secs(3600));
    assert!(scene.heard.try_recv().is_err());
}
