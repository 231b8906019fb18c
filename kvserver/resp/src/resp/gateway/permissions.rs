//! Checks a gateway's requests and change feed against the permissions of its user. A node does not trust anything that
//! a gateway claims about its permissions.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use oarlock_keyspace::commands::{CommandError, DATA_COMMANDS, Flag, Group};
use oarlock_keyspace::shown::ShownCommand;
use oarlock_keyspace::users::Denial;
use oarlock_keyspace::{
    Answer, Bytes, Caller, Callers, LoginCheck, Message, Op, Protocol, keys_of,
};

use crate::listeners::change_feed::{FeedBatch, Selection};
use crate::listeners::monitor_buffers::line_of;
use crate::listeners::selection::FeedPermissions;
use crate::mistake::NodeMistake;
use crate::resp::commands::pubsub;
use crate::resp::commands::table::COMMANDS;
use crate::resp::processor::client_pause::is_write_op;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::denials::Refusal;
use crate::resp::server_state::subscriptions::{COUNTING_WORK_MAX, Topic, queue_bytes_max};
use crate::resp::server_state::users::Login;

/// The user of a gateway, as the node knew it when one call arrived.
pub struct GatewayUser {
    pub(super) front: Arc<FrontEnd>,
    pub(super) login: Login,
    pub(super) address: SocketAddr,
}

/// The result of checking the operations of one request.
#[derive(Default)]
pub struct Checked {
    /// The caller metadata to attach to the request.
    pub callers: Callers,
    /// Set if an operation was denied: the version of the settings by which this node denied it.
    ///
    /// The node does not produce the error itself. It forwards the operation, and the state machine
    /// denies it, based on `callers`. A group with an older ACL might execute the operation
    /// instead, so the request may go only to a group that has at least this version.
    pub needed_changes: Option<u64>,
    /// Whether `CLIENT PAUSE` blocks the request.
    pub is_paused: bool,
    /// Whether a write was replaced with an operation that only returns an error.
    pub has_refused_writes: bool,
    /// The position of each operation that publishes a message, and the number of its receivers.
    receivers: Vec<(usize, u32)>,
    /// The lines for `MONITOR`, and in `audit_lines` those for the audit log. Both are emitted after the request has
    /// been executed.
    lines: Vec<Bytes>,
    audit_lines: Vec<String>,
}

impl GatewayUser {
    /// Whether the user may do everything, so that no check changes an operation.
    pub fn is_unrestricted(&self) -> bool {
        self.login.user.is_unrestricted()
    }

    /// Whether the user may run `EVALSHA` or `EVALSHA_RO`. Such a user may also copy a cached
    /// script from one Raft group to another.
    pub fn may_call_scripts(&self) -> bool {
        ["evalsha", "evalsha_ro"].into_iter().any(|name| may_run(&self.login, name))
    }

    /// Whether the setting `reserve-users` names the user.
    pub fn is_reserve_user(&self) -> bool {
        self.front.store.is_reserve_user(self.login.user.name())
    }

    /// Whether a `CLIENT PAUSE` is in effect.
    pub fn is_paused(&self) -> bool {
        self.front.is_paused()
    }

    /// Checks the permissions for `ops`, and restricts their scripts to the user's permissions.
    ///
    /// `sent` is the caller metadata from the gateway. It is not trusted, so only its client tracking ids are used.
    pub fn check(&self, ops: &mut [&mut Op], sent: Option<&Callers>) -> Checked {
        let mut checked = Checked::default();
        let mut tracking_ids = sent.into_iter().flat_map(Callers::tracking_ids);
        let mut work = COUNTING_WORK_MAX;
        let admitted = self.login.caller_of_gateway(true);
        // An ack or nack of a popped element (`Op::UpdateLease`) is authorised in the state machine, because only that knows
        // which key the element came from.
        let checks_lease_updates = !self.is_unrestricted();
        let write_refusal = self.front.write_refusal();

        for (position, op) in ops.iter_mut().enumerate() {
            if let Some(error) = write_refusal.as_ref().filter(|_| is_write_op(op)) {
                **op = failing_op(error);
                checked.has_refused_writes = true;
                checked.callers.push(1, None);
                tracking_ids.next();
                continue;
            }

            let verdict = self.authorize(op);
            let mut caller = match &verdict {
                Ok(()) if checks_lease_updates && matches!(op, Op::UpdateLease { .. }) => {
                    self.login.user.as_caller(0, LoginCheck::LeaseUpdate)
                }
                Ok(()) => admitted.clone(),
                Err(denial) => {
                    checked.needed_changes = Some(self.login.changes());
                    self.refuse(op, denial)
                }
            };
            caller.take_if(|_| NodeMistake::TrustsGateways.is_made());
            let tracking_id = tracking_ids.next().flatten();
            if let Some(caller) = &mut caller {
                caller.tracking_id = tracking_id;
            }
            checked.callers.push(1, caller);
            if verdict.is_err() {
                continue;
            }

            checked.receivers.extend(self.receivers(op, &mut work).map(|count| (position, count)));
            checked
                .lines
                .extend(self.front.monitor_buffers.are_open().then(|| self.line(op)).flatten());
            checked
                .audit_lines
                .extend(ShownCommand::from_admin_op(op).map(|it| format!("has sent `{it}`")));
        }

        // `CLIENT PAUSE` does not block lease updates: a worker must be able to acknowledge a job that it
        // has received.
        let mut commands = ops.iter().filter(|op| !matches!(op, Op::UpdateLease { .. })).peekable();
        if commands.peek().is_some() {
            let writes = commands.any(|op| !op.is_read());
            let writes_data = || ops.iter().any(|op| is_write_op(op));
            checked.is_paused = self.front.pause.holds_until(writes_data).is_some();
            self.front.gateways.writes.fetch_add(writes.into(), Ordering::Relaxed);
        }
        checked
    }

    /// Reports an executed request to `MONITOR` clients, and records its changes of users and settings in the audit
    /// log.
    pub fn on_executed(&self, checked: &Checked) {
        for line in &checked.lines {
            self.front.monitor_buffers.show(
                line,
                queue_bytes_max(&self.front.memory),
                Instant::now(),
            );
        }
        for action in &checked.audit_lines {
            self.front.audit.record(self.login.user.name(), self.address.to_string(), action);
        }
    }

    /// Filters `batch` by the gateway's `selection` and its user's permissions. `None` if the login has become invalid,
    /// or this node's ACL is older than the batch.
    pub fn select(&self, batch: &FeedBatch, selection: &Selection) -> Option<FeedBatch> {
        // The user may have lost a permission while the long poll was waiting, so check the login again.
        let mut login = self.login.clone();
        if !self.front.users.is_still_valid(&mut login) || login.changes() < batch.settings_changes
        {
            self.front.users.refresh();
            return None;
        }

        Some(selection.apply(batch, &login))
    }

    /// Checks the user's permission for `op`.
    ///
    /// `WATCH` is checked separately, because only the front end's command table has an entry for
    /// it. Without this check, a user could watch a key that it may not read, and find out whether
    /// that key has changed.
    fn authorize(&self, op: &mut Op) -> Result<(), Denial> {
        if self.is_unrestricted() || !is_watch(op) {
            return self.login.user.authorize(op);
        }
        let words: Vec<_> =
            [&b"watch"[..]].into_iter().chain(keys_of(op)).map(Bytes::from).collect();
        self.login.user.check(COMMANDS.find(b"watch").expect("the table has WATCH"), &words)
    }

    /// Records the `denial` of `op` for `ACL LOG`. Returns caller metadata that makes the state
    /// machine refuse the operation too, which produces the error for the gateway.
    fn refuse(&self, op: &Op, denial: &Denial) -> Option<Caller> {
        let name = self.login.user.name();
        let client = format!("addr={} user={}", self.address, name.escape_debug());
        self.front.denials.record(Refusal::denied_command(name, denial, false), client);
        if is_watch(op) {
            Some(Caller::without_login())
        } else {
            self.login.caller_of_gateway(false)
        }
    }

    /// The number of receivers, if `op` publishes a message that has any.
    fn receivers(&self, op: &Op, work: &mut usize) -> Option<u32> {
        let name = op.words()?.first()?;
        if !name.eq_ignore_ascii_case(b"publish") && !name.eq_ignore_ascii_case(b"spublish") {
            return None;
        }
        let command = COMMANDS.find(name).filter(|command| command.group == Group::PubSub)?;
        let channel = pubsub::channel_of(command, op)?;
        Some(pubsub::receivers(&self.front, command, channel, work)).filter(|count| *count > 0)
    }

    /// The `MONITOR` line for `op`. As in Redis, administrative commands are not shown.
    fn line(&self, op: &Op) -> Option<Bytes> {
        let (db, words) = match op {
            Op::Command { db, words, .. } | Op::Restricted { db, words, .. } => {
                DATA_COMMANDS.resolve(words).ok().filter(|row| !row.has(Flag::Admin))?;
                (*db, words.clone())
            }
            Op::Get { key } => (0, vec!["GET".into(), key.clone()]),
            Op::Watch { db, key } => (*db, vec!["WATCH".into(), key.clone()]),
            _ => (0, ShownCommand::of(op)?.words().map(Bytes::from).collect()),
        };
        Some(line_of("", &words, db, &self.address.to_string()))
    }
}

impl Checked {
    /// Whether [`count_receivers`](Self::count_receivers) would change an answer.
    pub fn has_receivers(&self) -> bool {
        !self.receivers.is_empty()
    }

    /// Writes the receiver counts into the `answers` to `PUBLISH`. Neither the state machine nor a gateway knows those
    /// counts.
    pub fn count_receivers(&self, answers: &mut [Answer]) {
        for (position, count) in &self.receivers {
            if let Some(Answer::Reply(reply) | Answer::Taken(reply)) = answers.get_mut(*position)
                && !reply.starts_with(b"-")
            {
                *reply = format!(":{count}\r\n").as_str().into();
            }
        }
    }
}

/// An operation that changes no key and returns `error`, which must contain no apostrophe or backslash.
///
/// The node cannot reply with the error itself, because the request may be a retry of one that was executed. So the
/// request still goes through the log, where the session table returns the original result of such a retry.
fn failing_op(error: &CommandError) -> Op {
    let script = format!("return redis.error_reply('{error}')");
    let words = ["EVAL", script.as_str(), "0"].into_iter().map(Into::into).collect();
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }
}

/// Whether the user may run the command `name` at all, regardless of keys and channels.
fn may_run(login: &Login, name: &str) -> bool {
    COMMANDS.find(name.as_bytes()).is_some_and(|row| login.user.check(row, &[]).is_ok())
}

/// Whether a node sends a gateway with this `login` the messages of the channel or the pattern `name`.
///
/// This is the only definition of that permission. A gateway must disconnect a subscriber for which it is false, or
/// the subscriber would miss messages without notice.
pub(in crate::resp) fn may_subscribe(login: &Login, topic: Topic, name: &[u8]) -> bool {
    // The feed does not say whether a message is wanted for a channel or a pattern subscription, so permission for
    // either command is enough.
    let commands: &[&str] = match topic {
        Topic::Channel | Topic::Pattern => &["subscribe", "psubscribe"],
        Topic::ShardChannel => &["ssubscribe"],
    };
    let mut rows = commands.iter().filter_map(|command| COMMANDS.find(command.as_bytes()));
    rows.any(|row| login.user.may_use_channel(row, name, topic == Topic::Pattern))
}

impl FeedPermissions for Login {
    fn user_name(&self) -> &str {
        self.user.name()
    }

    fn settings_changes(&self) -> u64 {
        self.changes()
    }

    fn may_hear(&self, message: &Message) -> bool {
        let topic = if message.is_sharded { Topic::ShardChannel } else { Topic::Channel };
        may_subscribe(self, topic, &message.channel)
    }

    fn may_track(&self) -> bool {
        may_run(self, "client|tracking")
    }

    fn may_read(&self, key: &[u8]) -> bool {
        self.user.may_read(key)
    }
}

fn is_watch(op: &Op) -> bool {
    matches!(op, Op::Watch { .. } | Op::IfUnchanged { .. })
}
