//! One connection of a gateway, at a node.
//!
//! Unlike a client's login, that of a gateway does not outlast its password: each call is judged anew. No method
//! blocks, since all clients of the gateway share the connection.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use crossbeam_channel::{Sender, bounded};
use oarlock_keyspace::Settings;
use oarlock_keyspace::users::DEFAULT_USER;
use oarlock_rpc::{ReplySlot, codec};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::rights::{GatewayUser, may_subscribe};
use super::role::{HOME_COMMANDS, HomeCommand};
use crate::resp::commands::table::front_end_command_of;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::gateways::{GatewayProfile, Presence};
use crate::resp::server_state::users::{Login, Proof};
use crate::resp::visitor::{Claim, NotAllowed};
use crate::status::NodeStatus;

/// So many commands of one gateway may wait for its home's thread. The gateway sends further ones again.
const COMMANDS_MAX: usize = 64;

/// A command, with the login that executes it, the gateway that has sent it, and the slot for its reply.
type Errand = (HomeCommand, Login, Weak<Presence>, ReplySlot);

/// The node's side of one connection.
pub struct GatewayLink {
    front: Arc<FrontEnd>,
    name: String,
    proof: Proof,
    address: SocketAddr,
    /// Absent before the first beat, and after a silence.
    presence: Mutex<Weak<Presence>>,
    /// Leads to the thread that executes the gateway's commands, once it has sent one.
    errands: Mutex<Option<Sender<Errand>>>,
}

impl GatewayLink {
    /// The connection from `address`, whose hello has made this `claim`.
    pub fn new(front: Arc<FrontEnd>, claim: Claim<'_>, address: SocketAddr) -> Arc<Self> {
        let (name, proof) = claim.name_and_proof();
        let (presence, errands) = Default::default();
        Arc::new(Self { front, name: name.to_owned(), proof, address, presence, errands })
    }

    /// The gateway's user. If this node's users may be old, it begins to read them.
    pub fn user(&self) -> Result<GatewayUser, NotAllowed> {
        if !self.front.users.are_current() {
            self.front.users.refresh();
            return Err(NotAllowed::UsersUnknown);
        }
        Ok(GatewayUser {
            front: Arc::clone(&self.front),
            login: self.login()?,
            address: self.address,
        })
    }

    /// Calls `then`, which must not block, once this node has tried to make its users current.
    pub fn after_users(&self, then: impl FnOnce() + Send + 'static) {
        if self.front.users.are_current() || !self.front.store.has_leader() {
            return then();
        }
        self.front.users.read_with(move |_| then());
    }

    /// The settings as the gateway may know them, unless it has those with `known` changes or later ones.
    pub fn settings_after(&self, known: Option<u64>) -> Option<Settings> {
        if Some(self.front.store.settings_changes()) <= known {
            return None;
        }
        // The user is read last, so that it is no older than the settings say.
        let settings = self.front.store.settings();
        Some(settings.for_gateway_of(&self.login().ok()?.user))
    }

    /// The front end of this node.
    pub fn front(&self) -> &Arc<FrontEnd> {
        &self.front
    }

    /// This node's status, from which the gateway learns the other nodes.
    pub fn status(&self) -> NodeStatus {
        self.front.status_with_all_addresses()
    }

    /// Takes a beat. Returns whether `CLIENT KILL` has named the gateway. That command is answered after the next
    /// beat in which the gateway no longer `is_killing` its clients.
    pub fn on_beat(&self, user: &GatewayUser, profile: GatewayProfile, is_killing: bool) -> bool {
        let mut presence = self.presence.lock();
        if presence.strong_count() == 0 {
            *presence = self.front.add_gateway(self.address);
        }
        let name = user.login.user.name();
        presence.upgrade().is_some_and(|it| it.on_beat(profile, name, is_killing))
    }

    /// Takes an announcement of the gateway's subscribers. It needs no current users, so that the counts outlast an election.
    pub fn take_announcement(&self, args: &[u8], reply: ReplySlot) {
        let presence = self.presence.lock().upgrade();
        let Some((presence, announcement)) = presence.zip(codec::decode(args).ok()) else { return };
        let Ok(login) = self.login() else { return };
        let may_have = |topic, name: &[u8]| may_subscribe(&login, topic, name);
        let is_taken =
            presence.take(announcement, (may_have, login.changes()), self.front.tally_bytes_max());
        reply.complete(codec::encode(&is_taken).ok());
    }

    /// Executes a command for which this node is the gateway's home. The reply is in the Redis protocol.
    pub fn execute(&self, user: GatewayUser, args: &[u8], reply: ReplySlot) {
        let Ok(command) = codec::decode::<HomeCommand>(args) else { return };
        if command.words.is_empty()
            || !front_end_command_of(&command.words)
                .is_some_and(|name| HOME_COMMANDS.contains(&name))
        {
            return;
        }

        let presence = self.presence.lock().clone();
        let mut errands = self.errands.lock();
        if errands.is_none() {
            let (sender, receiver) = bounded(COMMANDS_MAX);
            let front = Arc::clone(&self.front);
            let run = move || receiver.iter().for_each(|errand| run_errand(&front, errand));
            *errands = Thread::optional("resp-home").spawn_detached(run).ok().map(|()| sender);
        }
        if let Some(errands) = &*errands {
            // Without a reply the gateway asks again.
            _ = errands.try_send((command, user.login, presence, reply));
        }
    }

    fn login(&self) -> Result<Login, NotAllowed> {
        let users = &self.front.users;
        let named = users.log_in(self.name.as_bytes(), self.proof);
        match self.proof {
            Proof::Password(_) => named.ok_or(NotAllowed::WrongPassword),
            Proof::None | Proof::Certificate => named
                .or_else(|| users.log_in(DEFAULT_USER.as_bytes(), Proof::None))
                .ok_or(NotAllowed::NeedsPassword),
        }
    }
}

impl Drop for GatewayLink {
    fn drop(&mut self) {
        if let Some(id) = self.presence.get_mut().upgrade().map(|it| it.client.id) {
            self.front.remove_gateways(|presence| presence.client.id == id);
        }
    }
}

/// Executes the command with the same checks as any client's. A node
/// that lacks the gateway's subscribers would count wrongly, so `PUBSUB` gets no reply until they are announced.
fn run_errand(front: &Arc<FrontEnd>, (command, mut login, presence, reply): Errand) {
    let counts_subscribers = command.words[0].eq_ignore_ascii_case(b"pubsub");
    let may_answer =
        || !counts_subscribers || presence.upgrade().is_some_and(|it| it.has_announced_all());
    if !may_answer() {
        return;
    }

    login.confirm();
    let output = front.execute_as(login, command.protocol, command.words.into());
    reply.complete(output.filter(|it| !it.is_empty() && may_answer()));
}
