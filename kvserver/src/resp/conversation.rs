//! One client's conversation: bytes in, bytes out, and in between what is to be asked of the store.
//! It knows no socket, and it never waits: its owner calls [`Conversation::feed`] with the bytes that have come, then
//! [`Conversation::advance`], and does as that says.
//!
//! Commands are executed and answered in their order, so a client has one request to the store under way at a time.
//! Commands that come meanwhile go with its next request.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::plan::{Planned, wrong_number};
use oarlock_keyspace::reply::{Protocol, Reply, Writer};
use oarlock_keyspace::{Answer, OpError};

use super::commands::client::begin_or_end;
use super::commands::table::COMMANDS;
use super::commands::{
    AskedTransaction, Context, Handler, Mute, Spec, Special, State, Transaction, Watching, is_http,
};
use super::parse::{ParseLimits, Parsed, Parser, TooLarge, Words, bytes_of};
use super::pipeline::{AskedPipeline, Pipeline, StoreRequest};
use super::refusal::Refused;
use super::server_state::{Client, FrontEnd, error_reply, is_repeated};
use crate::error::ExecuteError;
use crate::service::messages::REQUEST_BYTES_MAX;

/// Replies are handed over once they have this many bytes, though more commands may be waiting.
const OUT_BYTES_MAX: usize = 1 << 20;

/// The same once commands that ask no store took so long, whether or not the client wants their replies.
const SPENT_MAX: Duration = Duration::from_millis(1);

/// What to do after [`Conversation::advance`].
#[derive(Debug)]
pub(super) enum Next {
    /// Send the replies, then feed more bytes.
    NeedsInput,
    /// Go on when the store has answered. Meanwhile more bytes may be fed.
    NeedsAnswers,
    /// Send the replies, then advance again.
    More,
    /// Ask the store, and give its answers to [`Conversation::answer`]; then advance again. The replies so
    /// far may be sent at once.
    Ask(StoreRequest),
    /// Send the replies, then close.
    Close,
}

/// What a client has sent.
enum Input {
    /// A command for the store, and about how many bytes it takes.
    Data(&'static Spec, Planned, usize),
    /// A command that is answered here, or waits for `EXEC`.
    Local(&'static Spec, Words),
    /// A command on data whose arguments have a mistake, and the reply that says so.
    Mistake(&'static Spec, String),
    /// Something that is no command, or none that this client may give now. Some of it ends the conversation.
    Rejected { spec: Option<&'static Spec>, refusal: String, is_end: bool },
}

/// What the answers of the request that is under way are for.
enum Asked {
    Pipeline(AskedPipeline),
    Transaction { asked: AskedTransaction, muted: bool },
}

/// One client's conversation.
pub(super) struct Conversation {
    front: Arc<FrontEnd>,
    parser: Parser,
    pipeline: Pipeline,
    /// How many bytes had come before the first command of the pipeline.
    pipeline_begun: u64,
    /// What came behind the pipeline, and has its turn once that is answered.
    held: Option<Input>,
    /// The request that is under way.
    asked: Option<Asked>,
    /// What the store refused last.
    refused: Option<Refused>,
    state: State,
    /// How long commands that ask no store took in this turn.
    spent: Duration,
    /// The last command that the list of clients has yet to be told of.
    last: Option<&'static Spec>,
}

impl Conversation {
    /// A conversation that begins. `client` is in the front end's list until it is dropped.
    pub(super) fn new(front: Arc<FrontEnd>, client: Arc<Client>) -> Self {
        let authenticated = front.options.password.is_none();
        let parser = Parser::new(parse_limits(authenticated));
        let state = State {
            client,
            protocol: Protocol::Resp2,
            authenticated,
            transaction: None,
            mute: Mute::No,
            db: 0,
            watching: Watching::default(),
            closing: false,
        };
        Self {
            front,
            parser,
            pipeline: Pipeline::default(),
            pipeline_begun: 0,
            held: None,
            asked: None,
            refused: None,
            state,
            spent: Duration::ZERO,
            last: None,
        }
    }

    /// Takes bytes that have come.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.front.stats.bytes_in.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.parser.feed(bytes);
    }

    /// How many bytes have come that are not yet understood.
    pub(super) fn unread_bytes(&self) -> usize {
        self.parser.unread_bytes()
    }

    /// How much is kept for the client until it goes on, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        let held = if let Some(Input::Local(_, words)) = &self.held { bytes_of(words) } else { 0 };
        let queued = self.state.transaction.as_ref().map_or(0, Transaction::bytes);
        self.parser.kept_bytes() + self.pipeline.bytes() + held + queued + self.state.watching.bytes
    }

    /// Whether the client has given the password, if one is needed.
    pub(super) fn is_authenticated(&self) -> bool {
        self.state.authenticated
    }

    /// Whether what comes now belongs to what is refused.
    pub(super) fn is_refusing(&self, now: Instant) -> bool {
        let next = self.parser.next_begins();
        self.refused.as_ref().is_some_and(|refused| refused.covers(next) || refused.goes_on(now))
    }

    /// Refuses what waits in the socket, too, if anything is refused.
    /// `last` is when something came last.
    pub(super) fn refuse_more(&mut self, waiting: u64, last: Instant, now: Instant) {
        if let Some(refused) = &mut self.refused {
            refused.extend(self.parser.fed() + waiting, last, now);
        }
    }

    /// Whether a request to the store is under way.
    pub(super) fn is_waiting(&self) -> bool {
        self.asked.is_some()
    }

    /// Executes what has come, and adds the replies to `out`.
    pub(super) fn advance(&mut self, now: Instant, out: &mut Vec<u8>) -> Next {
        let next = self.go_on(out);
        self.note(now, self.parser.unread_bytes());
        next
    }

    fn go_on(&mut self, out: &mut Vec<u8>) -> Next {
        loop {
            if self.is_waiting() {
                return Next::NeedsAnswers;
            }
            if self.state.closing {
                return Next::Close;
            }
            if out.len() >= OUT_BYTES_MAX || self.spent >= SPENT_MAX {
                self.spent = Duration::ZERO;
                return Next::More;
            }
            let request = match self.held.take().or_else(|| self.next_input()) {
                Some(Input::Data(spec, planned, bytes)) => self.add(spec, planned, bytes, out),
                // Replies keep the order of the commands.
                next if !self.pipeline.is_empty() => {
                    self.held = next;
                    self.ask_pipeline(out)
                }
                Some(Input::Local(spec, words)) => {
                    let request = self.answer_here(spec, words, out);
                    self.parser.set_limits(parse_limits(self.state.authenticated));
                    self.last = Some(spec);
                    request
                }
                Some(Input::Mistake(spec, refusal)) => {
                    self.front.stats.count_call(spec.id, Duration::ZERO, Some(&refusal));
                    self.reply(&Reply::Error(refusal), out)
                }
                Some(Input::Rejected { spec, refusal, is_end }) => {
                    self.state.closing = is_end;
                    self.reject(spec, refusal, out)
                }
                None => return Next::NeedsInput,
            };
            if let Some(request) = request {
                return Next::Ask(request);
            }
        }
    }

    /// What the client has sent next, if all of it has come.
    fn next_input(&mut self) -> Option<Input> {
        let (refusal, is_end) = match self.parser.next() {
            Ok(None) => return None,
            Ok(Some(Parsed::Command(words))) => return Some(self.understand(words)),
            // The client gets an error for a command that is too large, and may go on, if it is authenticated.
            Ok(Some(Parsed::TooLarge(reason))) if !self.state.authenticated => {
                (format!("ERR {}", reason.protocol_error()), true)
            }
            Ok(Some(Parsed::TooLarge(TooLarge::Argument))) => {
                (format!("ERR {}", OpError::ValueTooLong), false)
            }
            Ok(Some(Parsed::TooLarge(_))) => {
                (format!("ERR the command exceeds {REQUEST_BYTES_MAX} bytes; split it up"), false)
            }
            Err(error) => (format!("ERR {error}"), true),
        };
        Some(Input::Rejected { spec: None, refusal, is_end })
    }

    fn understand(&mut self, words: Words) -> Input {
        let spec = match self.look_up(&words) {
            Ok(spec) => spec,
            Err((spec, refusal)) => {
                return Input::Rejected { spec, refusal, is_end: is_http(&words[0]) };
            }
        };
        let Handler::Data(data) = spec.handler else { return Input::Local(spec, words) };
        if self.state.transaction.is_some() {
            return Input::Local(spec, words);
        }
        self.last = Some(spec);
        let bytes = bytes_of(&words);
        match data.plan(words, self.state.db, self.state.protocol) {
            Ok(planned) => Input::Data(spec, planned, bytes),
            Err(refusal) => Input::Mistake(spec, refusal),
        }
    }

    /// The command these words name, if this client may give it now. If not, the reply that says so.
    fn look_up(&self, words: &Words) -> Result<&'static Spec, (Option<&'static Spec>, String)> {
        let spec = COMMANDS.resolve(words).map_err(|refusal| (None, refusal))?;
        if !spec.takes(words.len()) {
            return Err((Some(spec), wrong_number(spec.name)));
        }
        if !self.state.authenticated && !spec.has_flag("no_auth") {
            return Err((Some(spec), "NOAUTH Authentication required.".to_owned()));
        }
        Ok(spec)
    }

    /// Takes the store's answers, which took so long, and adds the replies to `out`. If some did not fit, the store is to
    /// be asked again; if not, go on with [`Conversation::advance`].
    pub(super) fn answer(
        &mut self,
        result: Result<&[Answer], &ExecuteError>,
        took: Duration,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let asked = self.asked.take().expect("the store answers what it was asked");
        let result = result.map_err(|error| (is_repeated(error), error_reply(error)));
        if let Err((true, reply)) = &result {
            self.refused = Some(Refused::new(reply.clone(), self.parser.fed()));
        }
        let result = result.as_deref().map_err(|(_, reply)| reply.as_str());
        match asked {
            Asked::Pipeline(asked) => {
                let mut writer = Writer { out, protocol: self.state.protocol };
                let (request, asked) =
                    asked.answer(result, took, &self.front.stats, &mut writer)?;
                self.asked = Some(Asked::Pipeline(asked));
                Some(request)
            }
            Asked::Transaction { asked, muted } => {
                self.write_transaction(asked, muted, result, took, out);
                None
            }
        }
    }

    fn write_transaction(
        &mut self,
        asked: AskedTransaction,
        muted: bool,
        result: Result<&[Answer], &str>,
        took: Duration,
        out: &mut Vec<u8>,
    ) {
        let protocol = self.state.protocol;
        let mut discarded = Vec::new();
        let out = if muted { &mut discarded } else { out };
        asked.answer(result, took, &mut self.context(), &mut Writer { out, protocol });
        if self.state.mute == Mute::Next {
            // The command that asked for it was in there, and has its reply.
            self.state.mute = Mute::This;
        }
    }

    /// The reply to what begins there, if it came with something that the store refused.
    fn refusal(&self, begun: u64) -> Option<String> {
        // A client that gets no replies repeats nothing.
        let refused = self.refused.as_ref().filter(|_| self.state.mute != Mute::Always)?;
        refused.covers(begun).then(|| refused.reply.clone())
    }

    /// Asks the store to execute the pipeline. If that is refused, the pipeline is answered at once.
    fn ask_pipeline(&mut self, out: &mut Vec<u8>) -> Option<StoreRequest> {
        let (request, asked) = self.pipeline.ask()?;
        if let Some(refusal) = self.refusal(self.pipeline_begun) {
            let mut writer = Writer { out, protocol: self.state.protocol };
            let again = asked.answer(Err(&refusal), Duration::ZERO, &self.front.stats, &mut writer);
            debug_assert!(again.is_none(), "after an error nothing is asked again");
            return None;
        }
        self.asked = Some(Asked::Pipeline(asked));
        Some(request)
    }

    /// Adds a command on data to the pipeline. If there is no room in it, the pipeline goes first.
    fn add(
        &mut self,
        spec: &'static Spec,
        planned: Planned,
        bytes: usize,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        // A refusal covers only what came with the refused command.
        let begun = self.parser.begun();
        let is_apart = self.refusal(self.pipeline_begun).is_some() && self.refusal(begun).is_none();
        let has_room = !is_apart && self.pipeline.has_room_for(&planned, bytes);
        let request = if has_room { None } else { self.ask_pipeline(out) };
        if self.pipeline.is_empty() {
            self.pipeline_begun = begun;
        }
        let muted = self.is_muted();
        self.pipeline.push(spec.id, planned, bytes, muted);
        request
    }

    /// Refuses a command that cannot be executed, and with it the transaction that it was for.
    fn reject(
        &mut self,
        spec: Option<&'static Spec>,
        mut refusal: String,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        self.front.stats.count_rejection(spec.map(|spec| spec.id), &refusal);
        let is_exec = spec.is_some_and(|spec| spec.name == "exec");
        if is_exec && self.state.end_transaction().is_some() {
            let reason = refusal.trim_start_matches("ERR ");
            refusal = format!("EXECABORT Transaction discarded because of: {reason}");
        }
        if let Some(transaction) = &mut self.state.transaction {
            transaction.spoiled = true;
        }
        self.reply(&Reply::Error(refusal), out)
    }

    /// A command that is not on data, or is on its way into a transaction.
    fn answer_here(
        &mut self,
        spec: &'static Spec,
        words: Words,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        if let Some(transaction) = &mut self.state.transaction
            && !matches!(spec.handler, Handler::Conversation(_))
        {
            let reply = transaction.queue(spec, words, self.state.protocol);
            return self.reply(&reply, out);
        }
        let reply = match spec.handler {
            Handler::Conversation(Special::Exec | Special::Watch) => {
                return self.exec_or_watch(spec, words, out);
            }
            Handler::Conversation(special) => {
                let reply = begin_or_end(&mut self.context(), special);
                self.front.stats.count_call(spec.id, Duration::ZERO, reply.error_text());
                reply
            }
            _ => {
                if !spec.has_flag("fast") {
                    // It may tell of this client.
                    self.last = Some(spec);
                    let query_bytes = self.parser.fed() - self.parser.begun();
                    self.note(Instant::now(), usize::try_from(query_bytes).unwrap_or(usize::MAX));
                }
                let (reply, took) = self.context().answer(spec, words);
                self.spent += took;
                reply
            }
        };
        self.reply(&reply, out)
    }

    fn context(&mut self) -> Context<'_> {
        Context { commands: &COMMANDS, front: &self.front, state: &mut self.state }
    }

    fn exec_or_watch(
        &mut self,
        spec: &Spec,
        words: Words,
        out: &mut Vec<u8>,
    ) -> Option<StoreRequest> {
        let asked = if spec.name == "exec" { self.state.exec() } else { self.state.watch(words) };
        self.front.stats.count_call(spec.id, Duration::ZERO, asked.as_ref().err().copied());
        let (request, asked) = match asked {
            Ok(asked) => asked,
            Err(refusal) => return self.reply(&Reply::Error(refusal.to_owned()), out),
        };
        let muted = self.is_muted();
        let refusal = request.as_ref().and_then(|_| self.refusal(self.parser.begun()));
        if request.is_some() && refusal.is_none() {
            self.asked = Some(Asked::Transaction { asked, muted });
            return request;
        }
        let result = refusal.as_deref().map_or(Ok(&[][..]), Err);
        self.write_transaction(asked, muted, result, Duration::ZERO, out);
        None
    }

    /// Adds a reply, which asks for nothing.
    fn reply(&mut self, reply: &Reply, out: &mut Vec<u8>) -> Option<StoreRequest> {
        if !self.is_muted() {
            Writer { out, protocol: self.state.protocol }.reply(reply);
        }
        None
    }

    /// Whether the reply to this command is not wanted. Asked once for each command.
    fn is_muted(&mut self) -> bool {
        let (muted, next) = match self.state.mute {
            Mute::No => (false, Mute::No),
            Mute::Next => (true, Mute::This),
            Mute::This => (true, Mute::No),
            Mute::Always => (true, Mute::Always),
        };
        self.state.mute = next;
        muted
    }

    /// Tells the list of clients which command was last, and how many bytes wait to be executed.
    fn note(&mut self, now: Instant, query_bytes: usize) {
        let Some(spec) = self.last.take() else { return };
        let queued = self.state.transaction.as_ref().map(Transaction::len);
        self.state.client.update(|about| {
            about.last_command = spec.name;
            about.last_active = now;
            about.is_authenticated = self.state.authenticated;
            about.query_bytes = query_bytes;
            about.queued = queued;
            (about.db, about.watched) = (self.state.db, self.state.watching.keys.len());
        });
    }
}

impl Drop for Conversation {
    fn drop(&mut self) {
        self.front.clients.remove(self.state.client.id);
    }
}

fn parse_limits(authenticated: bool) -> ParseLimits {
    if authenticated { ParseLimits::NORMAL } else { ParseLimits::UNAUTHENTICATED }
}
