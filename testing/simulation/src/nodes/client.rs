//! A Redis client at one node or gateway, which connects again after a failure.

use std::io::{self, BufRead as _, ErrorKind};
use std::time::Duration;

use oarlock_cli::access::Connector;
use oarlock_cli::resp::{Command, Connection, Reply, unexpected};
use oarlock_kernel::{Host, elapsed};

use super::plan::is_gateway;
use super::world::{World, client_addr, name_of};
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};

/// A client gives its connection up after this long without a reply.
const SILENCE_MAX: Duration = secs(15);

/// The beginnings of the errors that say that a command was not executed.
const REFUSALS: [&str; 7] =
    ["CLUSTERDOWN", "TRYAGAIN", "MISCONF", "OOM", "NOPERM", "NOAUTH", "WRONGPASS"];

/// A gateway beyond loopback requires a password.
pub(super) const CLIENT_PASSWORD: &str = "sesame";

/// The refusal of a command for which the client has got no connection.
pub(super) const NO_CONNECTION: &str = "no connection";

/// What a client knows of its command.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    Done(Reply),
    /// It was not executed, and never will be.
    Refused(String),
    /// The node has said `UNKNOWNRESULT`.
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
}

pub(super) struct Client {
    pub(super) node: Host,
    pub(super) world: &'static World,
    connection: Option<Connection>,
}

impl Client {
    pub(super) fn new(world: &'static World, node: Host) -> Self {
        Self { node, world, connection: None }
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
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        match self.send(&[Command::new(&words)]) {
            Ok(()) => self.receive(),
            Err(outcome) => outcome,
        }
    }

    /// Like [`ask`](Self::ask), but closes the connection and returns `None` after `patience` without a reply.
    pub(super) fn ask_or_leave(&mut self, text: &str, patience: Duration) -> Option<Outcome> {
        if let Err(outcome) = self.send(&[Command::of_text(text)]) {
            return Some(outcome);
        }
        if !self.has_input_within(patience) {
            self.disconnect();
            return None;
        }
        Some(self.receive())
    }

    /// Like [`ask`](Self::ask), with the command `next` in the same pipeline, whose reply is dropped. Also
    /// returns when the first reply came.
    pub(super) fn ask_in_pipeline(&mut self, text: &str, next: &str) -> (Outcome, Duration) {
        if let Err(outcome) = self.send(&[text, next].map(Command::of_text)) {
            return (outcome, elapsed());
        }
        let first = (self.receive(), elapsed());
        self.receive();
        first
    }

    pub(super) fn send(&mut self, commands: &[Command]) -> Result<(), Outcome> {
        if self.connection.is_none() {
            self.connection = self.connect();
        }
        let Some(connection) = &mut self.connection else {
            std::thread::sleep(millis(200));
            return Err(Outcome::Refused(NO_CONNECTION.to_owned()));
        };

        connection.send(commands).map_err(|_| {
            self.connection = None;
            Outcome::Disconnected
        })
    }

    fn connect(&self) -> Option<Connection> {
        let mut connection =
            Connector::default().redis_connection(&client_addr(self.node), SILENCE_MAX).ok()?;
        let is_admitted = !is_gateway(self.node)
            || connection
                .ask(&format!("AUTH {CLIENT_PASSWORD}"))
                .is_ok_and(|it| it.error().is_none());
        is_admitted.then_some(connection)
    }

    pub(super) fn receive(&mut self) -> Outcome {
        match self.connection.as_mut().map(read_reply) {
            Some(Ok(Reply::Error(error))) => self.outcome_of(error),
            Some(Ok(reply)) => Outcome::Done(reply),
            Some(Err(error)) if error.kind() == ErrorKind::InvalidData => panic!("{error}"),
            Some(Err(_)) | None => {
                self.connection = None;
                Outcome::Disconnected
            }
        }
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
        self.waiting_at_most(time, |connection| connection.input().fill_buf().map(drop))
            .is_none_or(|result| !result.is_err_and(|it| it.kind() == ErrorKind::WouldBlock))
    }

    /// Like [`has_input_within`](Self::has_input_within). After the time `end` it only looks.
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

/// A client at each node and gateway that has clients.
pub(super) struct Clients(pub(super) Vec<Client>);

impl Clients {
    pub(super) fn new(world: &'static World) -> Self {
        Self(world.plan.fronts.iter().map(|&node| Client::new(world, node)).collect())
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

/// Hash tags whose slots lie in all parts of the range, and so in all groups.
pub(super) const TAGS: [&str; 6] = ["{f}", "{b}", "{c}", "{g}", "{d}", "{a}"];
