//! The per-client state that commands read and change, and the kinds of handler that a row of the
//! command table can have.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::Weak;
use std::task::Waker;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use oarlock_keyspace::commands::{
    Args, Arguments, CommandError, CommandId, CommandResult, DataCommand, Flag, Group, Planned,
    Spec, Table,
};
use oarlock_keyspace::users::DEFAULT_USER;
use oarlock_keyspace::{
    Answer, Bytes, Caller, ClientFlags, Level, Message, OpError, Protocol, SizeLimits, Watched,
};

use crate::resp::libraries::Need;
use crate::resp::pipeline::Ops;
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::clients::Client;
use crate::resp::server_state::cluster_query::ClusterQuery;
use crate::resp::server_state::consumers::QueueHistory;
use crate::resp::server_state::monitor::Monitor;
use crate::resp::server_state::question::{Findings, Question};
use crate::resp::server_state::saving::Piece;
use crate::resp::server_state::subscriptions::{Subscriber, Topic};
use crate::resp::server_state::tracking::Tracking;
use crate::resp::server_state::users::{Login, PasswordCheck};

/// The row of a command in the front end's table.
pub(crate) type Command = Spec<Handler>;

/// The function of a command that the front end answers itself.
pub(crate) type LocalHandler = fn(&mut Context<'_>, Args<'_>) -> CommandResult;

/// The function that turns a client's command, such as `CLIENT LIST`, into the `Question` that is
/// sent to every node.
pub(crate) type QuestionOf = fn(&FrontEnd, &Client, Args<'_>) -> CommandResult<Question>;

/// How the front end executes a command.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// It sends the command to the store.
    Data(&'static DataCommand),
    /// It calls the function. Inside `MULTI` the call waits for `EXEC`.
    Local(LocalHandler),
    /// Like `Local`, and inside `MULTI` the command also chooses the database of the commands after it.
    Select(LocalHandler),
    /// It calls the function at once, even inside `MULTI`.
    Unqueued(LocalHandler),
    /// The command is `EXEC`: the front end sends the queued commands to the store.
    Exec,
    /// It asks the store to watch keys.
    Watch,
    /// It asks the store for the settings. Inside `MULTI` it is like `Local`.
    ConfigGet(LocalHandler),
    /// Like `Local`, but the function is called only after the node has caught up with the leader.
    /// `CLIENT REPLY` cannot turn the reply off.
    Subscription(LocalHandler),
    /// Like `Local`, but the front end first sends a query to all other nodes and collects their
    /// results, as for `CLIENT LIST`.
    ClusterQuery(QuestionOf, LocalHandler),
}

/// The default field values for an entry (*row*) of the command table.
///
/// A row that sets no handler, such as `CLIENT`, only groups its subcommands. The default handler
/// runs if the client omits the subcommand, and returns an arity error.
pub(crate) const DEFAULTS: Command =
    Spec::defaults(Handler::Local(|_, args| Err(CommandError::WrongArity(args.command()))));

/// Everything that the function of a local command can use.
pub(crate) struct Context<'a> {
    pub(crate) commands: &'static Table<Handler>,
    pub(crate) front: &'a FrontEnd,
    pub(crate) state: &'a mut ClientState,
}

impl Context<'_> {
    /// Calls the function of a local command, and counts the call. Also returns how long it took.
    pub(crate) fn run(&mut self, command: &Command, words: &[Bytes]) -> (CommandResult, Duration) {
        let (Handler::Local(function)
        | Handler::Select(function)
        | Handler::Unqueued(function)
        | Handler::Subscription(function)
        | Handler::ClusterQuery(_, function)
        | Handler::ConfigGet(function)) = command.handler
        else {
            unreachable!("{} needs the store", command.name)
        };

        // A fast command takes less time than reading the clock would.
        let began = (!command.has(Flag::Fast)).then(Instant::now);
        let result = function(self, Args::new(command, words));
        let took = began.map_or(Duration::ZERO, |began| began.elapsed());

        self.front.stats.count_call(
            command.id,
            took,
            result.as_ref().err().map(CommandError::code),
        );
        self.front.stats.note_spike(took, self.state.latency_threshold);
        if self.front.is_slow(took) {
            let words = words.iter().map(|word| &**word);
            self.front.log_slow(words, took, &self.state.client);
        }
        (result, took)
    }

    /// The answers of all nodes to the question of a [`Handler::ClusterQuery`], beginning with this node's.
    pub(in crate::resp) fn ask_all(
        &self,
        ask: QuestionOf,
        args: Args<'_>,
    ) -> CommandResult<Findings> {
        let question = ask(self.front, &self.state.client, args)?;
        let mut findings = self.front.answer(&question);
        findings.add(self.findings_of_others(question).unwrap_or_default());
        Ok(findings)
    }

    fn findings_of_others(&self, question: Question) -> Option<Findings> {
        let cluster_query = self.state.cluster_query.as_ref()?;
        if let Some(findings) = cluster_query.findings(&question) {
            return Some(findings);
        }

        // Inside a transaction, the other nodes were only asked to count the clients that the
        // command would affect (a *rehearsal*). Now that `EXEC` runs the command, send the real
        // action without waiting for its result, and reply with the earlier count.
        let rehearsed = cluster_query.findings(&question.clone().rehearsal())?;
        if rehearsed.count > 0 {
            self.front.cluster_queries.begin([question].into(), Waker::noop().clone());
        }
        Some(rehearsed)
    }
}

/// The state of a connection's socket, as far as commands need it. The connection's owner updates
/// it each time before it lets the connection execute commands.
#[derive(Clone, Copy, Default)]
pub(crate) struct SocketStatus {
    /// Whether the client has closed its side, or the node has stopped reading.
    pub(crate) is_ending: bool,
    /// Whether the client has disconnected while its commands were delayed for longer than
    /// `LATE_AFTER` (2 s).
    pub(crate) is_abandoned: bool,
    /// Whether the unsent replies exceed the output buffer limit for subscribers.
    pub(crate) is_backlogged: bool,
}

/// The settings of one connection, and its transaction.
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct ClientState {
    /// Whether the client's library resends unanswered writes when the Sentinels switch masters,
    /// which is [`Need::WritesWithheldAtSwitch`](crate::resp::libraries::Need). The value is cached
    /// because every write checks it.
    pub(in crate::resp) resends_at_switch: bool,
    /// Present while the reply to `CLIENT KILL` waits for the killed clients' requests in flight to
    /// finish. The wait is over when the last strong reference has been dropped.
    pub(in crate::resp) awaited_kills: Option<Weak<dyn Send + Sync>>,
    /// The connection's entry in the client list.
    pub(in crate::resp) client: Arc<Client>,
    pub(crate) protocol: Protocol,
    /// `None` until the client has authenticated, if it must.
    pub(in crate::resp) login: Option<Login>,
    /// Whether a login by password or certificate has become invalid. The client is then not logged
    /// in again automatically.
    pub(crate) has_lost_login: bool,
    /// The selected database.
    pub(crate) db: u8,
    pub(crate) mute: Mute,
    /// Present between `MULTI` and `EXEC`.
    pub(crate) transaction: Option<Transaction>,
    pub(crate) watching: Watching,
    /// Present while the client subscribes to anything.
    pub(in crate::resp) subscriber: Option<Box<Subscriber>>,
    pub(in crate::resp) tracking: Option<Box<Tracking>>,
    pub(in crate::resp) monitor: Option<Box<Monitor>>,
    pub(crate) socket: SocketStatus,
    /// The reply to the last command, if another thread makes it.
    pub(in crate::resp) background_reply: Option<Receiver<Piece>>,
    /// Whether the client expects no stream of commands after the file of `SYNC`.
    pub(crate) wants_only_file: bool,
    /// Only a cluster client sends `READONLY`.
    pub(crate) has_sent_readonly: bool,
    /// Whether the client's reads do not count as accesses for key eviction.
    pub(crate) touches_no_keys: bool,
    /// Determines whether the client may use the *reserve*, which is extra space above the memory
    /// limit of a full store. So even when the store is full, a scheduler can push the job that it
    /// has just removed, and a worker can record or retry the job that it has just popped.
    queue_history: QueueHistory,
    /// Whether `reserve-users` names the client's user. `None` if the login or the settings have
    /// changed since that was looked up.
    is_reserve_user: Option<bool>,
    /// The cluster query for the current command.
    pub(in crate::resp) cluster_query: Option<Arc<ClusterQuery>>,
    /// The check of the password that the current command gives, at a gateway.
    pub(in crate::resp) password_check: Option<Arc<PasswordCheck>>,
    /// Whether the last blocking command found data immediately.
    pub(crate) expects_data: bool,
    /// Whether this client only executes one command that a gateway has forwarded.
    pub(crate) is_forwarded: bool,
    /// Whether the connection is closed once the replies so far are sent.
    pub(crate) is_closing: bool,
    /// The store's limits, and how often its settings had changed when they were read.
    pub(crate) limits: SizeLimits,
    settings_changes: u64,
    /// It is read together with the limits.
    pub(crate) latency_threshold: Option<Duration>,
    /// It is read together with the limits too.
    pub(crate) has_eviction_policy: bool,
}

impl ClientState {
    /// The client's transaction, if it is *plain*: it has only data commands, and watches no key.
    pub(crate) fn plain_transaction(&self) -> Option<&Transaction> {
        self.transaction.as_ref().filter(|transaction| {
            !transaction.is_aborted
                && !transaction.ops.is_empty()
                && transaction.ops.len() == transaction.commands.len()
                && self.watching.keys.is_empty()
                && !self.watching.has_failed
        })
    }

    /// The state of a new connection.
    pub(in crate::resp) fn new(client: Arc<Client>, front: &FrontEnd) -> Self {
        let resends_at_switch = client.needs(Need::WritesWithheldAtSwitch);
        let queue_history = QueueHistory::new(&front.client_hosts, &client.addr);
        // Read before the settings, so that a concurrent change makes `review_limits` read them again.
        let settings_changes = front.store.settings_changes();
        let settings = front.store.settings();
        let mut state = Self {
            client,
            protocol: Protocol::Resp2,
            login: None,
            has_lost_login: false,
            db: 0,
            mute: Mute::No,
            transaction: None,
            watching: Watching::default(),
            subscriber: None,
            tracking: None,
            monitor: None,
            socket: SocketStatus::default(),
            background_reply: None,
            wants_only_file: false,
            has_sent_readonly: false,
            touches_no_keys: false,
            queue_history,
            is_reserve_user: None,
            resends_at_switch,
            awaited_kills: None,
            cluster_query: None,
            password_check: None,
            expects_data: false,
            is_forwarded: false,
            is_closing: false,
            settings_changes,
            limits: front.store.size_limits(),
            latency_threshold: settings.latency_threshold(),
            has_eviction_policy: settings.evicts(true),
        };
        state.set_login(front.users.log_in_without_password(state.client.certificate_name()));
        state
    }

    /// Reads the limits again if the settings have changed, and returns whether they have.
    pub(crate) fn review_limits(&mut self, front: &FrontEnd) -> bool {
        let changes = front.store.settings_changes();
        let has_changed = std::mem::replace(&mut self.settings_changes, changes) != changes;
        if has_changed {
            self.is_reserve_user = None;
            self.limits = front.store.size_limits();
            let settings = front.store.settings();
            self.latency_threshold = settings.latency_threshold();
            self.has_eviction_policy = settings.evicts(true);
        }
        has_changed
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.login.is_some()
    }

    /// A waker that resumes this connection.
    pub(crate) fn waker(&self) -> Waker {
        Arc::clone(&self.client).into()
    }

    /// The client's flags for its next request.
    pub(crate) fn flags(&mut self, front: &FrontEnd) -> ClientFlags {
        let login = self.login.as_ref();
        let look_up = || login.is_some_and(|it| front.store.is_reserve_user(it.user.name()));

        let mut flags = ClientFlags::default();
        flags.wants_taken_answers = true;
        flags.is_consumer = self.queue_history.is_consumer();
        flags.touches_no_keys = self.touches_no_keys;
        flags.may_requeue = self.queue_history.may_requeue();
        flags.is_reserve_user = *self.is_reserve_user.get_or_insert_with(look_up);
        flags
    }

    /// Marks the client as a producer if a full store has refused its write, and as a queue consumer
    /// if the `answers` show that it has popped elements. Only the store knows whether a script has
    /// popped any, and it signals that with `Answer::Taken`. Returns the `answers` with each `Taken`
    /// turned into a plain reply.
    pub(crate) fn note_answers<'a>(&mut self, answers: &'a [Answer]) -> Cow<'a, [Answer]> {
        let is_refusal = |answer: &Answer| {
            matches!(answer, Answer::Error(OpError::OutOfMemory | OpError::DisksAreFull))
        };
        if answers.iter().any(is_refusal) {
            self.queue_history.note_refusal();
        }

        let is_marked = |answer: &Answer| matches!(answer, Answer::Taken(_));
        if !answers.iter().any(|it| is_marked(it) || matches!(it, Answer::Leased(_))) {
            return answers.into();
        }

        self.queue_history.note_take();
        if !answers.iter().any(is_marked) {
            return answers.into();
        }
        let unmarked = |answer: &Answer| match answer {
            Answer::Taken(reply) => Answer::Reply(reply.clone()),
            other => other.clone(),
        };
        answers.iter().map(unmarked).collect()
    }

    /// Whether the client subscribes to `pattern`, or else to the channel of `message`.
    pub(crate) fn subscribes_to(&self, message: &Message, pattern: Option<&Bytes>) -> bool {
        let (topic, name) = match pattern {
            Some(pattern) => (Topic::Pattern, pattern),
            None => (Topic::for_channel(message.is_sharded), &message.channel),
        };
        self.subscriber.as_ref().is_some_and(|it| it.names(topic).contains(name))
    }

    /// Whether other threads can produce output for this client, such as invalidations or `MONITOR`
    /// lines. The store's results and pub/sub messages do not count.
    pub(crate) fn takes_pushes(&self) -> bool {
        self.tracking.is_some()
            || self.monitor.is_some()
            || self.background_reply.is_some()
            || self.client.redirected.has_any()
    }

    /// The identity to attach to a request for this client's commands, so that the store can check
    /// its permissions.
    ///
    /// The store checks no permissions if the caller is `None`, so this must never return `None`
    /// for a client without a login.
    pub(in crate::resp) fn caller(&self) -> Option<Caller> {
        let mut caller =
            self.login.as_ref().map_or_else(|| Some(Caller::without_login()), Login::caller)?;
        caller.tracking_id = self.tracking.as_ref().map(|tracking| tracking.cache.id);
        Some(caller)
    }

    /// Changes the client's user, also in the client list.
    pub(in crate::resp) fn set_login(&mut self, login: Option<Login>) {
        self.client.update(|details| {
            details.is_authenticated = login.is_some();
            login.as_ref().map_or(DEFAULT_USER, |it| it.user.name()).clone_into(&mut details.user);
        });
        self.login = login;
        self.is_reserve_user = None;
    }

    /// Builds the operation for a data command. A script is restricted to the client's permissions.
    pub(crate) fn plan(
        &self,
        command: &DataCommand,
        arguments: Arguments,
        db: u8,
    ) -> CommandResult<Planned> {
        let mut planned = command.plan(arguments, db, self.protocol)?;
        if let Some(login) = self.login.as_ref().filter(|_| command.group == Group::Scripting) {
            login.user.restrict(&mut planned.op);
        }
        if let Some(tracking) = &self.tracking {
            tracking.amend(command, &mut planned.op);
        }
        Ok(planned)
    }

    /// About how much memory the queued commands, watched keys and subscriptions take, in bytes.
    pub(crate) fn kept_bytes(&self) -> usize {
        self.transaction.as_ref().map_or(0, Transaction::kept_bytes)
            + self.watching.bytes
            + self.tracking.as_ref().map_or(0, |tracking| tracking.kept_bytes())
            + self.subscriber.as_ref().map_or(0, |subscriber| subscriber.bytes)
    }

    /// Whether the client is a RESP2 subscriber. It cannot distinguish replies from messages, so
    /// only a few commands are allowed.
    pub(crate) fn is_in_subscribed_mode(&self) -> bool {
        self.subscriber.is_some() && self.protocol == Protocol::Resp2
    }
}

/// The replies that the client has turned off with `CLIENT REPLY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mute {
    No,
    /// The reply to the command that is being handled.
    This,
    /// That reply, and the reply to the command after it.
    ThisAndNext,
    Always,
}

impl Mute {
    /// Returns whether the reply to the current command is turned off, and moves on to the next
    /// command.
    pub(crate) fn take(&mut self) -> bool {
        let is_muted = *self != Self::No;
        *self = match *self {
            Self::No | Self::This => Self::No,
            Self::ThisAndNext => Self::This,
            Self::Always => Self::Always,
        };
        is_muted
    }
}

/// The keys that a client watches.
#[derive(Default)]
pub(crate) struct Watching {
    pub(crate) keys: Vec<Watched>,
    /// About how much memory the keys take.
    pub(crate) bytes: usize,
    /// Whether a `WATCH` has failed. That aborts the next transaction: some clients ignore the reply to
    /// `WATCH`, and would believe that the transaction is guarded.
    pub(crate) has_failed: bool,
}

/// Whether `command` may add data, and so must wait while key eviction is not keeping up.
pub(crate) fn may_add_data(command: &Command, arguments: &[Bytes]) -> bool {
    command.needs_room_at(Level::HIGHEST, arguments)
        || matches!(command.name, "eval" | "evalsha" | "fcall")
}

/// The commands that wait for `EXEC`.
#[derive(Default)]
pub(crate) struct Transaction {
    pub(crate) commands: Vec<Queued>,
    /// The operations of the data commands, in order.
    pub(crate) ops: Ops,
    /// About how much memory the commands' arguments take.
    pub(crate) argument_bytes: usize,
    /// About how long the request for the commands is.
    pub(crate) request_bytes: usize,
    /// The most bytes that the answers to `ops` can have.
    pub(crate) answer_bytes_max: usize,
    /// The database of the next command that is queued.
    pub(crate) db: u8,
    /// Whether a command could not be queued. Then `EXEC` executes none.
    pub(crate) is_aborted: bool,
    /// Whether one of the commands [may add data](may_add_data).
    pub(crate) may_add_data: bool,
}

impl Transaction {
    fn kept_bytes(&self) -> usize {
        if self.commands.is_empty() {
            return 0;
        }
        self.argument_bytes + size_of_val(&*self.ops) + size_of_val(&*self.commands)
    }
}

/// One command that waits for `EXEC`.
pub(crate) enum Queued {
    /// A data command. Its reply is the store's next answer.
    Data(CommandId),
    /// Like `Data`, for a command that publishes on this channel.
    Publish(CommandId, Bytes),
    /// A command that the front end executes when it writes the reply to `EXEC`.
    Local(CommandId, Arguments),
    /// A data command whose reply is this error.
    Failed(CommandId, CommandError),
}

impl Queued {
    pub(crate) fn id(&self) -> CommandId {
        let (Self::Data(id) | Self::Publish(id, _) | Self::Local(id, _) | Self::Failed(id, _)) =
            self;
        *id
    }
}
