//! The checks that every command passes before it is executed. [`Checks::run`] has them all, in order.
//!
//! A check lets the command pass, makes it [wait](super::wait), or rejects it. After a wait the command starts again
//! at the top, because its client's permissions or the node's state may have changed meanwhile. So a check may run
//! several times for one command, and does not itself begin the wait that it asks for.

use std::collections::BTreeSet;
use std::time::Instant;

use oarlock_keyspace::Level;
use oarlock_keyspace::commands::{
    Args, Arguments, CommandError, DataCommand, WaitingCall, level_of_change,
};

use super::admission::{ClientContext, NotAdmitted, UserCheck};
use super::back_pressure::WriteAllowance;
use super::client_pause;
use super::failover::{self, Failover};
use super::fences::Fences;
use super::in_flight::abandoned_reply;
use super::pending::ParsedCommand;
use super::pipelining::PipelineBuilder;
use super::precedence::Precedence;
use super::subscribing::{self, ATTEMPT_MAX, Subscribing, is_subscription};
use super::wait::{Reason, Wait};
use crate::mistake::NodeMistake;
use crate::resp::commands::connection::credentials_in;
use crate::resp::commands::context::{ClientState, Command, Handler, Queued};
use crate::resp::commands::sentinel;
use crate::resp::commands::table::COMMANDS;
use crate::resp::cross_slot;
use crate::resp::parse::Parser;
use crate::resp::pipeline::split::{Parts, SplitCommand, lacks_last_value};
use crate::resp::server_state::FrontEnd;
use crate::resp::server_state::announcer::PEER_TIMEOUT;
use crate::resp::server_state::awaited::BARRIER_MAX;
use crate::resp::server_state::question::Question;

/// Why a command does not pass.
pub(super) enum Stop {
    Wait(Wait),
    Reject(CommandError),
    /// The connection is closed in place of a reply.
    Close,
}

impl From<CommandError> for Stop {
    fn from(error: CommandError) -> Self {
        Self::Reject(error)
    }
}

/// How a command that has passed is executed.
pub(super) enum Route {
    /// It is a data command, and joins the pipeline.
    Pipeline(&'static DataCommand),
    /// It is a step of a transaction that joins the pipeline.
    PipelinedTransaction,
    /// It is the `EXEC` of a transaction across slots, whose parts begin a new pipeline.
    SplitTransaction(Box<(SplitCommand, Parts)>),
    /// It is a data command that blocks if it finds nothing.
    Blocking(Box<WaitingCall>),
    /// The front end executes it, queues it for `EXEC`, or sends it in a request of its own.
    Alone,
}

type Verdict = Result<(), Stop>;

/// Makes the command wait if there is a `deadline`, and until then at the latest. Otherwise it passes.
fn wait_if_some(deadline: Option<Instant>, reason: Reason) -> Verdict {
    if deadline.is_some() { Err(Stop::Wait(Wait { reason, deadline })) } else { Ok(()) }
}

/// Makes the command wait if `must_wait` is true. No deadline is passed, so this is for the kinds
/// of wait that have their own time limit.
fn wait_if(must_wait: bool, reason: Reason) -> Verdict {
    if must_wait { Err(Stop::Wait(Wait { reason, deadline: None })) } else { Ok(()) }
}

/// The parts of a connection that its checks use.
pub(super) struct Checks<'a> {
    pub(super) front: &'a FrontEnd,
    pub(super) state: &'a ClientState,
    /// The command is the last one that this has parsed.
    pub(super) parser: &'a Parser,
    pub(super) pipeline: &'a PipelineBuilder,
    pub(super) subscribing: &'a Subscribing,
    pub(super) fences: &'a Fences,
    pub(super) users: &'a mut UserCheck,
    pub(super) precedence: &'a mut Precedence,
    pub(super) allowance: &'a mut WriteAllowance,
    pub(super) failover: &'a mut Failover,
    /// Whether this node's copy of the ACL was current just before the client's login was last
    /// checked.
    pub(super) are_users_current: bool,
    pub(super) now: Instant,
}

impl Checks<'_> {
    pub(super) fn run(mut self, command: &mut ParsedCommand) -> Result<Route, Stop> {
        self.check_is_served(command)?;
        self.check_arity(command)?;
        self.note_if_new(command);
        self.wait_for_subscription_replies(command)?;
        wait_if_some(command.withheld_until, Reason::MasterSwitch)?;
        self.wait_for_blocked_clients()?;
        self.check_permissions(command)?;
        subscribing::check_subscribed_mode(self.state, command.row)?;
        self.check_feature_level(command)?;
        self.check_address_space(command)?;
        self.check_may_be_queued(command)?;
        self.check_is_not_replaced(command)?;
        self.wait_for_client_pause(command)?;
        self.wait_for_eviction(command)?;
        self.wait_for_fence(command)?;

        let route = self.route(command);
        if matches!(route, Route::Blocking(_) | Route::SplitTransaction(_) | Route::Alone) {
            wait_if(!self.pipeline.commands.is_empty(), Reason::EarlierCommands)?;
        }
        if matches!(route, Route::Alone) {
            self.check_is_not_abandoned(command)?;
            self.wait_for_catch_up(command)?;
            self.wait_for_cluster_query(command)?;
            self.wait_for_password_check(command)?;
            self.wait_for_naming(command)?;
            self.check_may_act_as_sentinel(command)?;
        }
        Ok(route)
    }

    fn check_is_served(&self, command: &ParsedCommand) -> Verdict {
        if self.state.client.is_at_sentinel() {
            sentinel::check_is_served(command.row)?;
        }
        Ok(self.front.role.check_is_served(command.row.group)?)
    }

    fn check_arity(&self, ParsedCommand { row, arguments, .. }: &ParsedCommand) -> Verdict {
        // The store normally finds the missing value of an `MSET`. But such a command cannot be
        // split, so the router would refuse it with `CROSSSLOT` before the store parses it.
        let is_unsplittable =
            lacks_last_value(row.name, arguments) && self.front.role.may_split(row.name);
        if row.accepts(arguments.len()) && !is_unsplittable {
            Ok(())
        } else {
            Err(CommandError::WrongArity(row.name).into())
        }
    }

    /// Reports a new command to `Failover` and `Precedence`, which both track the sequence of a
    /// client's commands. It does so only once, although the checks may run several times.
    fn note_if_new(&mut self, command: &mut ParsedCommand) {
        if std::mem::take(&mut command.is_new) {
            if self.failover.on_command(command.row, &command.arguments) {
                command.withheld_until = failover::writes_withheld_until(self.front, self.state);
            }
            self.precedence.on_command(command.row, &command.arguments, self.state, self.front);
        }
    }

    fn wait_for_subscription_replies(&self, command: &ParsedCommand) -> Verdict {
        wait_if(self.subscribing.must_release_before(command.row), Reason::EarlierCommands)
    }

    fn wait_for_blocked_clients(&self) -> Verdict {
        let deadline = self.precedence.is_barrier_due().then(|| self.now + BARRIER_MAX);
        wait_if_some(deadline, Reason::BlockedClients)
    }

    /// Checks the client's authentication and its user's ACL.
    fn check_permissions(&mut self, command: &mut ParsedCommand) -> Verdict {
        let is_subscription = is_subscription(command.row);
        let refuses_subscription = is_subscription && NodeMistake::RefusesSubscriptions.is_made();
        let context = ClientContext {
            front: self.front,
            are_users_current: self.are_users_current && !refuses_subscription,
            state: self.state,
            parser: self.parser,
            pipeline: self.pipeline,
        };
        match self.users.admit(&context, command.row, &mut command.arguments) {
            Ok(()) => Ok(()),
            Err(NotAdmitted::Yet) => wait_if(true, Reason::Users),
            // An earlier command failed to read the ACL from the leader. That error normally also applies to the
            // commands that had already arrived by then. But many clients never subscribe again after an error reply,
            // so a subscription retries the read instead. If the retry fails too, the connection is closed.
            Err(NotAdmitted::WithoutUsers(_))
                if is_subscription
                    && !refuses_subscription
                    && self.failover.burst.may_be_repeated() =>
            {
                wait_if(true, Reason::Users)
            }
            Err(NotAdmitted::WithoutUsers(error) | NotAdmitted::Ever(error)) => Err(error.into()),
        }
    }

    /// Fails if the cluster's feature level is too low for the command.
    ///
    /// A gateway learns the level from periodic reports, so it may not know of a recent raise, and knows no level just
    /// after its start. It therefore fetches a current report before it refuses a command.
    fn check_feature_level(&self, command: &ParsedCommand) -> Verdict {
        let verdict = self.check_known_level(command);
        if verdict.is_err() && self.front.role.reads_level_with_users() {
            wait_if(!self.users.has_tried(self.parser), Reason::Users)?;
            self.users.check_last_read()?;
        }
        verdict
    }

    /// Fails if the feature level that this process knows is too low for the command.
    fn check_known_level(&self, command: &ParsedCommand) -> Verdict {
        let store = &self.front.store;
        if let Err(why) = store.check_level(command.row.level) {
            let name = command.row.name.replace('|', " ").to_uppercase();
            return Err(CommandError::new(format!("{name} is not available: {why}")).into());
        }
        if self.state.transaction.is_none()
            && command.row.name == "config|set"
            && let Err(why) = store.check_level(level_of_change(&command.arguments))
        {
            return Err(CommandError::new(format!("this setting is not available: {why}")).into());
        }
        Ok(())
    }

    fn check_address_space(&self, command: &ParsedCommand) -> Verdict {
        if command.row.needs_room_at(Level::HIGHEST, &command.arguments) {
            self.front.check_address_space()?;
        }
        Ok(())
    }

    fn check_may_be_queued(&self, command: &ParsedCommand) -> Verdict {
        let name = command.row.name;
        if self.state.transaction.is_some()
            && (matches!(name, "monitor" | "save" | "sync") || !self.front.role.may_queue(name))
        {
            return Err(CommandError::new("Command not allowed inside a transaction").into());
        }
        Ok(())
    }

    /// Refuses a write if a promoted standby has replaced this cluster. That includes the `EXEC` of writes that were
    /// queued earlier.
    fn check_is_not_replaced(&self, command: &ParsedCommand) -> Verdict {
        let refusal = self.front.write_refusal().filter(|_| {
            client_pause::is_write(self.state, command) && !self.state.client.is_at_sentinel()
        });
        refusal.map_or(Ok(()), |error| Err(error.into()))
    }

    fn wait_for_client_pause(&self, command: &ParsedCommand) -> Verdict {
        wait_if_some(
            client_pause::holds_until(self.front, self.state, command),
            Reason::ClientPause,
        )
    }

    fn wait_for_eviction(&mut self, command: &ParsedCommand) -> Verdict {
        wait_if_some(
            self.allowance.reserve_for(self.front, self.state, command),
            Reason::KeyEviction,
        )
    }

    fn wait_for_fence(&self, command: &ParsedCommand) -> Verdict {
        let point = self.fences.needed_before(command.row, self.state, self.parser);
        point.map_or(Ok(()), |it| wait_if_some(Some(self.now + it.wait_max()), Reason::Fence(it)))
    }

    fn route(&self, ParsedCommand { row, arguments, .. }: &ParsedCommand) -> Route {
        if let (Handler::Data(data), None) = (row.handler, &self.state.transaction) {
            let call = WaitingCall::of(data, arguments, self.state.db, self.state.protocol);
            return call.map_or(Route::Pipeline(data), |call| Route::Blocking(Box::new(call)));
        }
        if let Some(split) = cross_slot::split_transaction(self.front, self.state, row) {
            return Route::SplitTransaction(Box::new(split));
        }
        let joins = !self.users.changes_users
            && self.pipeline.takes_transaction_step(
                self.front,
                self.state,
                self.parser,
                row,
                arguments,
            );
        if joins { Route::PipelinedTransaction } else { Route::Alone }
    }

    /// Rejects a command that acts on other clients if it was delayed and its own client has
    /// disconnected meanwhile. `serving::late_writes` applies the same rule to writes to the store.
    fn check_is_not_abandoned(&self, command: &ParsedCommand) -> Verdict {
        const ACTING: [&str; 5] = [
            "client|kill",
            "client|pause",
            "client|unblock",
            "client|unpause",
            "sentinel|failover",
        ];
        if self.state.socket.is_abandoned && ACTING.contains(&command.row.name) {
            return Err(abandoned_reply().into());
        }
        Ok(())
    }

    fn wait_for_catch_up(&self, command: &ParsedCommand) -> Verdict {
        let must_wait = self.subscribing.must_catch_up(command.row, self.state, self.parser);
        wait_if_some(must_wait.then(|| self.now + ATTEMPT_MAX), Reason::CatchUp)
    }

    fn wait_for_cluster_query(&self, command: &ParsedCommand) -> Verdict {
        let must_wait = self.state.cluster_query.is_none()
            && !questions_for_nodes(self.front, self.state, command).is_empty()
            && self.front.other_node_count() > 0;
        wait_if_some(must_wait.then(|| self.now + PEER_TIMEOUT), Reason::ClusterQuery)
    }

    fn wait_for_password_check(&self, command: &ParsedCommand) -> Verdict {
        let must_wait = self.state.password_check.is_none()
            && self.state.transaction.is_none()
            && credentials_in(command.row, &command.arguments).is_some_and(|(name, password)| {
                self.front.role.needs_password_check(&self.front.users, name, password)
            });
        wait_if_some(must_wait.then(|| self.now + PEER_TIMEOUT), Reason::PasswordCheck)
    }

    fn wait_for_naming(&self, command: &ParsedCommand) -> Verdict {
        let must_wait = command.may_wait_for_naming
            && failover::needs_naming(self.state, command.row)
            && !failover::is_naming_settled(self.front, self.state, self.now);
        wait_if_some(must_wait.then(|| self.now + PEER_TIMEOUT), Reason::Naming)
    }

    fn check_may_act_as_sentinel(&self, command: &ParsedCommand) -> Verdict {
        if failover::closes_sentinel_connection(self.front, self.state, command.row) {
            Err(Stop::Close)
        } else {
            Ok(())
        }
    }
}

/// The queries that must be sent to the other nodes before `command` is executed, as for
/// `CLIENT LIST`. A command with invalid arguments has no query, and gets its error when it is
/// executed.
pub(super) fn questions_for_nodes(
    front: &FrontEnd,
    state: &ClientState,
    command: &ParsedCommand,
) -> BTreeSet<Question> {
    let question_of = |row: &Command, arguments: &Arguments| {
        let Handler::ClusterQuery(ask, _) = row.handler else { return None };
        let question = ask(front, &state.client, Args::new(row, arguments));
        question.ok().filter(|it| !it.is_only_about(&front.clients))
    };
    // The transaction may still fail, so its queries must have no side effects yet. Each is
    // replaced by a *rehearsal*, which only counts the clients that it would affect.
    let rehearsal_of = |queued: &Queued| {
        let Queued::Local(id, arguments) = queued else { return None };
        question_of(&COMMANDS.rows()[usize::from(*id)], arguments).map(Question::rehearsal)
    };
    match (&state.transaction, command.row.handler) {
        (None, _) => question_of(command.row, &command.arguments).into_iter().collect(),
        (Some(it), Handler::Exec) => it.commands.iter().filter_map(rehearsal_of).collect(),
        (Some(_), _) => BTreeSet::new(),
    }
}
