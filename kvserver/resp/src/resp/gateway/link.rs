//! A node's state for one connection from a gateway.
//!
//! A Redis client stays logged in after its password changes, but a gateway does not: its credentials are checked again
//! for each call. No method blocks, because all clients of the gateway share the connection.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use crossbeam_channel::{Sender, bounded};
use oarlock_keyspace::Settings;
use oarlock_keyspace::users::{DEFAULT_USER, PasswordHash};
use oarlock_rpc::{Completion, codec};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::permissions::{GatewayUser, may_subscribe};
use super::role::{FORWARDED_COMMANDS, ForwardedCommand};
use crate::resp::commands::table::front_end_command_of;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::denials::Refusal;
use crate::resp::server_state::gateways::{GatewayProfile, Presence};
use crate::resp::server_state::users::{Login, Proof};
use crate::resp::visitor::{Claim, NotAllowed};
use crate::status::NodeStatus;

/// The queue length for the cluster-wide commands of one gateway. If the queue is full, a command gets no reply, and
/// the gateway retries it.
const COMMANDS_MAX: usize = 64;

/// A command, with the login that executes it, the gateway that sent it, and the slot for its reply.
type QueuedCommand = (ForwardedCommand, Login, Weak<Presence>, Completion);

/// Whether this node has read the ACL from a leader since a connection was opened. Until then, its copy may still have
/// a password whose removal was acknowledged before the gateway connected.
#[derive(Default)]
struct Confirmation {
    is_done: AtomicBool,
    is_reading: AtomicBool,
}

/// The node's side of one connection.
pub struct GatewayLink {
    front: Arc<FrontEnd>,
    name: String,
    proof: Proof,
    address: SocketAddr,
    /// `None` if the credentials were accepted during the handshake.
    confirmation: Option<Arc<Confirmation>>,
    /// The gateway's entry in this node's registry. It is absent before the first heartbeat, and after the gateway has
    /// been removed for missing heartbeats.
    presence: Mutex<Weak<Presence>>,
    /// The queue of the thread that executes the gateway's cluster-wide commands. The first such command starts that
    /// thread.
    command_queue: Mutex<Option<Sender<QueuedCommand>>>,
    /// The same for `CLIENT UNPAUSE`, which must not wait behind a command that the pause holds, and for
    /// `CLIENT PAUSE`, which it must not overtake.
    pause_queue: Mutex<Option<Sender<QueuedCommand>>>,
}

impl GatewayLink {
    /// Creates the state for a connection from `address`. `claim` has the credentials from its handshake, which
    /// the caller has checked.
    pub fn new(front: Arc<FrontEnd>, claim: Claim<'_>, address: SocketAddr) -> Arc<Self> {
        Self::with_confirmation(front, claim, address, None)
    }

    /// Like [`new`](Self::new), for credentials that could not be checked because no leader replied in time. The
    /// gateway has no [user](Self::user) until this node has read the ACL from a leader.
    pub fn unconfirmed(front: Arc<FrontEnd>, claim: Claim<'_>, address: SocketAddr) -> Arc<Self> {
        Self::with_confirmation(front, claim, address, Some(Arc::default()))
    }

    fn with_confirmation(
        front: Arc<FrontEnd>,
        claim: Claim<'_>,
        address: SocketAddr,
        confirmation: Option<Arc<Confirmation>>,
    ) -> Arc<Self> {
        let (name, proof) = claim.name_and_proof();
        let name = name.to_owned();
        let (presence, command_queue, pause_queue) = Default::default();
        Arc::new(Self {
            front,
            name,
            proof,
            address,
            confirmation,
            presence,
            command_queue,
            pause_queue,
        })
    }

    fn pending_confirmation(&self) -> Option<&Arc<Confirmation>> {
        self.confirmation.as_ref().filter(|it| !it.is_done.load(Ordering::Acquire))
    }

    /// Reads the ACL from a leader, which confirms the connection if it succeeds. Then calls `then`.
    fn read_users(&self, then: impl FnOnce() + Send + 'static) {
        let confirmation = self.confirmation.clone();
        self.front.users.read_with(move |result| {
            if let Some(confirmation) = confirmation.filter(|_| result.is_ok()) {
                confirmation.is_done.store(true, Ordering::Release);
            }
            then();
        });
    }

    /// Authenticates the gateway, and returns its user.
    ///
    /// If this node's copy of the ACL may be stale, this starts a refresh. Until the refresh ends, a replica that keeps
    /// up still accepts valid credentials, and every other case fails with `UsersUnknown`.
    ///
    /// The gateway must not have to wait for the refresh, which queues behind any slow command. It would get no replies
    /// to its heartbeats and workload probes meanwhile, and would take a busy cluster for a failed one. Waiting would
    /// not protect any data either: the gateway can call another node, whose copy may be just as old, and the state
    /// machine checks a request again if its own ACL is newer.
    pub fn user(&self) -> Result<GatewayUser, NotAllowed> {
        if let Some(confirmation) = self.pending_confirmation() {
            if !confirmation.is_reading.swap(true, Ordering::AcqRel) {
                let confirmation = Arc::clone(confirmation);
                self.read_users(move || confirmation.is_reading.store(false, Ordering::Release));
            }
            return Err(NotAllowed::UsersUnknown);
        }

        let users = &self.front.users;
        let login = if users.are_current() {
            self.login()?
        } else {
            users.refresh();
            if !users.is_replica_usable() {
                return Err(NotAllowed::UsersUnknown);
            }
            self.login().map_err(|_| NotAllowed::UsersUnknown)?
        };
        Ok(GatewayUser { front: Arc::clone(&self.front), login, address: self.address })
    }

    /// Calls `then` once this node has tried to refresh its copy of the ACL, or at once if the copy is current or there
    /// is no leader. `then` must not block.
    pub fn after_users(&self, then: impl FnOnce() + Send + 'static) {
        let is_current = self.front.users.are_current() && self.pending_confirmation().is_none();
        if is_current || !self.front.store.has_leader() {
            return then();
        }
        self.read_users(then);
    }

    /// The settings that the gateway's user may see. `None` if the gateway's version, `known`, is already up to date,
    /// or if its login fails.
    pub fn settings_after(&self, known: Option<u64>) -> Option<Settings> {
        if Some(self.front.store.settings_changes()) <= known {
            return None;
        }
        // Read the user after the settings, so that its permissions are at least as new as the settings' version.
        let settings = self.front.store.settings();
        Some(settings.for_gateway_of(&self.login().ok()?.user))
    }

    /// Replies whether a password is valid for the gateway's own user. `args` is its hash, in hexadecimal digits.
    ///
    /// As for `AUTH`, the node first reads the ACL from the leader, and records a wrong password as a failed login.
    /// There is no reply if that read fails, or if the new ACL refuses the gateway's own credentials.
    pub fn check_password(self: &Arc<Self>, args: &[u8], reply: Completion) {
        let Some(password) = std::str::from_utf8(args).ok().and_then(PasswordHash::parse) else {
            return;
        };
        if !self.front.store.has_leader() {
            return;
        }

        let link = Arc::downgrade(self);
        self.front.users.read_with(move |result| {
            let Some(link) = result.ok().and_then(|()| link.upgrade()) else { return };
            let Ok(login) = link.login() else { return };
            let is_valid = login.user.accepts(Some(password));
            if !is_valid {
                let name = login.user.name();
                let client = format!("addr={} user={}", link.address, name.escape_debug());
                link.front.denials.record(Refusal::failed_login(name.as_bytes()), client);
            }
            reply.complete(codec::encode(&is_valid).ok());
        });
    }

    /// The front end of this node.
    pub fn front(&self) -> &Arc<FrontEnd> {
        &self.front
    }

    /// This node's status, from which the gateway learns the other nodes.
    pub fn status(&self) -> NodeStatus {
        self.front.status_with_all_addresses()
    }

    /// Handles a heartbeat from the gateway. Returns whether a `CLIENT KILL` has matched the gateway.
    ///
    /// `is_killing` says that the gateway is still disconnecting its clients. The `CLIENT KILL`
    /// gets its reply only after a later heartbeat in which that flag is false.
    pub fn on_beat(&self, user: &GatewayUser, profile: GatewayProfile, is_killing: bool) -> bool {
        let mut presence = self.presence.lock();
        if presence.strong_count() == 0 {
            *presence = self.front.add_gateway(self.address);
        }
        let name = user.login.user.name();
        presence.upgrade().is_some_and(|it| it.on_beat(profile, name, is_killing))
    }

    /// Handles a report of the gateway's subscriber counts. It does not require a current ACL, so that the counts
    /// survive a leader election.
    pub fn take_announcement(&self, args: &[u8], reply: Completion) {
        let presence = self.presence.lock().upgrade();
        let Some((presence, announcement)) = presence.zip(codec::decode(args).ok()) else { return };
        let Ok(login) = self.login() else { return };
        let may_have = |topic, name: &[u8]| may_subscribe(&login, topic, name);
        let is_taken =
            presence.take(announcement, (may_have, login.changes()), self.front.tally_bytes_max());
        reply.complete(codec::encode(&is_taken).ok());
    }

    /// Executes a cluster-wide command, such as `CLIENT PAUSE` or `PUBSUB`, that the gateway has
    /// forwarded to this node. The reply is encoded in the Redis protocol.
    pub fn execute(&self, user: GatewayUser, args: &[u8], reply: Completion) {
        let Ok(command) = codec::decode::<ForwardedCommand>(args) else { return };
        if command.words.is_empty() {
            return;
        }
        let queue = match front_end_command_of(&command.words) {
            Some("client|pause" | "client|unpause") => &self.pause_queue,
            Some(name) if FORWARDED_COMMANDS.contains(&name) => &self.command_queue,
            _ => return,
        };

        let presence = self.presence.lock().clone();
        let mut command_queue = queue.lock();
        if command_queue.is_none() {
            let (sender, receiver) = bounded(COMMANDS_MAX);
            let front = Arc::clone(&self.front);
            let run = move || receiver.iter().for_each(|queued| execute_queued(&front, queued));
            *command_queue =
                Thread::optional("resp-home").spawn_detached(run).ok().map(|()| sender);
        }
        if let Some(command_queue) = &*command_queue {
            // If the queue is full, the call gets no reply, and the gateway retries it.
            _ = command_queue.try_send((command, user.login, presence, reply));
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

/// Executes a gateway's command with the same checks as for any client.
///
/// `PUBSUB` gets no reply until the gateway has announced all its subscribers, because the counts would be wrong.
fn execute_queued(front: &Arc<FrontEnd>, (command, mut login, presence, reply): QueuedCommand) {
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
