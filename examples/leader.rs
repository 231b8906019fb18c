//! Work that only the leader does, and what an operator does with a leader: this example finds a follower that is down,
//! and transfers the leadership before it stops a node. All three nodes run in this process.
//!
//! `cargo run --example leader`

use std::collections::BTreeMap;
use std::error::Error;
use std::net::TcpListener;
use std::sync::mpsc::{self, Sender};
use std::thread;
use std::time::{Duration, Instant};

use oarlock_node::{
    EntryId, Node, PeerId, ReplicatedOptions, RestoreError, SiteOptions, StateMachine,
};

const TIMEOUT: Duration = Duration::from_secs(10);

/// A follower counts as down if it has not replied to the leader for this long.
const SILENCE_MAX: Duration = Duration::from_secs(2);

type Fallible<T> = Result<T, Box<dyn Error>>;

#[derive(Default)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Output = u64;

    fn apply(&mut self, _id: EntryId, n: u64) -> u64 {
        self.0 += n;
        self.0
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_le_bytes().to_vec()
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let bytes = snapshot.try_into().map_err(|_| RestoreError("not 8 bytes".into()))?;
        self.0 = u64::from_le_bytes(bytes);
        Ok(())
    }
}

/// Reports the node's id and its count whenever it has become the leader. Returns when the node stops.
fn work_while_leading(node: &Node<Counter>, report: &Sender<(PeerId, u64)>) {
    for term in node.replicated().leadership().flatten() {
        // Without this wait, the state could still lack commands that the previous leader acknowledged.
        if node.replicated().wait_until_established(term, Instant::now() + TIMEOUT).is_ok()
            && let Ok(count) = node.read_stale(|counter| counter.0)
        {
            _ = report.send((node.status().id, count));
        }
    }
}

fn silent_followers(leader: &Node<Counter>) -> Vec<PeerId> {
    let peers = leader.status().peers.into_iter();
    peers.filter(|peer| peer.last_contact > SILENCE_MAX).map(|peer| peer.id).collect()
}

/// Finds a free port for each node. All three are held at once, so that they differ.
fn three_members() -> Fallible<BTreeMap<PeerId, String>> {
    let mut members = BTreeMap::new();
    let mut listeners = Vec::new();
    for id in [1, 2, 3].map(PeerId) {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        members.insert(id, listener.local_addr()?.to_string());
        listeners.push(listener);
    }
    Ok(members)
}

pub(crate) fn main() -> Fallible<()> {
    let dir = tempfile::tempdir()?;
    let members = three_members()?;
    let mut nodes = BTreeMap::new();
    for &id in members.keys() {
        let site = SiteOptions::new(id, members.clone(), dir.path().join(id.to_string()));
        nodes.insert(id, Node::start(&site, Counter::default(), ReplicatedOptions::default())?);
    }

    let (report, reports) = mpsc::channel();
    let operate = || -> Fallible<()> {
        let (first, _) = reports.recv_timeout(TIMEOUT)?;
        let count = nodes[&first].submit_until(&7, Instant::now() + TIMEOUT)?;
        println!("node {first} leads, and has counted to {count}");

        nodes[&first].transfer_leadership(TIMEOUT)?;
        let (second, inherited) = reports.recv_timeout(TIMEOUT)?;
        println!("node {second} has taken over at the count {inherited}");

        nodes[&first].stop();
        thread::sleep(SILENCE_MAX + Duration::from_secs(1));
        let silent = silent_followers(&nodes[&second]);
        println!("node {second} does not hear from {silent:?}");

        if inherited != count || silent != [first] {
            return Err("the new leader has an old count, or has not found the stopped node".into());
        }
        Ok(())
    };
    thread::scope(|scope| {
        for node in nodes.values() {
            scope.spawn(|| work_while_leading(node, &report));
        }
        let result = operate();
        nodes.values().for_each(Node::stop);
        result
    })
}
