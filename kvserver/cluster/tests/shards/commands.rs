//! Redis commands of clerks and of a node's own threads, at nodes that have several groups.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_kvserver::command::Value;
use oarlock_kvserver::{Clerk, KvOptions, Level, key_slot};
use oarlock_labrpc::Network;
use oarlock_raft::{Cluster, PeerId};
use oarlock_rpc::{End, codec};
use oarlock_shards::GroupId;
use oarlock_shards::node::{GROUPS_CALL, GroupChange, GroupsCall, GroupsReply, ShardedNode};
use oarlock_storage::{DiskOptions, MemoryPersister};
use tempfile::TempDir;

const LONG: Duration = Duration::from_secs(30);

/// The slot of these keys goes to the second group.
const JOBS: &str = "{a}jobs";
const LOCAL_JOBS: &str = "{a}local";

/// Three nodes on the simulated network.
struct Nodes {
    network: Network,
    all: Vec<ShardedNode>,
    _dir: TempDir,
}

impl Nodes {
    fn start() -> Self {
        let network = Network::new(1);
        let dir = tempfile::tempdir().unwrap();
        let open = |me: u64| {
            let peer = |id| (PeerId(id), end(&network, &format!("{me}"), &format!("peer {id}")));
            let cluster = Cluster::of(PeerId(me), (1..=3).map(peer).collect());
            let options = KvOptions { request_timeout: LONG, ..KvOptions::default() };
            let dir = dir.path().join(me.to_string());
            std::fs::create_dir(&dir).unwrap();

            let first = Box::new(MemoryPersister::new());
            let mut disk = DiskOptions::new(me);
            disk.segment_bytes = 1 << 20;
            let node = ShardedNode::open(
                cluster,
                first,
                options,
                &dir,
                disk,
                oarlock_shards::node::PlacementOptions::default(),
            )
            .unwrap();
            network.add_server(format!("peer {me}"), Arc::new(node.to_peers()));
            network.add_server(format!("node {me}"), Arc::new(node.to_clients()));
            node
        };
        let all = (1..=3).map(open).collect();
        Self { network, all, _dir: dir }
    }

    fn clerk(&self, name: &str) -> Clerk {
        let ends = (1..=3).map(|id| end(&self.network, name, &format!("node {id}")));
        Clerk::new(ends.collect()).with_command_timeout(LONG)
    }

    /// Begins the first change of the groups.
    fn begin(&self, change: GroupChange) {
        let args = codec::encode(&GroupsCall(Some((1, change)))).unwrap();
        let reply = end(&self.network, "operator", "node 1").call(GROUPS_CALL, args).wait();
        let GroupsReply(report) = codec::decode(&reply.unwrap()).unwrap();
        report.unwrap();
    }

    /// The position of the second group's leader, if that group has keys.
    fn second_leader(&self) -> Option<usize> {
        let member = self.all[0].member_of(GroupId(2)).filter(|it| it.status().keys > 0)?;
        Some(member.status().leader?.0 as usize - 1)
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.all.iter().for_each(ShardedNode::kill);
        self.network.shutdown();
    }
}

fn end(network: &Network, from: &str, to: &str) -> Arc<dyn End> {
    let name = format!("{from} > {to}");
    let end = network.make_end(&name);
    network.connect(&name, to);
    network.enable(&name, true);
    end
}

#[virtual_time::test]
fn workers_get_each_job_once_while_their_list_moves_and_its_leader_is_killed() {
    assert!(key_slot(JOBS.as_bytes()) >= 8192);
    let nodes = Nodes::start();
    let mut producer = nodes.clerk("producer");
    producer.command(["HSET", "{a}kept", "field", "value"]).unwrap();

    let mut clerk = nodes.clerk("worker");
    let (on_job, jobs) = mpsc::channel();
    let worker = thread::spawn(move || {
        let popped = std::iter::repeat_with(|| clerk.pop(JOBS, LONG).unwrap().unwrap());
        popped.take_while(|job| job != b"stop").for_each(|job| on_job.send(job).unwrap());
    });

    // Push each job only after the previous one is done, so that the worker often has to block for its next job.
    let mut count = 0;
    let mut push = || {
        count += 1;
        producer.command(["RPUSH", JOBS, &count.to_string()]).unwrap();
        assert_eq!(jobs.recv_timeout(LONG), Ok(count.to_string().into_bytes()));
    };

    nodes.begin(GroupChange::Add(1));
    let leader = (0..10_000).find_map(|_| {
        push();
        nodes.second_leader()
    });
    let leader = leader.expect("the slot moves");
    (0..5).for_each(|_| push());

    let store = nodes.all[(leader + 1) % 3].store();
    let local_worker = thread::spawn(move || store.pop(LOCAL_JOBS, LONG));
    nodes.all[leader].kill();
    (0..5).for_each(|_| push());
    producer.command(["RPUSH", JOBS, "stop"]).unwrap();
    producer.command(["RPUSH", LOCAL_JOBS, "local"]).unwrap();

    worker.join().unwrap();
    assert_eq!(jobs.try_iter().count(), 0);
    assert_eq!(local_worker.join().unwrap(), Ok(Some(b"local".into())));
    assert_eq!(producer.command(["DBSIZE"]), Ok(Value::Integer(1)));
    assert_eq!(producer.command(["BLPOP", "a", "b", "0"]).unwrap_err().code(), Some("CROSSSLOT"));
}

#[track_caller]
#[expect(clippy::disallowed_methods, reason = "this waits in real time")]
fn wait_until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + LONG;
    while !holds() {
        assert!(Instant::now() < deadline, "{what}: not within {LONG:?}");
        thread::sleep(Duration::from_millis(10));
    }
}

#[virtual_time::test]
fn a_node_needs_space_only_for_the_data_of_its_own_replicas() {
    const VALUE_BYTES: u64 = 10_000;

    let nodes = Nodes::start();
    let value = "x".repeat(VALUE_BYTES as usize);
    nodes.clerk("writer").command(["SET", "key", &value]).unwrap();
    wait_until("the raise", || nodes.all[0].first().level() == Level::HIGHEST);
    nodes.begin(GroupChange::Replicas(Some(1)));
    wait_until("the key has left the first group, and all nodes count it", || {
        nodes.all.iter().all(|node| {
            node.first().status().keys == 0 && node.store().status().data_bytes >= VALUE_BYTES
        })
    });

    let has_replica: Vec<bool> =
        nodes.all.iter().map(|it| it.member_of(GroupId(2)).is_some()).collect();
    let counts_value: Vec<bool> =
        nodes.all.iter().map(|it| it.store().local_data_bytes() >= VALUE_BYTES).collect();
    assert_eq!(has_replica.iter().filter(|has| **has).count(), 1);
    assert_eq!(counts_value, has_replica);
}
