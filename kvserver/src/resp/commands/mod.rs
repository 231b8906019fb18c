//! What a command is, and which state of its client it can see and change.
//!
//! Commands between `MULTI` and `EXEC` are queued in a [`Transaction`], then executed as one request: one entry of the log.

pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod info;
pub(crate) mod server;
pub(crate) mod table;

use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::call::Run;
use oarlock_keyspace::commands::plan::{Planned, Shape, database, error_of};
use oarlock_keyspace::commands::spec;
use oarlock_keyspace::reply::{Protocol, Reply, Writer};
use oarlock_keyspace::{ANSWER_BYTES_MAX, ANSWER_ITEM_BYTES, Answer, Op, OpError, Watched};

use super::parse::{Words, bytes_of};
use super::pipeline::{BYTES_MAX, Ops, Sharing, StoreRequest};
use super::server_state::{Client, FrontEnd};
use crate::service::messages::REQUEST_BYTES_MAX;

/// What commands other than those on data can see and change.
pub(crate) struct State {
    pub(super) client: Arc<Client>,
    pub(crate) protocol: Protocol,
    pub(crate) authenticated: bool,
    pub(crate) transaction: Option<Transaction>,
    pub(crate) mute: Mute,
    /// The selected database.
    pub(crate) db: u8,
    pub(crate) watching: Watching,
    pub(crate) closing: bool,
}

/// A client may watch keys of about so many bytes. They are part of the request of its next transaction.
const WATCHED_BYTES_MAX: usize = 1 << 20;

/// The keys that a client watches.
#[derive(Default)]
pub(crate) struct Watching {
    pub(crate) keys: Vec<Watched>,
    pub(crate) bytes: usize,
    /// A `WATCH` has failed. Some clients do not look at the reply, and would believe that their next transaction is executed
    /// only if no watched key has changed: so it is aborted.
    has_failed: bool,
}

/// The request to the store, if one is needed, and what its answers are for; or the error that is replied instead.
type Asking = Result<(Option<StoreRequest>, AskedTransaction), &'static str>;

impl State {
    /// `WATCH key …`.
    pub(super) fn watch(&mut self, words: Words) -> Asking {
        if self.transaction.is_some() {
            return Err("ERR WATCH inside MULTI is not allowed");
        }
        let bytes = bytes_of(&words);
        if self.watching.bytes + bytes > WATCHED_BYTES_MAX {
            self.watching.has_failed = true;
            return Err("ERR the watched keys exceed 1 MiB; UNWATCH, and watch fewer");
        }
        self.watching.bytes += bytes;
        let ops =
            words[1..].iter().map(|key| Op::Watch { db: self.db, key: key.clone() }).collect();
        let answer_bytes_max = words.len() * ANSWER_ITEM_BYTES;
        let request = StoreRequest {
            ops,
            bytes,
            answer_bytes_max,
            sharing: Sharing::Writes,
            is_transaction: true,
        };
        Ok((Some(request), AskedTransaction::Watch(words)))
    }

    /// `EXEC`.
    pub(super) fn exec(&mut self) -> Asking {
        let transaction = self.end_transaction().ok_or("ERR EXEC without MULTI")?;
        let (Transaction { mut ops, expected, bytes, answer_bytes_max, spoiled, .. }, watching) =
            transaction;
        if spoiled || watching.has_failed {
            return Err("EXECABORT Transaction discarded because of previous errors.");
        }
        let is_guarded = !watching.keys.is_empty();
        if is_guarded {
            ops.insert(0, Op::IfUnchanged { watched: watching.keys, ops: ops.len() as u32 });
        }
        let request = (!ops.is_empty()).then(|| {
            let bytes = bytes + watching.bytes;
            let answer_bytes_max = answer_bytes_max.saturating_add(ANSWER_ITEM_BYTES);
            let small = bytes <= BYTES_MAX && answer_bytes_max <= ANSWER_BYTES_MAX;
            // Reads that share a request may be asked for again one by one, and would see different states.
            let writes = !ops.iter().all(Op::is_read);
            let sharing = if writes && small { Sharing::Writes } else { Sharing::None };
            StoreRequest { ops, bytes, answer_bytes_max, sharing, is_transaction: true }
        });
        Ok((request, AskedTransaction::Exec { expected, is_guarded }))
    }

    /// Ends the transaction, if there is one, and with it all watching.
    pub(crate) fn end_transaction(&mut self) -> Option<(Transaction, Watching)> {
        Some((self.transaction.take()?, std::mem::take(&mut self.watching)))
    }
}

/// Which replies the client wants (`CLIENT REPLY`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mute {
    No,
    /// None for the command after this one.
    Next,
    /// None for this command.
    This,
    Always,
}

/// What a command that needs no store can use.
pub(crate) struct Context<'a> {
    pub(crate) commands: &'static Commands,
    pub(crate) front: &'a FrontEnd,
    pub(crate) state: &'a mut State,
}

pub(crate) type Spec = spec::Spec<Handler>;
pub(crate) type Commands = spec::Commands<Handler>;

/// What executes a command.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// The store.
    Data(&'static spec::Spec<Run>),
    /// The function, at once.
    Local(fn(&mut Context<'_>, Words) -> Reply),
    /// The conversation itself.
    Conversation(Special),
    /// One of its subcommands.
    Container,
}

/// The commands that change a conversation's course.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Special {
    Multi,
    Exec,
    Discard,
    Watch,
    Quit,
    Reset,
}

impl Context<'_> {
    /// Executes a command that needs no store, and counts it. Returns the reply, and how long it took.
    pub(crate) fn answer(&mut self, spec: &Spec, words: Words) -> (Reply, Duration) {
        let Handler::Local(answer) = spec.handler else {
            unreachable!("{} is not executed here", spec.name)
        };
        // Most take less than a look at the clock.
        let began = (!spec.has_flag("fast")).then(Instant::now);
        let reply = answer(self, words);
        let took = began.map_or(Duration::ZERO, |began| began.elapsed());
        self.front.stats.count_call(spec.id, took, reply.error_text());
        (reply, took)
    }
}

/// Clients use scripts to release locks, so the error names the command that does it here.
pub(crate) const NO_SCRIPTS: &str = if cfg!(feature = "scripts") {
    "ERR functions are not supported; use EVAL"
} else {
    "ERR scripting is not supported; use DELEX key IFEQ value"
};

/// So many bytes may be replied to those commands of a transaction that ask no store.
const LOCAL_BYTES_MAX: usize = 4 << 20;

/// A word takes so many bytes more in a request than it has.
const WORD_BYTES: usize = 6;

/// Commands that wait for `EXEC`.
#[derive(Default)]
pub(crate) struct Transaction {
    ops: Ops,
    expected: Vec<Expected>,
    /// About how much the commands take in memory, and how long a request they make.
    bytes: usize,
    request_bytes: usize,
    answer_bytes_max: usize,
    /// The database of the next command that is queued.
    db: u8,
    /// Whether a command could not be queued: then `EXEC` executes none.
    pub(crate) spoiled: bool,
}

/// What the reply to a queued command will be.
pub(crate) enum Expected {
    /// The next answer of the store.
    Answer(&'static Spec, Shape),
    /// That of a command which needs no store, and is executed when its turn comes.
    Local(&'static Spec, Words),
    /// This error: the command was not understood.
    Refused(&'static Spec, String),
}

impl Transaction {
    /// How many commands wait.
    pub(crate) fn len(&self) -> usize {
        self.expected.len()
    }

    /// How much they take, in bytes, about.
    pub(crate) fn bytes(&self) -> usize {
        let each = size_of_val(&*self.ops) + size_of_val(&*self.expected);
        if self.expected.is_empty() { 0 } else { self.bytes + each }
    }

    /// Queues a command.
    pub(crate) fn queue(&mut self, spec: &'static Spec, words: Words, protocol: Protocol) -> Reply {
        self.bytes += bytes_of(&words);
        self.request_bytes += words.iter().map(|word| word.len() + WORD_BYTES).sum::<usize>();
        if self.request_bytes > REQUEST_BYTES_MAX {
            self.spoiled = true;
            (self.ops, self.expected) = Default::default();
            return Reply::error(format_args!(
                "the transaction exceeds {REQUEST_BYTES_MAX} bytes; split it up"
            ));
        }
        if spec.name == "select" {
            self.db = database(&words[1]).unwrap_or(self.db);
        }
        self.expected.push(match spec.handler {
            Handler::Local(_) if spec.group == "scripting" => return self.refuse(NO_SCRIPTS),
            Handler::Data(data) => match data.plan(words, self.db, protocol) {
                Ok(Planned { op, shape, answer_bytes_max }) => {
                    self.answer_bytes_max = self.answer_bytes_max.saturating_add(answer_bytes_max);
                    self.ops.push(op);
                    Expected::Answer(spec, shape)
                }
                Err(refusal) => Expected::Refused(spec, refusal),
            },
            _ => Expected::Local(spec, words),
        });
        Reply::status("QUEUED")
    }

    /// Refuses at once a command that `EXEC` would refuse in any case. Otherwise half of the transaction would be
    /// executed.
    fn refuse(&mut self, why: &str) -> Reply {
        self.spoiled = true;
        Reply::Error(why.to_owned())
    }
}

/// A step of a transaction that the store is executing.
pub(crate) enum AskedTransaction {
    Watch(Words),
    /// If it is guarded, the first answer says whether the watched keys are unchanged.
    Exec {
        expected: Vec<Expected>,
        is_guarded: bool,
    },
}

impl AskedTransaction {
    /// Writes the one reply that holds all replies.
    pub(crate) fn answer(
        self,
        result: Result<&[Answer], &str>,
        took: Duration,
        context: &mut Context<'_>,
        writer: &mut Writer<'_>,
    ) {
        let stats = &context.front.stats;
        // Several groups refuse a transaction as a whole.
        let refusal = match result {
            Ok([Answer::Error(error @ (OpError::CrossSlot | OpError::NeedsOneGroup)), ..]) => {
                Some(String::from(*error))
            }
            _ => None,
        };
        let answers = match refusal.as_deref().map_or(result, Err) {
            Ok(answers) => answers,
            Err(error) => {
                context.state.watching.has_failed |= matches!(self, Self::Watch(_));
                stats.count_rejection(None, error);
                return writer.error(error);
            }
        };
        let (mut answers, mut local_bytes) = (answers.iter(), 0);
        let expected = match self {
            Self::Watch(words) => {
                let State { client, db, watching, .. } = context.state;
                for (key, answer) in words.into_iter().skip(1).zip(answers) {
                    match *answer {
                        Answer::Integer(token) => {
                            watching.keys.push(Watched { db: *db, key, token });
                        }
                        _ => watching.has_failed = true,
                    }
                }
                client.update(|about| about.watched = watching.keys.len());
                return writer.answer(&Answer::Ok);
            }
            Self::Exec { is_guarded: true, .. } if answers.next() != Some(&Answer::Ok) => {
                return writer.null_array();
            }
            Self::Exec { expected, .. } => expected,
        };
        writer.array(expected.len());
        for expected in expected {
            let (spec, refusal) = match expected {
                Expected::Answer(spec, shape) => {
                    let answer = answers.next().expect("one for each operation");
                    stats.count_call(spec.id, took, error_of(answer));
                    shape.write(answer, writer);
                    continue;
                }
                Expected::Local(spec, words) if local_bytes <= LOCAL_BYTES_MAX => {
                    let before = writer.out.len();
                    writer.reply(&context.answer(spec, words).0);
                    local_bytes += writer.out.len() - before;
                    continue;
                }
                // The store's answers are within their limit; these come on top, and all in one go.
                Expected::Local(spec, _) => (spec, format!("ERR {}", OpError::AnswerTooLarge)),
                Expected::Refused(spec, refusal) => (spec, refusal),
            };
            stats.count_call(spec.id, Duration::ZERO, Some(&refusal));
            writer.error(&refusal);
        }
    }
}

/// Whether this is the beginning of a line of HTTP: a web page may try to send commands to this port. The connection is
/// closed before they are read.
pub(crate) fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"POST") || name.eq_ignore_ascii_case(b"Host:")
}
