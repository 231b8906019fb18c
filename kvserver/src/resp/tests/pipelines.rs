//! Commands that arrive before the store has answered earlier ones.

use std::time::Instant;

use proptest::prelude::*;

use super::*;
use crate::resp::conversation::{Conversation, Next};

/// A conversation whose store answers only when the test says so.
struct Pipeline {
    store: Arc<TestStore>,
    conversation: Conversation,
    in_flight: Option<Result<Answers, ExecuteError>>,
    out: Vec<u8>,
}

impl Pipeline {
    fn new() -> Self {
        let store = Arc::new(TestStore::default());
        let front = FrontEnd::new(Arc::clone(&store) as Arc<dyn Store>, RespOptions::default());
        let client = front.add_client(None, None).unwrap();
        let conversation = Conversation::new(front, client);
        Self { store, conversation, in_flight: None, out: Vec::new() }
    }

    fn submit(&mut self, request: crate::resp::pipeline::StoreRequest) {
        assert!(self.in_flight.is_none(), "one request at a time");
        self.in_flight = Some(self.store.execute_now(request.ops.into_vec()));
    }

    fn feed(&mut self, bytes: &[u8]) {
        self.conversation.feed(bytes);
        self.advance();
    }

    fn advance(&mut self) {
        loop {
            match self.conversation.advance(Instant::now(), &mut self.out) {
                Next::Ask(request) => self.submit(request),
                Next::More => {}
                _ => return,
            }
        }
    }

    /// Delivers the answers to the request in flight. Returns false if there is none.
    fn answer(&mut self) -> bool {
        let Some(result) = self.in_flight.take() else { return false };
        if let Some(again) =
            self.conversation.answer(result.as_deref(), Duration::ZERO, &mut self.out)
        {
            self.submit(again);
        }
        self.advance();
        true
    }
}

/// A command, or several that belong together.
fn command() -> impl Strategy<Value = &'static str> {
    prop::sample::select(vec![
        "SET k a",
        "APPEND k b",
        "INCR n",
        "GET k",
        "MGET k n",
        "GETDEL k",
        "PING",
        "NONSENSE",
        "GET",
        "INCR k",
        "INCRBY n x",
        "EXPIRE k 5",
        "MULTI\r\nINCR n\r\nGET k\r\nEXEC",
        "MULTI\r\nGET n\r\nDISCARD",
        "CLIENT REPLY SKIP\r\nINCR n",
        "MULTI\r\nNONSENSE\r\nEXEC",
    ])
}

proptest! {
    #[test]
    fn pipelining_does_not_change_the_replies(
        commands in prop::collection::vec((command(), any::<bool>()), 1..40),
    ) {
        let mut pipeline = Pipeline::new();
        for (command, is_answered) in &commands {
            pipeline.feed(format!("{command}\r\n").as_bytes());
            if *is_answered {
                pipeline.answer();
            }
        }
        while pipeline.answer() {}

        let mut one_by_one = TestClient::new();
        let replies: String =
            commands.iter().map(|(command, _)| one_by_one.send_lines(command)).collect();
        prop_assert_eq!(String::from_utf8(pipeline.out).unwrap(), replies);
    }
}
