//! A replicated job queue, with a worker that blocks until a job arrives. The example grows the cluster from one node
//! to three, and then permanently loses two of them. It recovers the jobs in two ways: from the surviving node, and
//! from a backup. All nodes run in this process.
//!
//! `cargo run --example queue`

use std::collections::VecDeque;
use std::error::Error;
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use oarlock_node::{
    Change, EntryId, Node, Once, PeerId, ReplicatedOptions, RestoreError, SiteOptions,
    StateMachine, Wire, codec, recover, restore,
};
use serde::{Deserialize, Serialize};

const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default, Serialize, Deserialize)]
struct Queue(VecDeque<String>);
impl Wire for Queue {}

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Push(String),
    Pop,
}
impl Wire for Command {}

impl StateMachine for Queue {
    type Command = Command;
    /// The job that was popped.
    type Output = Option<String>;

    fn apply(&mut self, _id: EntryId, command: Command) -> Option<String> {
        match command {
            Command::Push(job) => {
                self.0.push_back(job);
                None
            }
            Command::Pop => self.0.pop_front(),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::encode(self).expect("plain data can be encoded")
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        *self = codec::decode(snapshot)?;
        Ok(())
    }
}

type QueueNode = Node<Once<Queue>>;
type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// An address on this machine that no program uses now.
fn free_address() -> Fallible<String> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string())
}

/// Starts node `id` at `address`, on `dir`. With a `cluster_id` it joins that cluster.
fn start(id: PeerId, address: &str, dir: &Path, cluster_id: Option<u64>) -> Fallible<QueueNode> {
    let mut site = SiteOptions::new(id, [(id, address.to_owned())].into(), dir);
    site.joins = cluster_id.is_some();
    site.cluster_id = cluster_id;
    Ok(Node::start(&site, Once::default(), ReplicatedOptions::default())?)
}

/// Waits until the queue has a job, and pops it. If another worker pops the job first, this waits again. Returns `None`
/// after `TIMEOUT`.
fn next_job(node: &QueueNode) -> Fallible<Option<String>> {
    let deadline = Instant::now() + TIMEOUT;
    while node.wait_for_state(|queue| queue.0.front().map(|_| ()), deadline)?.is_some() {
        if let Some(job) = node.execute(Command::Pop)? {
            return Ok(Some(job));
        }
    }
    Ok(None)
}

fn main() -> Fallible<()> {
    let root = tempfile::tempdir()?;
    let dir = |name: &str| root.path().join(name);

    let address = free_address()?;
    let first = start(PeerId(1), &address, &dir("a"), None)?;
    let join = |id: PeerId, name: &str| -> Fallible<QueueNode> {
        let address = free_address()?;
        let node = start(id, &address, &dir(name), first.cluster_id())?;
        let members = first.change_membership(&Change::default().adding(id, address), TIMEOUT)?;
        println!("the members are {members}");
        Ok(node)
    };
    let second = join(PeerId(2), "b")?;
    let third = join(PeerId(3), "c")?;

    let job = std::thread::scope(|scope| {
        let worker = scope.spawn(|| next_job(&third));
        second.execute(Command::Push("sweep".to_owned()))?;
        worker.join().expect("the worker does not panic")
    })?;
    println!("the worker at node 3 got {job:?}");

    first.execute(Command::Push("mop".to_owned()))?;
    second.backup(dir("backup"))?;
    first.execute(Command::Push("polish".to_owned()))?;

    // Simulate the loss of nodes 2 and 3. Node 1 is stopped too, and `recover` turns its directory into that of node 4,
    // the only member of a new cluster.
    drop((second, third, first));
    recover(dir("a"), PeerId(4), &address)?;
    let recovered = start(PeerId(4), &address, &dir("a"), None)?;
    println!("recovered: {:?}", recovered.read(|queue| queue.0.clone())?);

    let address = free_address()?;
    restore(dir("backup"), dir("d"), PeerId(5), &address)?;
    let restored = start(PeerId(5), &address, &dir("d"), None)?;
    println!("restored: {:?}", restored.read(|queue| queue.0.clone())?);
    Ok(())
}
