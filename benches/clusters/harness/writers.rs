//! Redis clients in this process, for the loads that `oarlock bench` does not make.

use std::collections::BTreeMap;
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

use oarlock_kvserver::{SLOTS, key_slot};
use redis::{Connection, Pipeline, RedisResult};

use super::groups::Groups;
use super::nodes::Nodes;
use crate::plan::Plan;

pub(crate) const CLIENTS: usize = 64;
pub(crate) const VALUE_BYTES: usize = 256;
/// How many puts a client with pipelines has in flight.
pub(crate) const DEPTH: u32 = 32;
/// How many commands go into one pipeline that fills a store.
const PIPELINE: usize = 1000;

pub(crate) fn connect(addr: &str) -> Connection {
    let client = redis::Client::open(format!("redis://{addr}/"));
    client.and_then(|client| client.get_connection()).expect("the node listens")
}

/// Sets the keys from 0 to below `keys`.
pub(crate) fn fill(nodes: &Nodes, keys: usize, value: &[u8]) {
    let mut redis = connect(&nodes.addr(0));
    for first in (0..keys).step_by(PIPELINE) {
        let mut pipeline = redis::pipe();
        (first..keys.min(first + PIPELINE)).for_each(|key| _ = pipeline.set(key, value));
        pipeline.exec(&mut redis).expect("the writes succeed");
    }
}

/// One turn of puts.
pub(crate) struct Turn {
    pub(crate) per_second: f64,
    /// Each node's processor time, divided by the puts of the whole cluster, in microseconds.
    pub(crate) node_us: Vec<f64>,
}

/// Where clients send the commands for each slot.
pub(crate) struct Routes {
    addrs: Vec<String>,
    /// A position in `addrs` for each slot.
    slot_leaders: Vec<usize>,
}

impl Routes {
    /// The routes that Redis Cluster clients use.
    pub(crate) fn to_leaders(nodes: &Nodes) -> Self {
        Self {
            addrs: nodes.addrs().collect(),
            slot_leaders: Groups::fetch(nodes).leaders_of_slots(),
        }
    }

    pub(crate) fn to_one(addr: &str) -> Self {
        Self { addrs: vec![addr.to_owned()], slot_leaders: vec![0; SLOTS.into()] }
    }
}

/// Like [`put`], but sends each put directly to the leader of the group that owns its slot.
pub(crate) fn put_at_leaders(plan: &Plan, nodes: &Nodes, keys: usize, depth: u32) -> Turn {
    put(plan, nodes, &Routes::to_leaders(nodes), keys, depth)
}

/// Lets clients set random keys for the length of one measurement. Each client sends `depth` puts
/// before it waits for their replies.
pub(crate) fn put(plan: &Plan, nodes: &Nodes, routes: &Routes, keys: usize, depth: u32) -> Turn {
    let connect_to_all = |_| routes.addrs.iter().map(|addr| connect(addr)).collect();
    let mut clients: Vec<Vec<Connection>> = (0..CLIENTS).map(connect_to_all).collect();
    let time = Duration::from_secs_f64(plan.seconds);
    let all_are_ready = &Barrier::new(CLIENTS);

    let put = move |connections: &mut Vec<Connection>| {
        all_are_ready.wait();
        let ends = Instant::now() + time;
        let mut puts = 0;
        while Instant::now() < ends {
            let keys = (0..depth).map(|_| fastrand::usize(..keys).to_string());
            put_together(connections, &routes.slot_leaders, keys).expect("no client sees an error");
            puts += depth;
        }
        puts
    };

    let cpu_before = nodes.cpu_of_each();
    let puts: u32 = thread::scope(|scope| {
        let threads: Vec<_> = clients.iter_mut().map(|it| scope.spawn(move || put(it))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no put fails")).sum()
    });
    let used = nodes.cpu_of_each().into_iter().zip(cpu_before);
    let used = used.map(|(after, before)| after.saturating_sub(before));

    let node_us = used.map(|time| time.as_secs_f64() * 1e6 / f64::from(puts)).collect();
    Turn { per_second: f64::from(puts) / plan.seconds, node_us }
}

/// Sends each node its part of the puts with one write, and then reads all replies.
fn put_together(
    connections: &mut [Connection],
    nodes_of_slots: &[usize],
    keys: impl Iterator<Item = String>,
) -> RedisResult<()> {
    let mut pipelines: BTreeMap<usize, Pipeline> = BTreeMap::new();
    for key in keys {
        let node = nodes_of_slots[usize::from(key_slot(key.as_bytes()))];
        pipelines.entry(node).or_default().set(key, &[b'v'; VALUE_BYTES][..]);
    }

    for (node, pipeline) in &pipelines {
        connections[*node].send_packed_command(&pipeline.get_packed_pipeline())?;
    }
    for (node, pipeline) in &pipelines {
        for _ in 0..pipeline.len() {
            connections[*node].recv_response()?.extract_error()?;
        }
    }
    Ok(())
}
