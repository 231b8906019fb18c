//! The front end operations that a gateway's heartbeat thread performs for the gateway's own clients.

use std::sync::Arc;
use std::task::Wake;

use oarlock_raft::PeerId;
use oarlock_rpc::Method;

use crate::heartbeat::Beat;
use crate::resp::exchange::announce;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::announcer::{Counting, RENEWAL_INTERVAL};
use crate::resp::server_state::drops::DropReason;
use crate::resp::server_state::kills;

impl FrontEnd {
    /// Reports this gateway's subscriber counts to the nodes in `beat`, using the RPC `method`.
    #[doc(hidden)]
    pub fn announce_at_nodes(&self, beat: &Beat<'_>, method: Method) {
        let announcer = &self.subscriptions.announcer;
        announcer.heartbeat.get_or_init(|| Arc::clone(beat.heartbeat));
        // A gateway looks like one standalone server, so clients will not sum the counts of several nodes. Subscribers
        // must therefore be counted across all nodes.
        announcer.set_widest(Counting::AllNodes);
        announce(&self.subscriptions, PeerId(0), beat, method);
        if beat.is_every(RENEWAL_INTERVAL) {
            self.stats.sample_rates();
        }
    }

    /// Schedules an announcement to every node. Its reply shows whether that node has lost the earlier announcements.
    #[doc(hidden)]
    pub fn probe_nodes(&self) {
        self.subscriptions.announcer.probe_all();
    }

    /// Wakes all clients, so that they apply the store's new settings and permissions.
    #[doc(hidden)]
    pub fn on_new_settings(&self) {
        let settings = self.store.settings();
        self.listeners.iter().for_each(|listeners| listeners.on_settings(&settings));
        self.clients.all().into_iter().for_each(Wake::wake);
    }

    /// Disconnects all clients, and logs `why`. Calls `done` once none of them can write any more. `done` must not
    /// block.
    #[doc(hidden)]
    pub fn kill_all_clients(&self, why: &str, done: impl FnOnce() + Send + 'static) {
        for client in self.clients.all() {
            self.stats.drops.record(DropReason::Killed, &client.addr, format_args!("{why}"));
            client.kill(self.kills.begin());
        }
        self.kills.await_all(kills::hold(done));
    }

    /// The number of clients.
    #[doc(hidden)]
    pub fn client_count(&self) -> usize {
        self.clients.len()
    }
}
