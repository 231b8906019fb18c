//! Data commands: their replies, how they share requests, transactions, errors.

use oarlock_keyspace::{ANSWER_BYTES_MAX, PATTERN_BYTES_MAX, VALUE_BYTES_MAX};
use proptest::strategy::Strategy as _;

use super::*;

#[track_caller]
fn check(lines: &str, replies: &str) {
    assert_eq!(TestClient::new().send_lines(lines), replies, "{lines}");
}

#[virtual_time::test]
fn commands_on_data_reply_as_in_redis() {
    check("SET k v\nGET k\nGET none", "+OK\r\n$1\r\nv\r\n$-1\r\n");
    check("SET k v NX\nSET k w NX\nGET k", "+OK\r\n$-1\r\n$1\r\nv\r\n");
    check(
        "SET k v\nSET k w GET\nGETSET k x\nGETDEL k\nEXISTS k",
        concat!("+OK\r\n", "$1\r\nv\r\n", "$1\r\nw\r\n", "$1\r\nx\r\n", ":0\r\n"),
    );
    check(
        "SET k a\nSET k b IFEQ x\nSET k b IFEQ a\nDELEX k IFEQ a\nDELIFEQ k b",
        concat!("+OK\r\n", "$-1\r\n", "+OK\r\n", ":0\r\n", ":1\r\n"),
    );
    check("SETNX k v\nSETNX k v", ":1\r\n:0\r\n");
    check("INCR n\nINCRBY n 5\nDECR n\nDECRBY n 3", ":1\r\n:6\r\n:5\r\n:2\r\n");
    check("APPEND k ab\nAPPEND k c\nSTRLEN k", ":2\r\n:3\r\n:3\r\n");
    check(
        "MSET a 1 b 2\nMGET a x b\nMSETNX a 1 c 3\nDBSIZE",
        concat!("+OK\r\n", "*3\r\n$1\r\n1\r\n$-1\r\n$1\r\n2\r\n", ":0\r\n", ":2\r\n"),
    );
    check(
        "SET k v\nTYPE k\nTYPE x\nTTL k\nPTTL x\nPERSIST k",
        concat!("+OK\r\n", "+string\r\n", "+none\r\n", ":-1\r\n", ":-2\r\n", ":0\r\n"),
    );
    check("MSET a 1 b 2\nDEL a x\nUNLINK b\nKEYS *", "+OK\r\n:1\r\n:1\r\n*0\r\n");
    check("SET k v\nSCAN 0", "+OK\r\n*2\r\n$1\r\n0\r\n*1\r\n$1\r\nk\r\n");
    check("SCAN 0 TYPE hash", "*2\r\n$1\r\n0\r\n*0\r\n");
}

#[virtual_time::test]
fn invalid_commands_get_the_errors_of_redis() {
    check("GET", "-ERR wrong number of arguments for 'get' command\r\n");
    check("FLY to moon", "-ERR unknown command 'FLY', with args beginning with: 'to' 'moon' \r\n");
    check("SET k v\nINCR k", "+OK\r\n-ERR value is not an integer or out of range\r\n");
    check("SET k v WHEN", "-ERR syntax error\r\n");
    #[cfg(not(feature = "scripts"))]
    check("EVAL x 0", "-ERR scripting is not supported; use DELEX key IFEQ value\r\n");
    let long = format!("FLY {}", "x".repeat(500));
    assert!(TestClient::new().send_lines(&long).len() < 250, "only the beginning is repeated");
}

#[virtual_time::test]
fn replies_keep_the_order_of_commands() {
    check(
        "SET k v\nPING\nGET k\nNONSENSE\nINCR k\nECHO x\nGET k",
        concat!(
            "+OK\r\n",
            "+PONG\r\n",
            "$1\r\nv\r\n",
            "-ERR unknown command 'NONSENSE', with args beginning with: \r\n",
            "-ERR value is not an integer or out of range\r\n",
            "$1\r\nx\r\n",
            "$1\r\nv\r\n"
        ),
    );
}

#[virtual_time::test]
fn errors_keep_the_order_of_commands() {
    let refused = "-ERR value is not an integer or out of range\r\n";
    check("SET k 1\nEXPIRE k x\nINCR k\nSET k 3 EX x", &format!("+OK\r\n{refused}:2\r\n{refused}"));
    check(
        "GET k\nGET k\nINCRBY k x\nGET k",
        "$-1\r\n$-1\r\n-ERR value is not an integer or out of range\r\n$-1\r\n",
    );
}

#[virtual_time::test]
fn pipelined_commands_share_a_request() {
    let mut client = TestClient::new();
    client.send_lines(&"INCR n\n".repeat(100));
    assert_eq!(client.requests(), [100]);
    client.send_lines("SET k v\nGET k\nSET k w\nGET k");
    assert_eq!(client.requests(), [4]);
    client.send_lines(&("GET k\n".repeat(20) + "SET k v\nGET k"));
    assert_eq!(client.requests(), [20, 2], "many reads before a write stay out of the log");
    client.send_lines(&"INCR n\n".repeat(1500));
    assert_eq!(client.requests(), [1024, 476]);
    assert_eq!(client.send_lines("GET n"), "$4\r\n1600\r\n");
}

#[virtual_time::test]
fn pipeline_of_large_commands_is_split_into_several_requests() {
    let mut client = TestClient::new();
    let replies = client.send_lines(&format!("SET a {}\n", "x".repeat(60_000)).repeat(40));
    assert_eq!(replies, "+OK\r\n".repeat(40));
    let requests = client.requests();
    assert!(requests.len() >= 3 && requests.iter().sum::<usize>() == 40, "{requests:?}");
}

#[virtual_time::test]
fn pipelined_reads_whose_answers_do_not_fit_one_request_are_sent_again() {
    let mut client = TestClient::new();
    let value = "x".repeat(VALUE_BYTES_MAX);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${VALUE_BYTES_MAX}\r\n{value}\r\n");
    assert_eq!(client.send(set.as_bytes()).0, "+OK\r\n");
    let replies = client.send_lines(&"GET k\n".repeat(30));
    assert_eq!(replies.matches("$4194304\r\n").count(), 30);
    let replies = client.send_lines(&("INCR n\n".to_owned() + &"GET k\n".repeat(20)));
    assert_eq!(replies.matches("$4194304\r\n").count(), 20);
    let mixed = "GET k\nSET k v\n".to_owned() + &"GET k\n".repeat(20);
    let replies = client.send_lines(&mixed);
    assert_eq!(replies.matches("$1\r\nv\r\n").count(), 20);
    assert!(!replies.contains("-ERR"));
}

#[virtual_time::test]
fn a_transaction_is_one_request() {
    let mut client = TestClient::new();
    let replies =
        client.send_lines("MULTI\nSET k 1\nPING\nINCR k\nGET k\nSET k v BAD\nEXEC\nGET k");
    assert_eq!(
        replies,
        concat!(
            "+OK\r\n",
            "+QUEUED\r\n",
            "+QUEUED\r\n",
            "+QUEUED\r\n",
            "+QUEUED\r\n",
            "+QUEUED\r\n",
            "*5\r\n",
            "+OK\r\n",
            "+PONG\r\n",
            ":2\r\n",
            "$1\r\n2\r\n",
            "-ERR syntax error\r\n",
            "$1\r\n2\r\n"
        )
    );
    assert_eq!(client.requests(), [4, 1], "every command but `PING` is in the first request");
    assert_eq!(client.send_lines("MULTI\nEXEC"), "+OK\r\n*0\r\n");
    assert_eq!(client.requests(), [0; 0]);
}

#[virtual_time::test]
fn misuse_of_transactions_gets_the_errors_of_redis() {
    check("EXEC\nDISCARD", "-ERR EXEC without MULTI\r\n-ERR DISCARD without MULTI\r\n");
    check(
        "MULTI\nMULTI\nSET k v\nDISCARD\nGET k",
        concat!(
            "+OK\r\n",
            "-ERR MULTI calls can not be nested\r\n",
            "+QUEUED\r\n",
            "+OK\r\n",
            "$-1\r\n"
        ),
    );
    check(
        "MULTI\nSET k v\nNONSENSE\nEXEC\nGET k",
        concat!(
            "+OK\r\n",
            "+QUEUED\r\n",
            "-ERR unknown command 'NONSENSE', with args beginning with: \r\n",
            "-EXECABORT Transaction discarded because of previous errors.\r\n",
            "$-1\r\n"
        ),
    );
    check(
        "WATCH k\nMULTI\nWATCH k\nUNWATCH\nEXEC",
        concat!(
            "+OK\r\n",
            "+OK\r\n",
            "-ERR WATCH inside MULTI is not allowed\r\n",
            "+QUEUED\r\n",
            "*1\r\n+OK\r\n"
        ),
    );
}

#[virtual_time::test]
fn exec_with_an_argument_ends_the_transaction() {
    check(
        "MULTI\nSET k v\nEXEC x\nEXEC\nGET k",
        concat!(
            "+OK\r\n",
            "+QUEUED\r\n",
            "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command\r\n",
            "-ERR EXEC without MULTI\r\n",
            "$-1\r\n"
        ),
    );
}

#[virtual_time::test]
fn transaction_after_a_refused_watch_is_aborted() {
    let mut client = TestClient::new();
    let write = "MULTI\nSET k v\nEXEC";
    let done = "*1\r\n+OK\r\n";
    let aborted = "because of previous errors.\r\n";

    client.fail_next(ExecuteError::Busy);
    client.send_lines("WATCH k");
    assert!(client.send_lines(write).ends_with(aborted));
    assert!(client.send_lines(write).ends_with(done), "only the first transaction is aborted");

    for forgets in ["UNWATCH", "RESET"] {
        client.fail_next(ExecuteError::Busy);
        client.send_lines(&format!("WATCH k\n{forgets}"));
        assert!(client.send_lines(write).ends_with(done), "{forgets}");
    }
}

#[virtual_time::test]
fn unsupported_command_aborts_its_transaction() {
    for never in ["MODULE LOAD x", "SCRIPT DEBUG YES"] {
        let mut client = TestClient::new();
        let replies = client.send_lines(&format!("MULTI\nSETNX k v\n{never}\nEXEC\nGET k"));
        assert!(replies.starts_with("+OK\r\n+QUEUED\r\n-ERR "), "{replies}");
        assert!(replies.ends_with("because of previous errors.\r\n$-1\r\n"), "{replies}");
    }
}

#[virtual_time::test]
fn transaction_of_many_small_commands_fits_into_a_request() {
    const COMMANDS: usize = 100_000;
    let mut client = TestClient::new();
    assert_eq!(client.send_lines("MULTI"), "+OK\r\n");
    let set = "*3\r\n$3\r\nSET\r\n$10\r\nrow:000000\r\n$8\r\n00000000\r\n";
    let replies = client.send(set.repeat(COMMANDS).as_bytes()).0;
    assert_eq!(replies.matches("+QUEUED\r\n").count(), COMMANDS);
}

#[virtual_time::test]
fn a_transaction_too_large_is_not_executed() {
    let mut client = TestClient::new();
    assert_eq!(client.send_lines("MULTI"), "+OK\r\n");
    let value = "x".repeat(3 << 20);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len());
    let replies = client.send(set.repeat(3).as_bytes()).0;
    assert!(replies.starts_with("+QUEUED\r\n+QUEUED\r\n-ERR the transaction exceeds"), "{replies}");
    let error = client.send_lines("EXEC");
    assert!(error.starts_with("-EXECABORT") && error.contains("exceeds 8388608 bytes"), "{error}");
    assert_eq!(client.requests(), [0; 0]);
}

#[virtual_time::test]
fn replies_of_local_commands_are_bounded() {
    let mut client = TestClient::new();
    let replies = client.send_lines(&format!("MULTI\n{}EXEC\nPING", "COMMAND\n".repeat(20_000)));
    assert!(replies.ends_with("ask outside MULTI\r\n+PONG\r\n"), "{}", replies.len());
    assert!(replies.len() < 3 * ANSWER_BYTES_MAX, "{}", replies.len());

    let many = "get ".repeat(1000);
    let too_many = "-ERR there are not so many commands\r\n";
    assert_eq!(
        client.send_lines(&format!("COMMAND INFO {many}\nCOMMAND DOCS {many}")),
        too_many.repeat(2)
    );
    let keys = client.send_lines(&format!("COMMAND GETKEYS MGET {many}"));
    assert!(keys.starts_with("*1000\r\n"), "the limit is on command names, not on keys");
}

#[virtual_time::test]
fn kept_memory_of_a_client_is_counted_once() {
    let kept = |commands: &str| {
        let mut client = TestClient::new();
        drop(client.send(commands.as_bytes()));
        client.connection.kept_bytes()
    };
    let within =
        |found: usize, least: usize| assert!((least..least + 1500).contains(&found), "{found}");
    within(kept("PING\r\n"), 0);

    // Of an announced value, only the bytes that have arrived count.
    within(kept("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n"), 0);
    let some = "x".repeat(50_000);
    within(kept(&format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100000\r\n{some}")), 50_000);
    let empty = format!("*1001\r\n{}", "$0\r\n\r\n".repeat(1000));
    assert!(kept(&empty) >= 1000 * size_of::<oarlock_keyspace::Bytes>());
    within(kept(&format!("MULTI\r\nECHO {some}\r\n")), 50_000);
    let too_large = format!("*2\r\n$4\r\nECHO\r\n${}\r\n{}\r\n", 3 << 20, "x".repeat(3 << 20));
    within(kept(&format!("MULTI\r\n{}", too_large.repeat(3))), 0);
}

#[virtual_time::test]
fn long_patterns_are_refused() {
    let long = format!("*[{}", "x".repeat(PATTERN_BYTES_MAX));
    let error = "-ERR pattern exceeds maximum allowed size (1024 bytes)\r\n";
    for line in
        [format!("KEYS {long}"), format!("SCAN 0 MATCH {long}"), format!("CONFIG GET {long}")]
    {
        check(&line, error);
    }
    let at_most = &long[..PATTERN_BYTES_MAX];
    check(&format!("SET ax 1\nKEYS {at_most}"), "+OK\r\n*1\r\n$2\r\nax\r\n");
}

#[virtual_time::test]
fn errors_of_the_store_begin_with_their_code() {
    let mut client = TestClient::new();
    let id = Some(oarlock_raft::EntryId::new(812, 7));
    let errors = [
        (
            ExecuteError::NoLeader { reason: "1 of 3 voters reachable, need 2".to_owned() },
            "-CLUSTERDOWN no leader: 1 of 3 voters reachable, need 2\r\n",
        ),
        (
            ExecuteError::UnknownResult { id, term: 7 },
            "-UNKNOWNRESULT the command may or may not take effect (index 812, term 7); \
             repeat it only if it is idempotent\r\n",
        ),
        (
            ExecuteError::Busy,
            "-TRYAGAIN the node is busy: too many requests are waiting to be replicated or executed, \
             here or at its leader; nothing was done. Send it again in a second\r\n",
        ),
        (
            ExecuteError::NoSpace,
            "-MISCONF no room on the disks of a majority of the nodes: writes are refused, reads go \
             on; free some space, and writes go on by themselves\r\n",
        ),
        (ExecuteError::Stopped, "-CLUSTERDOWN this node is shutting down\r\n"),
    ];
    for (error, reply) in errors {
        client.fail_next(error.clone());
        assert_eq!(
            client.send_lines("SET k v\nINCR n"),
            reply.repeat(2),
            "each command gets the error"
        );
        client.fail_next(error);
        assert_eq!(
            client.send_lines("MULTI\nSET k v\nEXEC\nPING"),
            format!("+OK\r\n+QUEUED\r\n{reply}+PONG\r\n")
        );
    }
}

/// Some clients retry all commands that they sent together, so none of those may be executed.
#[virtual_time::test]
fn commands_sent_together_with_a_refused_one_are_refused() {
    let mut client = TestClient::new();
    let refused = "-TRYAGAIN the node is busy: too many requests are waiting to be replicated or executed, \
             here or at its leader; nothing was done. Send it again in a second\r\n";
    let together = "INCR n\nMULTI\nINCR n\nEXEC\nGET n\nPING";

    client.fail_next(ExecuteError::Busy);
    let replies = format!("{refused}+OK\r\n+QUEUED\r\n{refused}{refused}+PONG\r\n");
    assert_eq!(client.send_lines(together), replies);
    let replies = ":1\r\n+OK\r\n+QUEUED\r\n*1\r\n:2\r\n$1\r\n2\r\n+PONG\r\n";
    assert_eq!(client.send_lines(together), replies, "later commands are executed");

    // A command that had begun to arrive is rejected too, even if its end arrives later.
    client.fail_next(ExecuteError::Busy);
    let (replies, _) = client.send(b"INCR n\r\nPING\r\n*2\r\n$4\r\nINCR\r\n$1");
    assert_eq!(replies, format!("{refused}+PONG\r\n"));
    let (replies, _) = client.send(b"\r\nn\r\nGET n\r\n");
    assert_eq!(
        replies,
        format!("{refused}$1\r\n2\r\n"),
        "the command that began later is executed"
    );

    // Many reads before a write are a request of their own. Its error also rejects the write.
    client.fail_next(ExecuteError::Busy);
    let cause = "or a read waits for a write that its group cannot commit yet";
    let refused = refused.replace("here or at its leader", cause);
    assert_eq!(client.send_lines(&("GET n\n".repeat(8) + "INCR n\nGET n")), refused.repeat(10));
    assert_eq!(client.send_lines("GET n"), "$1\r\n2\r\n");
}

#[virtual_time::test]
fn protocol_error_closes_the_connection() {
    let (reply, flow) = TestClient::new().send(b"PING\r\n*1\r\n+x\r\nPING\r\n");
    assert_eq!(reply, "+PONG\r\n-ERR Protocol error: expected '$', got '+'\r\n");
    assert_eq!(flow, Flow::Close);
    let (_, flow) = TestClient::new().send(b"POST / HTTP/1.1\r\nHost: here\r\nSET k v\r\n");
    assert_eq!(flow, Flow::Close);
}

#[virtual_time::test]
fn many_replies_are_sent_in_parts() {
    let mut client = TestClient::new();
    let echo = format!("ECHO {}\r\n", "x".repeat(60_000));
    client.connection.feed(echo.repeat(40).as_bytes());
    let mut out = Vec::new();
    assert_eq!(client.connection.advance(&mut out), Flow::More);
    assert!(out.len() < 1_200_000, "{} bytes", out.len());
}

proptest::proptest! {
    #[virtual_time::test]
    fn arbitrary_input_never_makes_a_connection_panic(
        pieces in proptest::collection::vec(proptest::prop_oneof![
            proptest::sample::select(vec![
                &b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n"[..], b"MULTI\r\n", b"EXEC\r\n", b"SET k v\r\n",
                b"SCAN 0 MATCH *\r\n", b"HELLO 3\r\n", b"CLIENT REPLY SKIP\r\n", b"COMMAND\r\n",
                b"CLUSTER SLOTS\r\n", b"INFO\r\n", b"CLIENT KILL ID 1\r\n", b"RESET\r\n",
            ]).prop_map(<[u8]>::to_vec),
            proptest::collection::vec(proptest::num::u8::ANY, 0..12),
        ], 0..30),
    ) {
        let mut client = TestClient::new();
        let mut out = Vec::new();
        for piece in pieces {
            client.connection.feed(&piece);
            while client.connection.advance(&mut out) == Flow::More {
                out.clear();
            }
        }
    }
}
