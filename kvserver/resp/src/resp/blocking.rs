//! A blocking connection without a socket. A node uses it to execute a gateway's command, and tests use it as a client.

use std::sync::Arc;
use std::time::Instant;

use oarlock_keyspace::commands::Arguments;
use oarlock_keyspace::{Answers, Batch, Callers, Protocol};
use oarlock_rpc::promise;

use super::BatchRequest;
use super::pipeline::{Sharing, StoreRequest};
use super::processor::{CommandProcessor, Next};
use super::server_state::FrontEnd;
use super::server_state::users::Login;
use crate::error::{BatchResult, ExecuteError};

/// What to do after [`Connection::advance`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// Send the replies, then feed more bytes.
    NeedsInput,
    /// Send the replies, then advance again.
    More,
    /// Send the replies, then close.
    Close,
}

/// One client's connection. Call [`Connection::feed`] with the bytes received, and then
/// [`Connection::advance`] until it returns [`Flow::NeedsInput`].
pub struct Connection {
    front: Arc<FrontEnd>,
    processor: CommandProcessor,
    /// The commands that the store postponed because the last request ran out of space or time.
    /// They are sent again after the caller has sent the earlier replies.
    again: Option<StoreRequest>,
}

impl FrontEnd {
    /// Begins a connection whose bytes the caller transports. Returns `None` if the front end has
    /// as many clients as it allows.
    #[doc(hidden)]
    pub fn connect(self: &Arc<Self>) -> Option<Connection> {
        let processor = CommandProcessor::new(Arc::clone(self), self.add_client(None, None)?);
        Some(Connection { front: Arc::clone(self), processor, again: None })
    }

    /// Executes one command for a client that has this `login` and `protocol`, and returns the encoded reply. Blocks
    /// meanwhile. Returns `None` if the front end has as many clients as it allows.
    pub(super) fn execute_as(
        self: &Arc<Self>,
        login: Login,
        protocol: Protocol,
        arguments: Arguments,
    ) -> Option<Vec<u8>> {
        let mut connection = self.connect()?;
        connection.processor.feed_parsed(login, protocol, arguments);
        let mut reply = Vec::new();
        while connection.advance(&mut reply) == Flow::More {}
        Some(reply)
    }
}

impl Connection {
    /// The memory that is held for this client, in bytes.
    #[cfg(test)]
    pub(super) fn kept_bytes(&self) -> usize {
        self.processor.kept_bytes()
    }

    /// Takes bytes that the client has sent.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.processor.feed(bytes);
    }

    /// Executes the commands received so far, and appends their replies to `out`. May block until
    /// the store answers, and for as long as a command such as `BLPOP` waits.
    pub fn advance(&mut self, out: &mut Vec<u8>) -> Flow {
        let len_before = out.len();
        loop {
            let next = match self.again.take() {
                Some(request) => Next::Ask(request),
                None => self.processor.advance(Instant::now(), out),
            };
            let request = match next {
                Next::NeedsInput => return Flow::NeedsInput,
                Next::More => return Flow::More,
                Next::Close => return Flow::Close,
                Next::Sleeps if out.len() > len_before => return Flow::More,
                Next::Sleeps => {
                    self.processor.state.client.sleep(self.processor.wakes_at());
                    continue;
                }
                Next::Ask(request) => request,
                Next::NeedsAnswers => unreachable!("each request is answered before the next"),
            };

            let began = Instant::now();
            let result = self.execute(request);
            self.again = self.processor.answer(result.as_deref(), began.elapsed(), out);
            if self.again.is_some() {
                return Flow::More;
            }
        }
    }

    /// Sends `request` to the store as a batch of its own, and waits for the answers.
    fn execute(&self, request: StoreRequest) -> Result<Answers, ExecuteError> {
        let mut batch = Batch::default();
        batch.takes_slow_slot = request.sharing == Sharing::SlowSlot;
        batch.push_client(request.ops.len(), &request.transactions, request.flags);

        let (promise, awaited) = promise();
        let done = Box::new(move |result: BatchResult| promise.keep(result.into_single_client()));
        let callers = Some(Callers::of(request.ops.len(), request.caller));
        let ops = request.ops.into_vec();
        let request = BatchRequest { ops, batch, callers, admitted_at: Some(Instant::now()) };
        self.front.store.execute_batch(request, done);
        awaited.wait().unwrap_or(Err(ExecuteError::Stopped))
    }
}
