//! Counts each answered request for monitoring: its latency, its hits and misses, its slow commands, and the
//! changes by admins.
//!
//! The event loop has measured the request already, so nothing here reads the clock unless the request
//! was slow.

use std::time::Duration;

use oarlock_keyspace::commands::{CommandId, Routing};
use oarlock_keyspace::shown::ShownCommand;
use oarlock_keyspace::{Answer, Op};

use super::in_flight::Sent;
use super::lookups::hits_and_misses;
use crate::resp::commands::context::{ClientState, Queued};
use crate::resp::commands::table::COMMANDS;
use crate::resp::commands::transactions::SentTransaction;
use crate::resp::pipeline::error_code_of;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::slow_log::{WORD_BYTES_MAX, Word};

/// At most this many commands of one request enter the slow log, so that a long pipeline does not
/// displace all other entries. A command that works for long is the first of a request of its own.
const SLOW_COMMANDS_MAX: usize = 8;

/// Observes the requests of one client.
#[derive(Debug, Default)]
pub(super) struct Observer {
    /// A pipeline keeps no copy of the puts that it begins with. So this buffer has the beginnings of
    /// the key and of the value of the first put in flight.
    put_beginnings: Vec<u8>,
    /// The lengths of that key and that value, if the request begins with a put.
    put_lens: Option<[usize; 2]>,
}

impl Observer {
    /// Notes that `ops` are sent to the store.
    pub(super) fn on_sent(&mut self, ops: &[Op]) {
        self.put_lens = None;
        if let Some(Op::Put { key, value }) = ops.first() {
            self.put_beginnings.clear();
            self.put_beginnings.extend_from_slice(&key[..key.len().min(WORD_BYTES_MAX)]);
            self.put_beginnings.extend_from_slice(&value[..value.len().min(WORD_BYTES_MAX)]);
            self.put_lens = Some([key.len(), value.len()]);
        }
    }

    /// Counts the request for the commands that were `sent`. `answers` is empty if it has failed.
    pub(super) fn on_answered(
        &self,
        sent: &Sent,
        answers: &[Answer],
        took: Duration,
        front: &FrontEnd,
        state: &ClientState,
    ) {
        let client = &state.client;
        let mut tally = Tally::default();
        match sent {
            Sent::Pipeline(pipeline) => {
                for (nth, command) in pipeline.commands_in_flight().enumerate() {
                    tally.add(command, answers.get(nth), || pipeline.copy_of(nth));
                    if COMMANDS.rows()[usize::from(command)].routing != Routing::ByKeys {
                        audit(pipeline.copy_of(nth), answers.get(nth), front, state);
                    }
                }
            }
            Sent::Transaction(copy) => {
                let SentTransaction::Exec { commands, is_guarded } = &copy.sent else { return };
                // The guard is the first operation. If it fails, no command is executed.
                let is_aborted = *is_guarded && answers.first().is_some_and(|it| *it != Answer::Ok);
                let on_data = commands.iter().filter_map(|queued| match queued {
                    Queued::Data(id) | Queued::Publish(id, _) if !is_aborted => Some(*id),
                    _ => None,
                });
                for (nth, command) in (usize::from(*is_guarded)..).zip(on_data) {
                    tally.add(command, answers.get(nth), || copy.request.ops.get(nth));
                    audit(copy.request.ops.get(nth), answers.get(nth), front, state);
                }
            }
            Sent::Attempt(_) => {
                tally.commands = usize::from(!answers.first().is_some_and(Answer::is_postponed));
            }
            Sent::Users(_) => {}
        }

        front.stats.requests.count_latency(tally.commands, took);
        front.stats.note_spike(took, state.latency_threshold);
        front.stats.requests.count_lookups(tally.hits, tally.misses);
        if tally.commands > 0 && front.is_slow(took) {
            self.log_slow(sent, answers, &|words| {
                front.log_slow(words.iter().copied(), took, client);
            });
        }
    }

    /// Passes the words of the first commands that were `sent` to `log`, unless they are postponed.
    fn log_slow(&self, sent: &Sent, answers: &[Answer], log: &dyn Fn(&[Word<'_>])) {
        for nth in 0..SLOW_COMMANDS_MAX {
            let op = match sent {
                Sent::Pipeline(pipeline) => pipeline.copy_of(nth),
                Sent::Transaction(copy) => copy.request.ops.get(nth),
                Sent::Attempt(request) => request.ops.get(nth),
                Sent::Users(_) => return,
            };
            match (op, self.put_lens) {
                _ if answers.get(nth).is_some_and(Answer::is_postponed) => {}
                (Some(op), _) => with_words_of(op, log),
                (None, Some([key_len, value_len])) if nth == 0 => {
                    let (key, value) = self.put_beginnings.split_at(key_len.min(WORD_BYTES_MAX));
                    let key = Word { beginning: key, len: key_len };
                    log(&[Word::whole(b"SET"), key, Word { beginning: value, len: value_len }]);
                }
                (None, _) => {}
            }
        }
    }
}

/// Logs `op` if it is a change by an admin that may have taken effect.
fn audit(op: Option<&Op>, answer: Option<&Answer>, front: &FrontEnd, state: &ClientState) {
    let Some(command) = op.and_then(ShownCommand::of_admin) else { return };
    let verb = match answer {
        Some(answer) if answer.is_postponed() => return,
        Some(answer) => match error_code_of(answer) {
            None => "has run",
            Some("UNKNOWNRESULT" | "TRYAGAIN" | "CLUSTERDOWN") => "may have run",
            Some(_) => return,
        },
        None => "may have run",
    };
    let user = state.login.as_ref().map_or("(deleted)", |login| login.user.name());
    let db =
        if command.is("FLUSHDB") { format!(" on database {}", command.db) } else { String::new() };
    front.audit.record(user, &state.client.addr, format_args!("{verb} `{command}`{db}"));
}

/// The sums of one request.
#[derive(Default)]
struct Tally {
    commands: usize,
    hits: u64,
    misses: u64,
}

impl Tally {
    fn add<'a>(
        &mut self,
        command: CommandId,
        answer: Option<&Answer>,
        op: impl FnOnce() -> Option<&'a Op>,
    ) {
        match answer {
            None | Some(Answer::Ok) => self.commands += 1,
            Some(answer) if answer.is_postponed() => {}
            Some(answer) => {
                let (hits, misses) = hits_and_misses(command, answer, op);
                self.commands += 1;
                self.hits += hits;
                self.misses += misses;
            }
        }
    }
}

/// Calls `log` with the words of the command that the front end has sent as `op`, if it is a command.
fn with_words_of(op: &Op, log: &dyn Fn(&[Word<'_>])) {
    let log = |words: &[&[u8]]| log(&words.iter().copied().map(Word::whole).collect::<Vec<_>>());
    match op {
        Op::Command { words, .. } | Op::Restricted { words, .. } => {
            log(&words.iter().map(|word| &**word).collect::<Vec<_>>());
        }
        Op::Put { key, value } => log(&[b"SET", key, value]),
        Op::Get { key } => log(&[b"GET", key]),
        Op::DbSize => log(&[b"DBSIZE"]),
        Op::Keys { pattern } => log(&[b"KEYS", pattern]),
        Op::Scan { cursor, count, pattern } => {
            let cursor = cursor.to_string();
            let count = count.to_string();
            let pattern = pattern.as_deref().unwrap_or(b"*");
            log(&[b"SCAN", cursor.as_bytes(), b"MATCH", pattern, b"COUNT", count.as_bytes()]);
        }
        _ => {}
    }
}
