//! Commands that arrive before the store has answered earlier ones.

use std::time::Instant;

use oarlock_keyspace::{Answer, OpError};
use proptest::prelude::*;

use super::*;
use crate::resp::processor::{CommandProcessor, Next};

/// A processor whose store answers only when the test says so.
struct Pipeline {
    store: Arc<TestStore>,
    processor: CommandProcessor,
    in_flight: Option<Result<Answers, ExecuteError>>,
    out: Vec<u8>,
}

impl Pipeline {
    fn new() -> Self {
        let store = Arc::new(TestStore::default());
        let front = FrontEnd::new(Arc::clone(&store) as Arc<dyn Store>, RespOptions::default());
        let client = front.add_client(None, None).unwrap();
        let processor = CommandProcessor::new(front, client);
        Self { store, processor, in_flight: None, out: Vec::new() }
    }

    fn submit(&mut self, request: crate::resp::pipeline::StoreRequest) {
        assert!(self.in_flight.is_none(), "one request at a time");
        self.in_flight = Some(self.store.execute_now(request.ops.into_vec()));
    }

    fn feed(&mut self, bytes: &[u8]) {
        self.processor.feed(bytes);
        self.advance();
    }

    fn advance(&mut self) {
        loop {
            match self.processor.advance(Instant::now(), &mut self.out) {
                Next::Ask(request) => self.submit(request),
                Next::More => {}
                _ => return,
            }
        }
    }

    /// Delivers the answers to the request in flight. Returns false if there is none.
    fn answer(&mut self) -> bool {
        let Some(result) = self.in_flight.take() else { return false };
        if let Some(again) = self.processor.answer(result.as_deref(), Duration::ZERO, &mut self.out)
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
    #[virtual_time::test]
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

/// A store that gives prepared answers, and notes what it was asked.
#[derive(Default)]
struct PreparedStore {
    results: Mutex<VecDeque<Result<Vec<Answer>, ExecuteError>>>,
    /// For each request: its keys, and whether it used the slow-command slot.
    asked: Mutex<Vec<(String, bool)>>,
}

impl Store for PreparedStore {
    fn execute_with(&self, _: Vec<Op>, _: Done) {
        unreachable!("the front end sends batches");
    }

    fn execute_batch(&self, BatchRequest { ops, batch, .. }: BatchRequest, done: BatchDone) {
        let keys =
            ops.iter().flat_map(oarlock_keyspace::keys_of).flatten().map(|byte| char::from(*byte));
        self.asked.lock().push((keys.collect(), batch.takes_slow_slot));
        done(BatchResult::Whole(self.results.lock().pop_front().unwrap().map(Into::into)));
    }

    /// Capital letters are keys of a second group.
    fn destination_of(&self, ops: &[Op]) -> crate::resp::Destination {
        crate::resp::Destination::Group(
            oarlock_keyspace::keys_of(&ops[0])[0][0].is_ascii_uppercase().into(),
        )
    }

    fn status(&self) -> NodeStatus {
        TestStore::default().status()
    }
}

/// Sends `lines` to a store with these `results`. Returns the replies, and what the store was asked.
fn converse<const N: usize>(
    lines: &str,
    results: [Result<Vec<Answer>, ExecuteError>; N],
) -> (String, Vec<(String, bool)>) {
    let store =
        Arc::new(PreparedStore { results: Mutex::new(results.into()), ..Default::default() });
    let front = FrontEnd::new(Arc::clone(&store) as Arc<dyn Store>, RespOptions::default());
    let mut connection = front.connect().unwrap();
    connection.feed(lines.as_bytes());

    let mut out = Vec::new();
    while connection.advance(&mut out) == Flow::More {}
    (String::from_utf8(out).unwrap(), std::mem::take(&mut store.asked.lock()))
}

const DEFERRED: Answer = Answer::Error(OpError::Deferred);
const NEEDS_SLOW_SLOT: Answer = Answer::Error(OpError::NeedsSlowSlot);

#[virtual_time::test]
fn only_postponed_commands_are_sent_again_and_replies_keep_their_order() {
    use Answer::Integer;
    let (replies, asked) = converse(
        "SET a 1\r\nINCR b\r\nINCR c\r\nSET d 1\r\n",
        [
            Ok(vec![Answer::Ok, NEEDS_SLOW_SLOT, Integer(3), DEFERRED]),
            Ok(vec![Integer(2)]),
            Ok(vec![Answer::Ok]),
        ],
    );
    assert_eq!(replies, "+OK\r\n:2\r\n:3\r\n+OK\r\n");
    assert_eq!(asked, [("abcd".into(), false), ("b".into(), true), ("d".into(), false)]);
}

#[virtual_time::test]
fn a_long_command_shares_its_time_with_no_later_transaction() {
    use Answer::Integer;
    let (replies, asked) = converse(
        "INCR a\r\nMULTI\r\nINCR b\r\nINCR c\r\nEXEC\r\n",
        [
            Ok(vec![NEEDS_SLOW_SLOT, DEFERRED, DEFERRED]),
            Ok(vec![Integer(1)]),
            Ok(vec![Integer(2), Integer(3)]),
        ],
    );
    assert!(replies.ends_with("*2\r\n:2\r\n:3\r\n"), "{replies}");
    assert_eq!(asked, [("abc".into(), false), ("a".into(), true), ("bc".into(), false)]);
}

#[virtual_time::test]
fn a_refused_slow_command_fails_the_rest_of_the_pipeline_without_inviting_a_write_retry() {
    for (executed, code) in [("STRLEN", "-TRYAGAIN"), ("INCR", "-UNKNOWNRESULT")] {
        let (replies, asked) = converse(
            &format!("INCR a\r\n{executed} b\r\nINCR c\r\nPING\r\nINCR d\r\n"),
            [Ok(vec![NEEDS_SLOW_SLOT, Answer::Integer(2), DEFERRED]), Err(ExecuteError::Busy)],
        );
        let codes: Vec<_> = replies.lines().map(|line| line.split(' ').next().unwrap()).collect();
        assert_eq!(codes, [code, ":2", code, "+PONG", code]);
        assert!(replies.contains("long script"), "{replies}");
        assert_eq!(asked.len(), 2);
    }
}

#[virtual_time::test]
fn a_postponed_transaction_is_sent_again_whole_and_a_too_large_one_is_aborted() {
    let too_large = Answer::Error(OpError::TransactionTooManyScriptSteps);
    let (replies, asked) = converse(
        "MULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n",
        [Ok(vec![DEFERRED; 2]), Ok(vec![NEEDS_SLOW_SLOT, DEFERRED]), Ok(vec![too_large; 2])],
    );
    let error = replies.lines().last().unwrap();
    assert!(error.starts_with("-EXECABORT") && error.contains("script-max-steps"), "{replies}");
    assert_eq!(asked, [("ab".into(), false), ("ab".into(), false), ("ab".into(), true)]);
}

#[virtual_time::test]
fn a_transaction_that_another_group_has_executed_is_neither_repeated_nor_failed() {
    use Answer::Integer;
    let (replies, asked) = converse(
        "MULTI\nSET a 1\nSET b 1\nEXEC\nMULTI\nINCR c\nINCR d\nEXEC\nMULTI\nINCR e\nEXEC\nMULTI\nINCR f\n",
        [
            Ok(vec![NEEDS_SLOW_SLOT, DEFERRED, Integer(3), Integer(4), DEFERRED]),
            Err(ExecuteError::Busy),
        ],
    );
    let codes: Vec<_> = replies.lines().map(|line| line.split(' ').next().unwrap()).collect();
    assert_eq!(
        codes.join(" "),
        "+OK +QUEUED +QUEUED -UNKNOWNRESULT +OK +QUEUED +QUEUED *2 :3 :4 +OK +QUEUED -UNKNOWNRESULT +OK +QUEUED"
    );
    assert_eq!(asked, [("abcde".into(), false), ("ab".into(), true)]);
}

#[virtual_time::test]
fn a_transaction_keeps_its_order_with_the_commands_for_other_groups() {
    let (_, asked) = converse(
        "INCR A\nMULTI\nINCR b\nEXEC\nINCR c\nINCR D\n",
        [1, 2, 1].map(|ops| Ok(vec![Answer::Integer(1); ops])),
    );
    assert_eq!(asked, ["A", "bc", "D"].map(|keys| (keys.into(), false)));
}

#[virtual_time::test]
fn an_unknown_result_is_the_error_of_exec_itself() {
    let error = format!("-UNKNOWNRESULT {}\r\n", ExecuteError::UnknownResult { id: None, term: 0 });
    let answers = vec![Answer::Ok, Answer::Reply(error.as_str().into())];
    let (replies, _) = converse("SET a 1\nMULTI\nINCR b\nEXEC\n", [Ok(answers)]);
    assert_eq!(replies, format!("+OK\r\n+OK\r\n+QUEUED\r\n{error}"));
}
