//! Reports a client's commands for monitoring: to the client list, `MONITOR`, `INFO`, the slow log and the audit log.
//!
//! Commands are counted once per request, in counters whose cache lines belong to their event loop. The event loop has
//! already measured the request's duration, so nothing here reads the clock unless the request was slow.

use std::time::{Duration, Instant};

use oarlock_keyspace::commands::{CommandId, Routing};
use oarlock_keyspace::shown::ShownCommand;
use oarlock_keyspace::{Answer, Bytes, Op};

use super::in_flight::Sent;
use super::lookups::hits_and_misses;
use super::monitor::MonitorFeed;
use crate::resp::commands::context::{ClientState, Command, Queued};
use crate::resp::commands::table::COMMANDS;
use crate::resp::commands::transactions::SentTransaction;
use crate::resp::cross_slot;
use crate::resp::pipeline::error_code_of;
use crate::resp::server_state::FrontEnd;

/// At most this many commands of one request enter the slow log, so that a long pipeline does not
/// displace all other entries. The limit never hides a long-running command, because such a command
/// is always the first of its request.
const SLOW_COMMANDS_MAX: usize = 8;

/// What is kept between a client's commands for the client list and for `MONITOR`.
#[derive(Default)]
pub(super) struct Observer {
    /// The client's last command, until the client list shows it.
    unreported: Option<&'static Command>,
    pub(super) monitor_feed: MonitorFeed,
}

impl Observer {
    /// Takes each command that is executed or queued.
    pub(super) fn on_command(
        &mut self,
        front: &FrontEnd,
        state: &ClientState,
        command: &'static Command,
        arguments: &[Bytes],
    ) {
        self.note_last_command(command);
        cross_slot::observe(front, state, command, arguments);
        self.monitor_feed.on_command(front, state, command, arguments);
    }

    pub(super) fn note_last_command(&mut self, command: &'static Command) {
        self.unreported = Some(command);
    }

    /// Updates the client's entry in the client list, if it has sent a command since the last update.
    pub(super) fn update_client_list(
        &mut self,
        state: &ClientState,
        now: Instant,
        query_bytes: usize,
    ) {
        let Some(command) = self.unreported.take() else { return };
        state.client.update(|details| {
            details.last_command = command.name;
            details.last_active = now;
            details.query_bytes = query_bytes;
            details.queued =
                state.transaction.as_ref().map(|transaction| transaction.commands.len());
            details.db = state.db;
            details.watched = state.watching.keys.len();
        });
    }
}

/// Counts the request for the commands that were `sent`. `answers` is empty if it has failed.
pub(super) fn count_request(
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
            for (nth, (command, op)) in pipeline.commands_in_flight().enumerate() {
                tally.add(command, answers.get(nth), || op);
                if COMMANDS.rows()[usize::from(command)].routing != Routing::ByKeys {
                    audit(op, answers.get(nth), front, state);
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
        log_slow(sent, answers, &|words| {
            front.log_slow(words.iter().copied(), took, client);
        });
    }
}

/// Passes the words of the first commands that were `sent` to `log`, unless they are postponed.
fn log_slow(sent: &Sent, answers: &[Answer], log: &dyn Fn(&[&[u8]])) {
    for nth in 0..SLOW_COMMANDS_MAX {
        let op = match sent {
            Sent::Pipeline(pipeline) => pipeline.copy_of(nth),
            Sent::Transaction(copy) => copy.request.ops.get(nth),
            Sent::Attempt(request) => request.ops.get(nth),
            Sent::Users(_) => return,
        };
        if let Some(op) = op.filter(|_| !answers.get(nth).is_some_and(Answer::is_postponed)) {
            with_words_of(op, log);
        }
    }
}

/// Logs `op` if it is a change by an admin that may have taken effect.
fn audit(op: Option<&Op>, answer: Option<&Answer>, front: &FrontEnd, state: &ClientState) {
    let Some(command) = op.and_then(ShownCommand::from_admin_op) else { return };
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
fn with_words_of(op: &Op, log: &dyn Fn(&[&[u8]])) {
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
