//! Transactions that join a pipeline, and reads among its writes.

use std::assert_matches;
use std::fmt::Write as _;

use super::*;
use crate::resp::processor::{CommandProcessor, Next};

#[virtual_time::test]
fn a_pipeline_is_one_request() {
    let mut client = TestClient::new();
    let replies = client.send_lines(&"MULTI\nINCR n\nEXPIRE n 60\nEXEC\n".repeat(50));
    let mut expected = String::new();
    (1..=50).for_each(|n| {
        write!(expected, "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:{n}\r\n:1\r\n").unwrap();
    });
    assert_eq!(replies, expected);
    assert_eq!(client.requests().len(), 1);

    assert_eq!(
        client.send_lines(&"SET k v\nGET k\n".repeat(100)),
        "+OK\r\n$1\r\nv\r\n".repeat(100)
    );
    assert_eq!(client.requests().len(), 1);
}

/// A script that is too slow to run without the slow-command slot, so the store postpones it and
/// all later commands.
#[cfg(feature = "scripts")]
const LONG_SCRIPT: &str = "EVAL \"for i = 1, 1500000 do end return redis.call('incr', 'n')\" 0";

#[virtual_time::test]
#[cfg(feature = "scripts")]
fn nothing_overtakes_a_postponed_command_of_its_pipeline() {
    let mut client = TestClient::new();
    let replies = client
        .send_lines(&format!("MULTI\nINCR n\n{LONG_SCRIPT}\nEXEC\nINCR n\nMULTI\nINCR n\nEXEC"));
    assert_eq!(replies.replace("\r\n", " "), "+OK +QUEUED +QUEUED *2 :1 :2 :3 +OK +QUEUED *1 :4 ");
    assert_eq!(client.requests()[..2], [4, 2], "the long transaction comes again alone");
}

#[virtual_time::test]
#[cfg(feature = "scripts")]
#[ignore = "exhaustive"]
fn commands_get_the_same_replies_however_they_arrive() {
    let usual = [
        "MULTI",
        "MULTI",
        "EXEC",
        "EXEC",
        "INCR n",
        "SET k a",
        "APPEND k b",
        "GET k",
        "RPOP l",
        "LPUSH l x",
    ];
    let rare = [
        "DISCARD",
        "PING",
        "NONSENSE",
        "INCR k",
        "INCRBY n x",
        "WATCH n",
        "UNWATCH",
        "SELECT 1",
        "SELECT 0",
        "CLIENT REPLY SKIP",
        "PUBLISH c m",
        "ACL SETUSER u on",
        "CONFIG SET maxmemory 1",
        "CONFIG SET maxmemory 0",
        "RESET",
        LONG_SCRIPT,
    ];
    for seed in 0..200 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut line =
            |_| if random.u8(..6) > 0 { random.choice(usual) } else { random.choice(rare) };
        // A consumer loses the reserve of a full store once its node has seen one of its writes refused, and that moment
        // depends on the pipelining. So a run either fills the store or pops.
        let left_out = if seed % 2 == 0 { "RPOP l" } else { "CONFIG SET maxmemory 1" };
        let lines: Vec<&str> = (0..50).filter_map(&mut line).filter(|it| *it != left_out).collect();

        let mut one_by_one = TestClient::new();
        let expected: String = lines.iter().map(|line| one_by_one.send_lines(line)).collect();
        let mut together = TestClient::new();
        let bytes = lines.join("\n") + "\n";
        let pieces = bytes.as_bytes().chunks(random.usize(20..600));
        let replies: String = pieces.map(|piece| together.send(piece).0).collect();
        assert_eq!(replies, expected, "seed {seed}: {lines:?}");
    }
}

#[virtual_time::test]
#[cfg(feature = "scripts")]
fn the_rest_of_a_pipeline_is_not_logged_again_for_each_postponed_command() {
    let mut client = TestClient::new();
    let long_commands = format!("{LONG_SCRIPT}\n").repeat(20);
    let replies =
        client.send_lines(&(long_commands + &"MULTI\nINCR n\nINCR n\nINCR n\nEXEC\n".repeat(300)));
    let numbers = replies.lines().filter_map(|line| line.strip_prefix(':')?.parse::<u32>().ok());
    assert!(numbers.eq(1..=920), "{replies}");
    let requests = client.requests();
    assert!(requests.len() > 10 && requests.iter().sum::<usize>() < 3 * 920, "{requests:?}");
}

/// A node limits its replies to a gateway without regard to transactions.
#[virtual_time::test]
fn a_transaction_whose_results_did_not_all_fit_is_read_again_as_a_whole() {
    let value = |text: &str| Answer::Bytes(text.into());
    let too_large = || Answer::Error(oarlock_keyspace::OpError::AnswerTooLarge);
    let front = TestClient::new().front;
    let mut processor =
        CommandProcessor::new(Arc::clone(&front), front.add_client(None, None).unwrap());
    let mut out = Vec::new();

    processor
        .feed(b"GET a\r\nMULTI\r\nGET b\r\nGET c\r\nEXEC\r\nMULTI\r\nGET d\r\nGET e\r\nEXEC\r\n");
    let next = processor.advance(std::time::Instant::now(), &mut out);
    assert_matches!(next, Next::Ask(request) if request.ops.len() == 5);

    // Returns where the transactions are in the next request.
    let mut answer = |answers: Vec<Answer>| {
        let request = processor.answer(Ok(&answers), Duration::ZERO, &mut out);
        request.map(|it| it.transactions.iter().map(|it| (it.start, it.end)).collect::<Vec<_>>())
    };
    let first = vec![value("a"), value("old"), too_large(), too_large(), too_large()];
    assert_eq!(answer(first), Some(vec![(0, 2), (2, 4)]));
    let second = vec![value("b"), value("c"), value("old"), too_large()];
    assert_eq!(answer(second), Some(vec![(0, 2)]));
    // The transaction has now had a whole reply to itself, so the error is final.
    assert_eq!(answer(vec![value("d"), too_large()]), None);

    let replies = String::from_utf8(out).unwrap().replace("\r\n", " ");
    let begin = "+OK +QUEUED +QUEUED *2";
    let expected = format!("$1 a {begin} $1 b $1 c {begin} $1 d -ERR the reply would exceed");
    assert!(replies.starts_with(&expected), "{replies}");
}
