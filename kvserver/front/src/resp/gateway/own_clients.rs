//! What a gateway's heartbeat does for the gateway's own clients.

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
    /// Tells the nodes of the `beat` of the subscribers, by `method`.
    #[doc(hidden)]
    pub fn announce_at_nodes(&self, beat: &Beat<'_>, method: Method) {
        let announcer = &self.subscriptions.announcer;
        announcer.heartbeat.get_or_init(|| Arc::clone(beat.heartbeat));
        // To its clients a gateway is one server, so no program adds up the counts of several.
        announcer.set_widest(Counting::AllNodes);
        announce(&self.subscriptions, PeerId(0), beat, method);
        if beat.is_every(RENEWAL_INTERVAL) {
            self.stats.sample_rates();
        }
    }

    /// Makes an announcement to each node due, which shows whether that node has forgotten the earlier ones.
    #[doc(hidden)]
    pub fn probe_nodes(&self) {
        self.subscriptions.announcer.probe_all();
    }

    /// Lets the clients take up the store's new settings and rights.
    #[doc(hidden)]
    pub fn on_new_settings(&self) {
        let settings = self.store.settings();
        self.listeners.iter().for_each(|listeners| listeners.on_settings(&settings));
        self.clients.all().into_iter().for_each(Wake::wake);
    }

    /// Kills all clients, and logs `why`. Calls `done`, which must not block, once they can write no more.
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
