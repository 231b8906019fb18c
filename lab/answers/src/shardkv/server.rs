//! A server of a replica group. While the server leads, a background thread, the *mover*, fetches
//! new configurations and sends shards to their new groups.

use std::time::Duration;

use oarlock_lab::{
    Directory, End, Handlers, LabControllerClerk, LabRaft, LabShardServer, Membership, Persister,
    rt, trace,
};

use super::messages::{Install, Reply, Request};
use super::store::{Command, Store};
use crate::raft::Raft;
use crate::rsm::{Caller, Refusal, Replica};
use crate::shardctrler;

/// The pause of a mover that has found nothing to do.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// A handle on one server.
#[derive(Clone)]
pub struct Server {
    replica: Replica<Store>,
    directory: Directory,
}

impl LabShardServer for Server {
    type Raft = Raft;

    fn start(
        servers: Vec<End>,
        me: usize,
        persister: Persister,
        maxraftstate: Option<usize>,
        membership: Membership,
    ) -> Self {
        let Membership { group, controllers, directory } = membership;
        let replica = Replica::start(Store::new(group), servers, me, persister, maxraftstate);
        let server = Self { replica, directory };
        let mover = server.clone();
        rt::spawn(move || mover.run_mover(shardctrler::Clerk::new(controllers)));
        server
    }

    fn serve(&self, handlers: &mut Handlers) {
        handlers.add(self, Self::request);
        handlers.add(self, Self::install);
    }

    fn raft(&self) -> &Raft {
        self.replica.raft()
    }
}

impl Server {
    fn request(&self, request: Request) -> Result<Reply, Refusal> {
        self.replica.submit(Command::Request(request))
    }

    fn install(&self, install: Install) -> Result<Reply, Refusal> {
        // Refuse a shard of a configuration that this group has not reached yet. The state machine
        // would refuse it too, but each retry would then add the whole shard to the log.
        let (_, leads) = self.raft().get_state();
        if leads && self.replica.peek(|store| store.config.num < install.num) {
            return Ok(Reply::WrongGroup);
        }
        self.replica.submit(Command::Install(install))
    }

    fn run_mover(&self, mut controller: shardctrler::Clerk) {
        let mut committed_in = 0;
        loop {
            let (term, leads) = self.raft().get_state();
            // Commit a no-op once in each term. A new leader commits the entries of earlier terms
            // only together with an entry of its own term. Without the no-op, the group could wait
            // for ever for a shard that is already in its log.
            if leads && term != committed_in && self.replica.submit(Command::Nothing).is_ok() {
                committed_in = term;
            }
            if leads {
                self.send_leaving_shards();
            }
            if !leads || !self.take_next_config(&mut controller) {
                rt::sleep(POLL_EVERY);
            }
        }
    }

    /// Sends each leaving shard to its new group. Each shard gets its own thread, so that a group
    /// that is down does not delay the other shards.
    fn send_leaving_shards(&self) {
        rt::scope(|scope| {
            for (install, servers) in self.replica.peek(Store::leaving) {
                scope.spawn(move || {
                    let reply = Caller::of(&self.directory, &servers).try_each(&install);
                    if matches!(reply, Some(Reply::Done(_))) {
                        let Install { num, shard, .. } = install;
                        trace!(
                            "MOVE",
                            "shard {shard} has reached its group of configuration {num}"
                        );
                        _ = self.replica.submit(Command::Delete { num, shard });
                    }
                });
            }
        });
    }

    /// Returns whether the group has moved on to another configuration.
    fn take_next_config(&self, controller: &mut shardctrler::Clerk) -> bool {
        let (num, is_settled) = self.replica.peek(|store| (store.config.num, store.is_settled()));
        if !is_settled {
            return false;
        }
        let next = controller.query(Some(num + 1));
        next.num > num && self.replica.submit(Command::Reconfigure(next)).is_ok()
    }
}
