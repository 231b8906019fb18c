//! A Redis client at one node or gateway, which connects again after a failure.
//!
//! Each outcome of each client goes through the check of [`availability`].

use std::io::{self, BufRead as _, ErrorKind};
use std::ops::Range;
use std::time::Duration;

use oarlock_cli::access::Connector;
use oarlock_cli::resp::{Command, Connection, Reply, unexpected};
use oarlock_kernel::{Host, elapsed};

use super::availability::{self, Failure};
use super::excuse::Excuse;
use super::features::Feature;
use super::plan::{is_gateway, is_restricted_gateway};
use super::world::{HEALING_MAX, World, client_addr, name_of};
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};

/// A client closes its connection after this long without a reply.
const SILENCE_MAX: Duration = secs(15);

/// How long a node may lack a change of users or settings because of the longest script or a congested link.
pub(super) const SETTINGS_LAG_MAX: Duration = secs(15);

/// The prefixes of the errors that say that a command was not executed.
const REFUSALS: [&str; 8] =
    ["EXECABORT", "CLUSTERDOWN", "TRYAGAIN", "MISCONF", "OOM", "NOPERM", "NOAUTH", "WRONGPASS"];

/// A gateway that listens on a non-loopback address requires a password.
pub(super) const CLIENT_PASSWORD: &str = "sesame";

/// The name of an ACL user with limited permissions. The name is also its password. Every second gateway and some
/// clients authenticate as this user.
pub(super) const RESTRICTED_USER: &str = "app";

/// The ACL rules that give the restricted user access to the keys and channels of most workloads. They are never
/// revoked.
pub(super) const PERMANENT_RULES: &str = "~{* &{* &__key*";

/// The ACL rules that give the restricted user access to the keys of the `caches` workload and to the pub/sub channels.
/// The `permissions` workload revokes these rules from time to time.
pub(super) const REVOCABLE_RULES: &str = "~cached* &news*";

/// The error text for a command that was not sent because the client could not connect.
pub(super) const NO_CONNECTION: &str = "no connection";

/// What a client knows about the outcome of its command.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    Done(Reply),
    /// It was not executed, and never will be.
    Refused(String),
    /// The node replied with `UNKNOWNRESULT`.
    Unknown,
    /// The connection has ended before the reply.
    Disconnected,
}

impl Outcome {
    pub(super) fn is_done(&self) -> bool {
        matches!(self, Self::Done(_))
    }

    pub(super) fn may_be_done(&self) -> bool {
        !matches!(self, Self::Refused(_))
    }

    pub(super) fn is_above_maxmemory(&self) -> bool {
        matches!(self, Self::Refused(error) if error.starts_with("OOM command not allowed"))
    }
}

pub(super) struct Client {
    pub(super) node: Host,
    pub(super) world: &'static World,
    connection: Option<Connection>,
    role: Role,
    /// Whether it has sent `SUBSCRIBE` or `SSUBSCRIBE`.
    pub(super) is_subscriber: bool,
    /// Whether it sends writes whose replies are too large for its session.
    pub(super) has_large_replies: bool,
    /// The name of the last command, if that was sent alone and its reply is read at once.
    last_command: Option<String>,
    /// When it has last sent commands.
    sent_at: Duration,
    /// When its connection was last known to work.
    alive_at: Duration,
}

/// Whether a healthy cluster may legitimately refuse or disconnect a client.
#[derive(Clone, Copy, PartialEq)]
enum Role {
    Ordinary,
    /// It acts as the [`RESTRICTED_USER`], and needs the [`REVOCABLE_RULES`].
    Restricted,
    /// Its workload provokes failures on purpose.
    Victim(Excuse),
}

impl Client {
    pub(super) fn new(world: &'static World, node: Host) -> Self {
        let now = elapsed();
        Self {
            node,
            world,
            connection: None,
            last_command: None,
            role: Role::Ordinary,
            is_subscriber: false,
            has_large_replies: false,
            sent_at: now,
            alive_at: now,
        }
    }

    /// Creates a client for the keys or channels that the [`REVOCABLE_RULES`] cover. If it connects directly to a node,
    /// it authenticates as the restricted user half of the time.
    pub(super) fn with_revocable_permissions(world: &'static World, node: Host) -> Self {
        let is_restricted =
            if is_gateway(node) { is_restricted_gateway(node) } else { world.permille(500) };
        let role = if is_restricted { Role::Restricted } else { Role::Ordinary };
        Self { role, ..Self::new(world, node) }
    }

    /// Creates a client that its workload will cause to fail on purpose, for example with `CLIENT KILL`. The
    /// availability check accepts this client's failures because of `excuse`.
    pub(super) fn victim(world: &'static World, node: Host, excuse: Excuse) -> Self {
        Self { role: Role::Victim(excuse), ..Self::new(world, node) }
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    pub(super) fn disconnect(&mut self) {
        self.connection = None;
    }

    /// Sends the words of `text` as a command, and waits for its reply.
    pub(super) fn ask(&mut self, text: &str) -> Outcome {
        self.ask_words(&text.split(' ').collect::<Vec<_>>())
    }

    pub(super) fn ask_words(&mut self, words: &[&str]) -> Outcome {
        let bytes: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        if let Err(outcome) = self.send(&[Command::new(&bytes)]) {
            return outcome;
        }
        self.last_command = Some(words[0].to_owned());
        self.receive()
    }

    /// Like [`ask`](Self::ask), for a command that changes users or settings.
    pub(super) fn change_settings(&mut self, text: &str) -> Outcome {
        let may_be_stale = self.world.begin_excuse(Excuse::StaleSettings);
        let outcome = self.ask(text);
        may_be_stale.end_in(SETTINGS_LAG_MAX);
        outcome
    }

    /// Sends `lines` as one pipeline, and returns the outcome of the last.
    pub(super) fn ask_all(&mut self, lines: &[&str]) -> Outcome {
        let commands: Vec<Command> = lines.iter().map(|line| Command::from_text(line)).collect();
        if let Err(outcome) = self.send(&commands) {
            return outcome;
        }
        lines.iter().fold(Outcome::Disconnected, |_, _| self.receive())
    }

    /// Like [`ask`](Self::ask), but closes the connection and returns `None` if no reply arrives
    /// within `timeout`.
    pub(super) fn ask_or_leave(&mut self, text: &str, timeout: Duration) -> Option<Outcome> {
        if let Err(outcome) = self.send(&[Command::from_text(text)]) {
            return Some(outcome);
        }
        if !self.has_input_within(timeout) {
            self.disconnect();
            return None;
        }
        Some(self.receive())
    }

    /// Like [`ask`](Self::ask), with the command `next` in the same pipeline, whose reply is dropped. Also
    /// returns when the first reply came.
    pub(super) fn ask_in_pipeline(&mut self, text: &str, next: &str) -> (Outcome, Duration) {
        if let Err(outcome) = self.send(&[text, next].map(Command::from_text)) {
            return (outcome, elapsed());
        }
        let first = (self.receive(), elapsed());
        self.receive();
        first
    }

    pub(super) fn send(&mut self, commands: &[Command]) -> Result<(), Outcome> {
        self.world.record_request();
        self.last_command = None;
        self.sent_at = elapsed();
        if self.connection.is_none() {
            self.alive_at = self.sent_at;
            self.connection = self.connect();
        }
        let Some(connection) = &mut self.connection else {
            std::thread::sleep(millis(200));
            return Err(Outcome::Refused(NO_CONNECTION.to_owned()));
        };

        connection.send(commands).map_err(|error| self.lose_connection(&error))
    }

    fn connect(&mut self) -> Option<Connection> {
        let login = if is_gateway(self.node) {
            Some(format!("AUTH {CLIENT_PASSWORD}"))
        } else {
            (self.role == Role::Restricted)
                .then(|| format!("AUTH {RESTRICTED_USER} {RESTRICTED_USER}"))
        };

        let connection =
            Connector::default().redis_connection(&client_addr(self.node), SILENCE_MAX);
        let Ok(mut connection) = connection else {
            self.check_availability(Some(Failure::Error(NO_CONNECTION)));
            return None;
        };
        match login.map(|login| connection.ask(&login)) {
            Some(Ok(Reply::Error(error))) => self.check_availability(Some(Failure::Error(&error))),
            Some(Err(error)) => drop(self.lose_connection(&error)),
            Some(Ok(_)) | None => return Some(connection),
        }
        None
    }

    pub(super) fn receive(&mut self) -> Outcome {
        match self.connection.as_mut().map(read_reply) {
            Some(Ok(Reply::Error(error))) => {
                self.check_availability(Some(Failure::Error(&error)));
                self.outcome_of(error)
            }
            Some(Ok(reply)) => {
                self.check_availability(None);
                self.alive_at = elapsed();
                Outcome::Done(reply)
            }
            Some(Err(error)) if error.kind() == ErrorKind::InvalidData => panic!("{error}"),
            Some(Err(error)) => self.lose_connection(&error),
            None => Outcome::Disconnected,
        }
    }

    fn lose_connection(&mut self, error: &io::Error) -> Outcome {
        let is_silence = matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut);
        self.check_availability(Some(if is_silence {
            Failure::Silence
        } else {
            Failure::ClosedConnection
        }));
        self.connection = None;
        Outcome::Disconnected
    }

    fn check_availability(&self, failure: Option<Failure<'_>>) {
        // A closed connection may be due to any fault since the connection was last known to be alive. An idle client
        // notices the closure only at its next command.
        let since = match failure {
            Some(Failure::ClosedConnection) => self.alive_at,
            _ => self.sent_at,
        };
        let own_excuse = match self.role {
            Role::Ordinary => None,
            Role::Restricted => self.world.excuse(Excuse::TakenPermission, since..elapsed()),
            Role::Victim(excuse) => Some(excuse),
        };
        let own_excuse = match failure {
            Some(Failure::ClosedConnection) if self.is_subscriber => own_excuse
                .or_else(|| self.world.excuse(Excuse::RemovedGroup, since..elapsed()))
                .or_else(|| self.world.excuse(Excuse::MessageBacklog(self.node), since..elapsed()))
                .or_else(|| self.stale_settings(since..elapsed())),
            Some(Failure::Error(error)) if error.starts_with("UNKNOWNRESULT the command may") => {
                own_excuse
                    .or_else(|| self.world.write_outlived_group(since..elapsed()))
                    .or_else(|| self.displaced_reply())
            }
            _ => own_excuse,
        };
        let command = self.last_command.as_deref().unwrap_or("a command");
        availability::check(self.world, self.node, command, since, failure, own_excuse);
    }

    /// Returns an `Excuse` if a long command or a congested link may have kept this client's node from applying a
    /// recent change of users or settings during `time`.
    fn stale_settings(&self, time: Range<Duration>) -> Option<Excuse> {
        let plan = &self.world.plan;
        let is_congested = plan.has(Feature::SlowNodeLinks) && plan.may_congest_links();
        let may_lag = is_congested || self.world.long_command(time.clone()).is_some();
        self.world.excuse(Excuse::StaleSettings, time).filter(|_| may_lag && !is_gateway(self.node))
    }

    /// Returns an `Excuse` if the replicas may have lost the reply to the last command, because of other large replies.
    /// Without a fault nothing is retried, so the loss cannot show.
    pub(super) fn displaced_reply(&self) -> Option<Excuse> {
        let time = self.sent_at..elapsed();
        if !self.has_large_replies || availability::is_healthy(self.world, time.clone()) {
            return None;
        }
        self.world.large_replies.excuse(&self.world.plan, time)
    }

    fn outcome_of(&self, error: String) -> Outcome {
        if error.starts_with("UNKNOWNRESULT") {
            return Outcome::Unknown;
        }

        let is_denial_in_script = error.starts_with("ERR ACL failure in script");
        let is_known = is_denial_in_script || REFUSALS.iter().any(|code| error.starts_with(code));
        self.world.require(Invariant::ErrorsAreDocumented, is_known, || {
            format!("{} has answered {error:?}", name_of(self.node))
        });
        Outcome::Refused(error)
    }

    /// Waits for at most `time`, and returns whether [`receive`](Self::receive) has something to return.
    pub(super) fn has_input_within(&mut self, time: Duration) -> bool {
        let has_input = self
            .waiting_at_most(time, |connection| connection.input().fill_buf().map(drop))
            .is_none_or(|result| !result.is_err_and(|it| it.kind() == ErrorKind::WouldBlock));

        // Silence shows that the connection is still open only if no fault has delayed the node or its packets.
        // Otherwise the node may have closed the connection without the client noticing.
        if !has_input && !self.world.is_delayed(self.node, self.alive_at..elapsed()) {
            self.alive_at = elapsed();
        }
        has_input
    }

    /// Like [`has_input_within`](Self::has_input_within), with the deadline `end`. If that has
    /// passed, it only polls.
    pub(super) fn has_input_until(&mut self, end: Duration) -> bool {
        self.has_input_within(end.saturating_sub(elapsed()).max(Duration::from_micros(1)))
    }

    /// Waits for bytes, and returns them without taking them out of the socket.
    pub(super) fn peek(&mut self) -> Option<String> {
        let mut bytes = [0; 256];
        let count = self.connection.as_mut()?.input().get_ref().socket().peek(&mut bytes).ok()?;
        Some(String::from_utf8_lossy(&bytes[..count]).into_owned())
    }

    fn waiting_at_most<T>(&mut self, time: Duration, read: fn(&mut Connection) -> T) -> Option<T> {
        let set_timeout = |connection: &mut Connection, time| {
            let socket = connection.input().get_ref().socket();
            socket.set_read_timeout(Some(time)).expect("the time is not zero");
        };

        let connection = self.connection.as_mut()?;
        set_timeout(connection, time);
        let result = read(connection);
        set_timeout(connection, SILENCE_MAX);
        Some(result)
    }
}

/// Reads a reply of RESP2, or else a push or a map of RESP3 as an array.
fn read_reply(connection: &mut Connection) -> io::Result<Reply> {
    let items_per_entry = match connection.input().fill_buf()?.first() {
        Some(b'>') => 1,
        Some(b'%') => 2,
        _ => return connection.reply(),
    };
    let line = connection.line()?;
    let entries: usize = line[1..].parse().map_err(|_| unexpected(&line))?;
    let items = (0..entries * items_per_entry).map(|_| connection.reply());
    items.collect::<Result<_, _>>().map(Reply::Array)
}

/// One client for each node and gateway in the plan's `fronts`.
pub(super) struct Clients(pub(super) Vec<Client>);

impl Clients {
    pub(super) fn new(world: &'static World) -> Self {
        Self(world.plan.fronts.iter().map(|&node| Client::new(world, node)).collect())
    }

    /// A client at each node, and none at a gateway.
    pub(super) fn at_nodes(world: &'static World) -> Self {
        Self(world.plan.nodes.iter().map(|&node| Client::new(world, node)).collect())
    }

    /// See [`Client::with_revocable_permissions`].
    pub(super) fn with_revocable_permissions(world: &'static World) -> Self {
        Self(
            world
                .plan
                .fronts
                .iter()
                .map(|&node| Client::with_revocable_permissions(world, node))
                .collect(),
        )
    }

    /// Repeats an idempotent command until it succeeds or the faults end. Returns whether it has succeeded.
    pub(super) fn retry_until_done(&mut self, words: &[&str]) -> bool {
        let world = self.0[0].world;
        while world.has_faults() {
            if self.any().ask_words(words).is_done() {
                return true;
            }
            world.pause(millis(50)..millis(300));
        }
        false
    }

    /// Repeats a command in the healed cluster until it succeeds.
    #[track_caller]
    pub(super) fn ask_when_healed(&mut self, text: &str) -> Reply {
        let world = self.0[0].world;
        world.wait_until_healed();
        world.eventually(Invariant::ClusterHeals, HEALING_MAX, || match self.any().ask(text) {
            Outcome::Done(reply) => Ok(reply),
            outcome => Err(format!("{text} gets {outcome:?}")),
        })
    }

    pub(super) fn any(&mut self) -> &mut Client {
        let position = self.0[0].world.below(self.0.len() as u64);
        &mut self.0[position as usize]
    }
}

/// The text of a bulk string, or the empty text for any other reply.
pub(super) fn text_of(reply: &Reply) -> String {
    String::from_utf8_lossy(reply.bytes().unwrap_or_default()).into_owned()
}

/// The number in a bulk string, or 0 for a missing key.
pub(super) fn number_of(reply: &Reply) -> i64 {
    if *reply == Reply::Null { 0 } else { text_of(reply).parse().expect("the value is a number") }
}

/// Hash tags whose slots are spread over the whole slot range, and so over all groups.
pub(super) const TAGS: [&str; 6] = ["{f}", "{b}", "{c}", "{g}", "{d}", "{a}"];
