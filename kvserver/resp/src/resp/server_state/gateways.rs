//! The registry of the gateways (proxies for Redis clients) that are connected to this node. Each gateway appears as
//! one client in `CLIENT LIST`. For each gateway, the node also records how many of that gateway's clients subscribe to
//! each pub/sub channel or pattern.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Weak};
use std::time::Instant;

use oarlock_keyspace::{Bytes, PATTERN_BYTES_MAX};
use oarlock_rpc::codec::Wire;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::account::SharedBytes;
use super::announcer::SUBJECTS_MAX;
use super::clients::Client;
use super::subscriptions::{Subscriptions, Topic, subscription_bytes};
use super::tallies::{Announcement, LIFETIME, Subject};
use crate::resp::event_queue::Hold;

/// The limits on a gateway's profile: the characters of each text field, and the length of its list of nodes.
const TEXT_CHARS_MAX: usize = 64;
const NODES_MAX: usize = 64;

/// The description of itself that a gateway sends with each heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayProfile {
    /// The name that its operator has given it.
    pub name: String,
    /// The version of its program.
    pub version: String,
    /// The number of its Redis clients.
    pub clients: u64,
    /// The nodes that it has not reached for some seconds.
    pub unreached: Vec<u64>,
}

/// A gateway that is connected to a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectedGateway {
    /// The gateway's description of itself.
    pub profile: GatewayProfile,
    /// Where its connection comes from.
    pub address: String,
}

impl Wire for ConnectedGateway {}

impl GatewayProfile {
    /// Truncates the fields, and replaces spaces, control characters and non-ASCII characters. A gateway is not
    /// trusted, and these texts appear on terminals and in `CLIENT LIST`.
    fn tidied(mut self) -> Self {
        let tidy = |text: &str| -> String {
            let visible = text.chars().map(|it| if it.is_ascii_graphic() { it } else { '_' });
            visible.take(TEXT_CHARS_MAX).collect()
        };
        self.unreached.truncate(NODES_MAX);
        Self { name: tidy(&self.name), version: tidy(&self.version), ..self }
    }
}

/// All gateways of one node.
#[derive(Default)]
pub(in crate::resp) struct Gateways {
    /// The gateways by client id. No `Presence` is dropped under this lock.
    present: Mutex<BTreeMap<u64, Arc<Presence>>>,
    /// The memory of the subscriptions of all of them.
    subscribed_bytes: Arc<SharedBytes>,
    /// How many requests with a write they have sent.
    pub(in crate::resp) writes: AtomicU64,
}

/// The registry entry of a gateway that has sent a heartbeat recently. Dropping it removes the gateway's subscriptions
/// from the counts.
pub(in crate::resp) struct Presence {
    pub(in crate::resp) client: Arc<Client>,
    address: SocketAddr,
    subscriptions: Arc<Subscriptions>,
    subscribed_bytes: Arc<SharedBytes>,
    state: Mutex<State>,
}

struct State {
    profile: GatewayProfile,
    heard_at: Instant,
    /// The sequence number of the gateway's last announcement.
    serial: Option<u64>,
    /// Whether it has announced all its subscribers since its first announcement.
    has_announced_all: bool,
    /// Set if one of the gateway's subscriptions was not counted because the ACL denied it: the
    /// version of that ACL. A newer ACL may allow the subscription, so the gateway must then
    /// announce all its subscriptions again.
    refused_at: Option<u64>,
    counts: BTreeMap<(Topic, Bytes), u32>,
    /// The `CLIENT KILL` commands that were reported to the gateway, and wait until it has disconnected its clients.
    told_kills: Vec<Hold>,
}

impl Gateways {
    /// Adds the gateway at `address`, which has the entry `client` in the client list.
    pub(in crate::resp) fn add(
        &self,
        client: Arc<Client>,
        address: SocketAddr,
        subscriptions: Arc<Subscriptions>,
    ) -> Weak<Presence> {
        client.keep_kills();
        let state = State {
            profile: GatewayProfile::default(),
            heard_at: Instant::now(),
            serial: None,
            has_announced_all: false,
            refused_at: None,
            counts: BTreeMap::new(),
            told_kills: Vec::new(),
        };
        let presence = Arc::new(Presence {
            client,
            address,
            subscriptions,
            subscribed_bytes: Arc::clone(&self.subscribed_bytes),
            state: Mutex::new(state),
        });
        let weak = Arc::downgrade(&presence);
        self.present.lock().insert(presence.client.id, presence);
        weak
    }

    /// Removes and returns the gateways that meet `condition`.
    pub(super) fn remove(&self, condition: impl Fn(&Presence) -> bool) -> Vec<Arc<Presence>> {
        let mut present = self.present.lock();
        let removed: Vec<_> = present.values().filter(|it| condition(it)).cloned().collect();
        removed.iter().filter_map(|it| present.remove(&it.client.id)).collect()
    }

    pub(super) fn list(&self) -> Vec<ConnectedGateway> {
        let describe = |presence: &Arc<Presence>| ConnectedGateway {
            profile: presence.state.lock().profile.clone(),
            address: presence.address.to_string(),
        };
        self.present.lock().values().map(describe).collect()
    }
}

impl Presence {
    pub(in crate::resp) fn is_silent(&self, now: Instant) -> bool {
        self.state.lock().heard_at + LIFETIME <= now
    }

    pub(in crate::resp) fn has_announced_all(&self) -> bool {
        self.state.lock().has_announced_all
    }

    /// Handles a heartbeat from the gateway, which is logged in as `user`. Returns whether a `CLIENT KILL` has matched
    /// the gateway since its previous heartbeat.
    pub(in crate::resp) fn on_beat(
        &self,
        profile: GatewayProfile,
        user: &str,
        is_killing: bool,
    ) -> bool {
        let profile = profile.tidied();
        let now = Instant::now();
        self.client.update(|details| {
            details.name.clone_from(&profile.name);
            "oarlock-gateway".clone_into(&mut details.lib_name);
            details.lib_ver.clone_from(&profile.version);
            user.clone_into(&mut details.user);
            details.is_authenticated = true;
            details.last_active = now;
        });

        let new_kills = self.client.take_kills();
        let is_killed = !new_kills.is_empty();
        let mut state = self.state.lock();
        state.profile = profile;
        state.heard_at = now;
        let finished = if is_killing { Vec::new() } else { std::mem::take(&mut state.told_kills) };
        state.told_kills.extend(new_kills);
        drop(state);
        drop(finished);
        is_killed
    }

    /// Applies an announcement of the gateway's subscriber counts. Returns false if the gateway must start over and
    /// announce all of them.
    ///
    /// A subscription is counted only if `may_have` permits it, and if the subscriptions of all gateways stay within
    /// `bytes_max`. `changes` is the version of the ACL that `may_have` uses.
    pub(in crate::resp) fn take(
        &self,
        Announcement { serial, is_first, counts, .. }: Announcement,
        (may_have, changes): (impl Fn(Topic, &[u8]) -> bool, u64),
        bytes_max: usize,
    ) -> bool {
        let mut state = self.state.lock();
        if is_first {
            self.end_subscriptions(&mut state);
            state.refused_at = None;
        } else if state.serial.is_none_or(|last| serial.wrapping_sub(last) > 1)
            || state.refused_at.is_some_and(|at| at < changes)
        {
            return false;
        }
        state.serial = Some(serial);
        // The gateway sends its complete counts as a series of announcements, of which the first is
        // empty. A later one with fewer than `SUBJECTS_MAX` entries ends the series. If the last
        // one happens to be full, the next periodic announcement sets this flag instead.
        state.has_announced_all =
            !is_first && (state.has_announced_all || counts.len() < SUBJECTS_MAX);

        for (subject, count) in counts {
            let (topic, name) = match subject {
                Subject::Named { is_sharded, name } => (Topic::for_channel(is_sharded), name),
                Subject::Pattern(name) => (Topic::Pattern, name),
                Subject::Channel(_) => continue,
            };
            let bytes = subscription_bytes(topic, &name);
            let key = (topic, name);
            let before = state.counts.remove(&key).unwrap_or(0);
            let fits = || {
                key.1.len() <= PATTERN_BYTES_MAX
                    && self.subscribed_bytes.get() + bytes <= bytes_max
                    && self.subscriptions.has_room_for_gateway_subscription(topic)
            };
            let is_allowed = may_have(topic, &key.1);
            if !is_allowed && count > 0 {
                state.refused_at = Some(changes);
            }
            let after = if is_allowed && (before > 0 || fits()) { count } else { 0 };

            self.change_count(&key, before, after);
            if after > 0 {
                state.counts.insert(key, after);
            }
        }
        true
    }

    fn end_subscriptions(&self, state: &mut State) {
        for (key, count) in std::mem::take(&mut state.counts) {
            self.change_count(&key, count, 0);
        }
    }

    fn change_count(&self, (topic, name): &(Topic, Bytes), before: u32, after: u32) {
        let bytes_of = |count| if count > 0 { subscription_bytes(*topic, name) } else { 0 };
        self.subscribed_bytes.replace(bytes_of(before), bytes_of(after));
        self.subscriptions.change_gateway_subscribers(*topic, name, before, after);
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        self.end_subscriptions(&mut self.state.lock());
        drop(self.client.take_kills());
    }
}
