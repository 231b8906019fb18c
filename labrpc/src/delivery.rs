//! The delivery thread: receives requests and replies from the network's channel, and passes each
//! on when its delay is over.

use std::io::{self, Write as _};
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use oarlock_rpc_core::Completion;

use crate::calls::{Action, Calls};
use crate::message::{CallId, Message, Request};
use crate::state::Shared;
use crate::topology::Topology;
use crate::workers::Workers;

/// An idle worker thread, which runs request handlers, exits after this time. The time is longer than Raft's heartbeat
/// interval, so the heartbeats of an idle cluster keep its workers alive.
const WORKER_IDLE_MAX: Duration = Duration::from_secs(1);

/// The delivery thread's own state.
pub(crate) struct Delivery {
    shared: Arc<Shared>,
    messages: Receiver<Message>,
    calls: Calls,
    workers: Workers,
}

impl Delivery {
    pub(crate) fn new(shared: Arc<Shared>, messages: Receiver<Message>) -> Self {
        Self { shared, messages, calls: Calls::default(), workers: Workers::new(WORKER_IDLE_MAX) }
    }

    /// Delivers messages until the network shuts down or a completion panics, and then fails all
    /// remaining calls. Returns the servers to be dropped and the workers to be joined.
    pub(crate) fn run(mut self) -> (Topology, Workers) {
        let ended = panic::catch_unwind(AssertUnwindSafe(|| self.deliver_until_stopped()));

        let mut state = self.shared.state.lock();
        state.is_stopped = true;
        if let Err(panic) = ended {
            state.first_panic.get_or_insert(panic);
        }
        let topology = std::mem::take(&mut state.topology);
        drop(state);

        // After a panic, the channel may still hold requests. No more can arrive, because `is_stopped` is set.
        for message in self.messages.try_iter() {
            if let Message::Request(call) = message {
                self.calls.add(call);
            }
        }
        self.calls.fail_all();
        (topology, self.workers)
    }

    fn deliver_until_stopped(&mut self) {
        loop {
            while let Some(action) = self.next_due() {
                self.perform(action);
            }

            let received = match self.calls.next_deadline() {
                Some(deadline) => self.messages.recv_deadline(deadline).ok(),
                None => self.messages.recv().ok(),
            };
            let Some(message) = received else { continue };

            let now = Instant::now();
            match message {
                Message::Request(call) => self.calls.add(call),
                Message::Reply(id, reply) => {
                    self.calls.on_reply(id, reply, &self.shared.state.lock().topology, now);
                }
                Message::HandlerReturned(id) => {
                    self.calls.on_handler_returned(id, &self.shared.state.lock().topology, now);
                }
                Message::Stop => return,
            }
        }
    }

    fn next_due(&mut self) -> Option<Action> {
        self.calls.next_due(&mut self.shared.state.lock(), Instant::now())
    }

    fn perform(&mut self, action: Action) {
        match action {
            // A service whose `is_prompt` is true promises not to block, so its handler runs on this thread.
            Action::Handle(id, request) if request.server.service.is_prompt() => {
                run_handler(&self.shared, id, request);
                self.calls.on_handler_returned(
                    id,
                    &self.shared.state.lock().topology,
                    Instant::now(),
                );
            }
            Action::Handle(id, request) => {
                let shared = Arc::clone(&self.shared);
                self.workers.run(Box::new(move || {
                    run_handler(&shared, id, request);
                    shared.send(Message::HandlerReturned(id));
                }));
            }
            Action::Complete(done, reply) => done.complete(reply),
        }
    }
}

/// Runs the server's handler with a reply slot that sends the reply into the network's channel.
fn run_handler(shared: &Arc<Shared>, id: CallId, request: Request) {
    let Request { server, method, args, .. } = request;
    let slot = Completion::new({
        let shared = Arc::clone(shared);
        move |reply| shared.send(Message::Reply(id, reply))
    });

    let handle = || server.service.handle_owned(method.name, args, slot);
    match panic::catch_unwind(AssertUnwindSafe(handle)) {
        Ok(Ok(())) => {}
        Ok(Err(unknown_method)) => abort(&format!("server {:?}: {unknown_method}", server.name)),
        // Unwinding has dropped the slot, which fails the call.
        Err(panic) => _ = shared.state.lock().first_panic.get_or_insert(panic),
    }
}

fn abort(why: &str) -> ! {
    // Write to standard error directly. The test harness captures `eprintln!`, and the captured text would be lost when
    // the process aborts.
    drop(writeln!(io::stderr(), "labrpc: {why}; aborting"));
    std::process::abort()
}
