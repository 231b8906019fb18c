//! Creates a user, authenticates as it at every node, revokes a permission, and immediately tries
//! to use that permission at every node.

use std::thread;

use oarlock_kernel::Host;

use super::subscriber::{Heard, listen, subscribe};
use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Clients, Outcome, TAGS, text_of};
use crate::nodes::excuse::Excuse;
use crate::nodes::world::{World, name_of, note};

const PASSWORD: &str = "secret";
const SCRIPT: &str = "return redis.call('SET', KEYS[1], 'v')";

/// How many times the revoked permission is tried at each node.
const ATTEMPTS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Revocation {
    DeleteUser,
    ForbidCommand,
    ForbidKeys,
    RemovePassword,
    SwitchOff,
}

impl Revocation {
    const ALL: [Self; 5] = [
        Self::DeleteUser,
        Self::ForbidCommand,
        Self::ForbidKeys,
        Self::RemovePassword,
        Self::SwitchOff,
    ];

    fn command(self, user: &str) -> String {
        match self {
            Self::DeleteUser => format!("ACL DELUSER {user}"),
            Self::ForbidCommand => format!("ACL SETUSER {user} -set"),
            Self::ForbidKeys => format!("ACL SETUSER {user} resetkeys"),
            Self::RemovePassword => format!("ACL SETUSER {user} resetpass"),
            Self::SwitchOff => format!("ACL SETUSER {user} off"),
        }
    }

    /// Whether existing connections keep their access. As in Redis, an authenticated connection
    /// survives the removal of its password.
    fn spares_connections(self) -> bool {
        matches!(self, Self::RemovePassword | Self::SwitchOff)
    }
}

/// One user's connections to one node.
struct Session {
    writer: Client,
    subscriber: Client,
}

/// Tests several users concurrently, because each test waits for the slowest node.
pub(super) fn run(world: &'static World) {
    thread::scope(|scope| {
        for lane in 0..3 {
            scope.spawn(move || {
                let mut admins = Clients::new(world);
                for number in (0..).take_while(|_| world.has_faults()) {
                    grant_and_revoke(world, &mut admins, &format!("user.{lane}.{number}"));
                }
            });
        }
    });
}

fn grant_and_revoke(world: &'static World, admins: &mut Clients, user: &str) {
    // Continue only if the user's creation was acknowledged. A creation with an unknown outcome could take effect after
    // the revocation, and grant the permissions again.
    let creation = format!("ACL SETUSER {user} on >{PASSWORD} ~* &* +@all");
    if !admins.any().change_settings(&creation).is_done() {
        return world.pause(millis(100)..millis(300));
    }
    let channel = format!("{}{user}", world.pick(&TAGS));
    let mut sessions: Vec<Session> = thread::scope(|scope| {
        let log_in_at = |&node| {
            let channel = &channel;
            scope.spawn(move || Session::open(world, node, user, channel))
        };
        let logins: Vec<_> = world.plan.nodes.iter().map(log_in_at).collect();
        logins.into_iter().map(|login| login.join().expect("a panic ends the process")).collect()
    });
    world.pause(millis(10)..secs(4));

    let revocation = world.pick(&Revocation::ALL);
    while !admins.any().change_settings(&revocation.command(user)).is_done() {
        world.pause(millis(10)..millis(100));
    }
    note(format_args!("{revocation:?} of {user} is answered"));
    world.count(Counter::PermissionsRevoked);

    thread::scope(|scope| {
        for Session { writer, subscriber } in &mut sessions {
            scope.spawn(move || try_to_write(world, writer, user, revocation));
            if revocation == Revocation::DeleteUser {
                scope.spawn(move || try_to_listen(world, subscriber, user));
            }
        }
        admins.any().ask(&format!("SPUBLISH {channel} secret"));
    });
}

impl Session {
    fn open(world: &'static World, node: Host, user: &str, channel: &str) -> Self {
        let mut writer = Client::victim(world, node, Excuse::TakenPermission);
        log_in(&mut writer, user);
        let mut subscriber = Client::victim(world, node, Excuse::TakenPermission);
        if log_in(&mut subscriber, user) {
            subscribe(&mut subscriber, "SSUBSCRIBE", &[channel]);
        }
        Self { writer, subscriber }
    }
}

/// Authenticates as `user`. If that fails, the client is disconnected, because it would otherwise
/// have the default user's permissions.
fn log_in(client: &mut Client, user: &str) -> bool {
    let is_done = client.ask(&format!("AUTH {user} {PASSWORD}")).is_done();
    if !is_done {
        client.disconnect();
    }
    is_done
}

fn try_to_write(world: &'static World, client: &mut Client, user: &str, revocation: Revocation) {
    if revocation.spares_connections() || !client.is_connected() {
        client.disconnect();
        log_in(client, user);
    }

    for _ in 0..ATTEMPTS {
        if !client.is_connected() {
            return;
        }
        let key = format!("{}forbidden", world.pick(&TAGS));
        let outcome = if world.permille(500) {
            client.ask_words(&["SET", &key, "v"])
        } else {
            client.ask_words(&["EVAL", SCRIPT, "1", &key])
        };

        // A node with a stale copy of the ACL may accept the old password, and undo that login later. The connection
        // then acts as the default user, who may write. So a successful write is no violation unless the client may
        // still be `user`.
        if outcome.is_done() && revocation.spares_connections() && !may_be_user(client, user) {
            return;
        }
        world.require(Invariant::TakenRightsAreGone, !outcome.is_done(), || {
            format!("{user} has written at {} after {revocation:?}", name_of(client.node))
        });
    }
}

fn may_be_user(client: &mut Client, user: &str) -> bool {
    match client.ask("ACL WHOAMI") {
        Outcome::Done(name) => text_of(&name) == user,
        Outcome::Refused(_) | Outcome::Unknown => true,
        // The next connection says nothing about this one.
        Outcome::Disconnected => false,
    }
}

fn try_to_listen(world: &World, client: &mut Client, user: &str) {
    let heard = listen(client, secs(1));
    world.require(Invariant::TakenRightsAreGone, !matches!(heard, Heard::Message { .. }), || {
        format!("{user} has got a message at {} after its deletion", name_of(client.node))
    });
}
