//! The members thread: connects to members as they come, and ends the peer when it was removed (section 6).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::health_log::HealthLog;
use crate::cluster::Connect;
use crate::error::Stopped;
use crate::peer::Shared;
use crate::rules::{Due, Rules};
use crate::types::PeerId;

/// Members that could not be connected to are tried again after this time.
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// The other members, and where each is found.
type Addresses = BTreeMap<PeerId, String>;

/// The thread's own state.
pub(crate) struct Members {
    me: PeerId,
    connect: Arc<dyn Connect>,
    known: Addresses,
    connected: Addresses,
    /// When to try again to reach the members that could not be connected to, if there are any.
    try_again: Option<Instant>,
}

impl Members {
    /// Connects to the members there are now.
    pub(crate) fn connect(shared: &Shared, me: PeerId, connect: Arc<dyn Connect>) -> Self {
        let (known, connected) = (Addresses::new(), Addresses::new());
        let mut members = Self { me, connect, known, connected, try_again: None };
        members.follow(shared, shared.look(|rules, _| rules.other_members()));
        members
    }

    /// The thread's body.
    pub(crate) fn run(mut self, shared: &Arc<Shared>) {
        let mut health_log = HealthLog::default();
        loop {
            let due = |rules: &mut Rules, now| match (rules.other_members(), self.try_again) {
                _ if rules.is_removed() || rules.contradiction().is_some() => Due::Now(None),
                _ if health_log.is_news(rules) => Due::Now(Some(self.known.clone())),
                (wanted, None) if wanted == self.known => Due::WhenWoken,
                (wanted, Some(at)) if wanted == self.known && now < at => Due::At(at),
                (wanted, _) => Due::Now(Some(wanted)),
            };
            let Ok(wanted) = shared.take(&shared.members, due) else { break };
            if let Some(what) = shared.look(|rules, _| rules.contradiction().map(str::to_owned)) {
                log::error!(target: "CONF", "S{} stops: {what}", self.me);
                shared.stop(Stopped::contradicted(&what));
                break;
            }
            health_log.say(shared);
            let Some(wanted) = wanted else {
                log::info!(target: "CONF", "S{} was removed from its cluster", self.me);
                shared.stop(Stopped::removed());
                break;
            };
            self.follow(shared, wanted);
        }
        // The peer stops.
        self.connected.keys().for_each(|&peer| shared.set_end(peer, None));
    }

    /// Connects to `wanted`, and to no others.
    fn follow(&mut self, shared: &Shared, wanted: Addresses) {
        self.connected.retain(|&peer, address| {
            let stays = wanted.get(&peer) == Some(address);
            if !stays {
                shared.set_end(peer, None);
            }
            stays
        });
        for (&peer, address) in &wanted {
            if self.connected.contains_key(&peer) {
                continue;
            }
            if let Some(end) = self.connect.connect(peer, address) {
                shared.set_end(peer, Some(end));
                self.connected.insert(peer, address.clone());
            } else if self.known.get(&peer) != Some(address) {
                log::warn!(target: "CONF", "S{} cannot reach member {peer} at {address:?}", self.me);
            }
        }
        let are_all_connected = self.connected.len() == wanted.len();
        self.try_again = (!are_all_connected).then(|| Shared::now() + TRY_AGAIN);
        self.known = wanted;
    }
}
