//! One server of a group. It serves the shards that the controller gives to its group.

use std::sync::Arc;

use oarlock_lab::{
    ApplyMsg, Directory, End, GroupId, Handlers, LabControllerClerk, LabRaft, LabShardServer,
    Membership, Persister, rt,
};

use super::messages::{Reply, Request};
use crate::raft::Raft;
use crate::shardctrler;

/// A handle on one server. Its clones are the same server.
#[derive(Clone)]
pub struct Server {
    raft: Raft,
    persister: Persister,
    /// The size of Raft's persisted state at which a snapshot is due. `None`: take none.
    maxraftstate: Option<usize>,
    group: GroupId,
    /// `directory.end(name)` leads to a server of another group.
    directory: Directory,
    state: Arc<rt::Mutex<State>>,
}

/// The group's configuration, its shards, and whatever else the server's threads share.
struct State {}

impl LabShardServer for Server {
    type Raft = Raft;

    /// Starts a server, for the first time or after a crash. It must return at once.
    fn start(
        servers: Vec<End>,
        me: usize,
        persister: Persister,
        maxraftstate: Option<usize>,
        membership: Membership,
    ) -> Self {
        let Membership { group, controllers, directory } = membership;
        // Restore the state from `persister.snapshot()`, unless that is empty.
        let state = Arc::new(rt::Mutex::new(State {}));
        let (apply, committed) = rt::sync_channel(0);
        let raft = Raft::make(servers, me, persister.clone(), apply);
        let server = Self { raft, persister, maxraftstate, group, directory, state };

        let (applier, poller) = (server.clone(), server.clone());
        rt::spawn(move || applier.apply_all(committed));
        rt::spawn(move || poller.poll(shardctrler::Clerk::new(controllers)));
        server
    }

    /// Names the methods that answer clerks and other groups. The test adds those of the Raft peer.
    fn serve(&self, handlers: &mut Handlers) {
        handlers.add(self, Self::request);
    }

    fn raft(&self) -> &Raft {
        &self.raft
    }
}

impl Server {
    /// Runs as long as the server does.
    fn apply_all(&self, committed: rt::Receiver<ApplyMsg>) {
        panic!("4B: write Server::apply_all, which executes requests, configurations and moves")
    }

    /// Runs as long as the server does.
    fn poll(&self, controller: shardctrler::Clerk) {
        panic!(
            "4B: write Server::poll, which puts the controller's next configuration into the log"
        )
    }

    /// Runs on a thread of its own for each request, so it may wait.
    fn request(&self, request: Request) -> Reply {
        panic!("4B: write Server::request, which gives a request to Raft and awaits its result")
    }
}
