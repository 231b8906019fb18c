//! What the user of a gateway may send and hear. A node believes nothing that a gateway says of its rights.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use oarlock_keyspace::commands::{DATA_COMMANDS, Flag, Group};
use oarlock_keyspace::shown::ShownCommand;
use oarlock_keyspace::users::Denial;
use oarlock_keyspace::{Answer, Bytes, Caller, Callers, Level, LoginCheck, Message, Op, keys_of};

use crate::listeners::journal::{NewsBatch, Selection};
use crate::listeners::selection::FeedPermissions;
use crate::listeners::taps::line_of;
use crate::mistake::NodeMistake;
use crate::resp::commands::pubsub;
use crate::resp::commands::table::COMMANDS;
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

/// What a node has found in the operations of one request.
#[derive(Default)]
pub struct Checked {
    /// The note for the request.
    pub callers: Callers,
    /// Set if the user may not send one of the operations. The note then lets the store refuse that operation, but only
    /// a store whose settings have had this many changes. No other may get the request.
    pub needed_changes: Option<u64>,
    /// Whether `CLIENT PAUSE` holds the request.
    pub is_paused: bool,
    /// The position of each operation that publishes a message, and the number of its receivers.
    receivers: Vec<(usize, u32)>,
    /// The lines for monitors, and for the log of changes. They are shown once the request is executed.
    lines: Vec<Bytes>,
    deeds: Vec<String>,
}

impl GatewayUser {
    /// Whether the user may do everything, so that no check changes an operation.
    pub fn is_unrestricted(&self) -> bool {
        self.login.user.is_unrestricted()
    }

    /// Whether the user may call a script by its hash, and so may have it brought to another group.
    pub fn may_call_scripts(&self) -> bool {
        ["evalsha", "evalsha_ro"].into_iter().any(|name| may_give(&self.login, name))
    }

    /// Whether `CLIENT PAUSE` holds any commands.
    pub fn is_paused(&self) -> bool {
        self.front.is_paused()
    }

    /// Checks `ops`, and limits their scripts to the user's rights. Of the gateway's own note `sent`, only the trackers count.
    pub fn check(&self, ops: &mut [&mut Op], sent: Option<&Callers>) -> Checked {
        let mut checked = Checked::default();
        let mut trackers = sent.into_iter().flat_map(Callers::trackers);
        let mut work = COUNTING_WORK_MAX;
        let admitted = self.login.caller_of_gateway(true);
        // Only the store knows from which key a delivery came.
        let checks_settlements =
            !self.is_unrestricted() && self.front.store.known_level() >= Level::FOUR;

        for (position, op) in ops.iter_mut().enumerate() {
            let verdict = self.authorize(op);
            let mut caller = match &verdict {
                Ok(()) if checks_settlements && matches!(op, Op::Settle { .. }) => {
                    self.login.user.as_caller(0, LoginCheck::Settlement)
                }
                Ok(()) => admitted.clone(),
                Err(denial) => {
                    checked.needed_changes = Some(self.login.changes());
                    self.refuse(op, denial)
                }
            };
            caller.take_if(|_| NodeMistake::TrustsGateways.is_made());
            let tracker = trackers.next().flatten();
            if let Some(caller) = &mut caller {
                caller.tracker = tracker;
            }
            checked.callers.push(1, caller);
            if verdict.is_err() {
                continue;
            }

            checked.receivers.extend(self.receivers(op, &mut work).map(|count| (position, count)));
            checked.lines.extend(self.front.taps.are_open().then(|| self.line(op)).flatten());
            checked.deeds.extend(ShownCommand::of_admin(op).map(|it| format!("has sent `{it}`")));
        }

        // A worker must be able to say that it has its job.
        let mut commands = ops.iter().filter(|op| !matches!(op, Op::Settle { .. })).peekable();
        if commands.peek().is_some() {
            let writes = commands.any(|op| !op.is_read());
            checked.is_paused = self.front.pause.holds_until(|| writes).is_some();
            self.front.gateways.writes.fetch_add(writes.into(), Ordering::Relaxed);
        }
        checked
    }

    /// Shows a request that the store has executed to the monitors, and logs its changes of users and settings.
    pub fn on_executed(&self, checked: &Checked) {
        for line in &checked.lines {
            self.front.taps.show(line, queue_bytes_max(&self.front.memory), Instant::now());
        }
        for deed in &checked.deeds {
            self.front.audit.record(self.login.user.name(), self.address.to_string(), deed);
        }
    }

    /// The part of `batch` that the gateway wants, and that its user may hear. `None` if the batch is younger than this
    /// node's users.
    pub fn select(&self, batch: &NewsBatch, selection: &Selection) -> Option<NewsBatch> {
        // The question may have waited while the user lost a right.
        let mut login = self.login.clone();
        if !self.front.users.is_still_valid(&mut login) || login.changes() < batch.settings_changes
        {
            self.front.users.refresh();
            return None;
        }

        Some(selection.apply(batch, &login))
    }

    /// The store has no row for `WATCH`, and would let a transaction find out whether any key has changed.
    fn authorize(&self, op: &mut Op) -> Result<(), Denial> {
        if self.is_unrestricted() || !is_watch(op) {
            return self.login.user.authorize(op);
        }
        let words: Vec<_> =
            [&b"watch"[..]].into_iter().chain(keys_of(op)).map(Bytes::from).collect();
        self.login.user.check(COMMANDS.find(b"watch").expect("the table has WATCH"), &words)
    }

    /// Notes the `denial` of `op`, and returns a caller for which the store refuses it too.
    fn refuse(&self, op: &Op, denial: &Denial) -> Option<Caller> {
        let name = self.login.user.name();
        let client = format!("addr={} user={}", self.address, name.escape_debug());
        self.front.denials.record(Refusal::of_command(name, denial, false), client);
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

    /// The line for monitors. As in Redis, they see no command of admins.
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

    /// Puts the numbers of receivers into the `answers` to `PUBLISH`. Neither the store nor a gateway knows them.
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

/// Whether the user may give the command `name`, with some keys or channels.
fn may_give(login: &Login, name: &str) -> bool {
    COMMANDS.find(name.as_bytes()).is_some_and(|row| login.user.check(row, &[]).is_ok())
}

/// Whether a node sends a gateway with this `login` the messages of the channel or the pattern `name`.
///
/// This is the only definition of that permission. A gateway must disconnect a subscriber for which it is false, or
/// the subscriber would miss messages without notice.
pub(in crate::resp) fn may_subscribe(login: &Login, topic: Topic, name: &[u8]) -> bool {
    // A message does not say whether it is wanted by name or by pattern, so either command will do.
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
        may_give(self, "client|tracking")
    }

    fn may_read(&self, key: &[u8]) -> bool {
        self.user.may_read(key)
    }
}

fn is_watch(op: &Op) -> bool {
    matches!(op, Op::Watch { .. } | Op::IfUnchanged { .. })
}
