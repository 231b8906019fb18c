//! Expiry, databases, `WATCH` and the commands on strings and keys, as dialogues on a simulated clock.

use oarlock_keyspace::Answer;

use super::*;

impl TestClient {
    /// Runs a dialogue. Each line has commands, separated by `;`. After `=>` follow all
    /// their replies, with spaces for line breaks. A number in place of a command lets that many
    /// milliseconds pass, and appends a tick.
    #[track_caller]
    pub(super) fn check_dialogue(&mut self, dialogue: &str) {
        for line in dialogue.lines() {
            let (commands, expected) = line.split_once("=>").unwrap_or((line, ""));
            let mut replies = String::new();
            for command in commands.split(';') {
                if let Ok(millis) = command.trim().parse() {
                    self.store.state.lock().passed += Duration::from_millis(millis);
                    self.store.execute(vec![Op::Index]).unwrap();
                } else {
                    replies += &self.send_lines(command).replace("\r\n", " ");
                }
            }
            assert_eq!(replies.trim(), expected.trim(), "{}", commands.trim());
        }
    }
}

/// Runs a dialogue twice: in database 0, where the store converts some commands into typed
/// operations such as `Op::Get`, and in another database, where it converts none.
#[track_caller]
fn check(dialogue: &str) {
    for db in [0, 9] {
        TestClient::new().check_dialogue(&format!("SELECT {db} => +OK\n{dialogue}"));
    }
}

#[virtual_time::test]
fn key_expires_exactly_when_its_ttl_ends() {
    check(
        "SET k v PX 1500; TTL k; PTTL k; PEXPIRETIME k => +OK :2 :1500 :2000000001500
         1500; GET k; SET k w NX => $1 v $-1
         1; GET k; TTL k; DBSIZE; SET k w NX => $-1 :-2 :0 +OK
         EXPIREAT k 2000000010; EXPIRETIME k; PTTL k => :1 :2000000010 :8499
         TIME => *2 $10 2000000001 $6 501000
         PEXPIREAT k 9223372036854775807; PEXPIRETIME k => :1 :9223372036854775807
         EXPIREAT k 2000000001; DBSIZE => :1 :0",
    );
}

#[virtual_time::test]
fn edits_keep_the_expiry_and_new_values_drop_it() {
    for (edit, replies) in [
        ("INCR k", ":2"),
        ("APPEND k 1", ":2"),
        ("SETRANGE k 3 x", ":4"),
        ("SETBIT k 9 1", ":0"),
        ("INCRBYFLOAT k 1", "$1 2"),
        ("SET k 2 KEEPTTL", "+OK"),
        ("GETEX k", "$1 1"),
        ("RENAME k j; COPY j k", "+OK :1"),
    ] {
        check(&format!("SETEX k 5 1; {edit}; TTL k; 5001; DBSIZE => +OK {replies} :5 :0"));
    }
    for (set, replies) in [
        ("SET k 2", "+OK"),
        ("GETSET k 2", "$1 1"),
        ("MSET k 2", "+OK"),
        ("PERSIST k", ":1"),
        ("GETEX k PERSIST", "$1 1"),
        ("FLUSHDB; INCR k", "+OK :1"),
        ("BITOP NOT k k", ":1"),
    ] {
        check(&format!("SETEX k 5 1; {set}; 5001; TTL k => +OK {replies} :-1"));
    }
}

#[virtual_time::test]
fn expire_obeys_its_conditions() {
    check(
        "SET k v; EXPIRE k 9 XX; EXPIRE k 9 GT; EXPIRE k 9 LT; EXPIRE k 5 NX => +OK :0 :0 :1 :0
         EXPIRE k 9 GT; EXPIRE k 10 GT; EXPIRE k 11 LT; EXPIRE none 1; TTL k => :0 :1 :0 :0 :10
         EXPIRE k 1 GT LT => -ERR GT and LT options at the same time are not compatible
         GETEX k PX 0 => -ERR invalid expire time in 'getex' command",
    );
}

#[virtual_time::test]
fn reads_see_the_ttl_decrease_but_only_a_log_entry_expires_a_key() {
    let mut client = TestClient::new();
    client.check_dialogue("SET k v PX 100 => +OK");
    client.store.state.lock().passed = Duration::from_millis(60);
    client.check_dialogue("PTTL k => :40");
    client.store.state.lock().passed = Duration::from_millis(200);
    client.check_dialogue("PTTL k; 0; PTTL k => :0 :-2");
}

#[virtual_time::test]
fn many_keys_are_gone_at_once_and_removed_in_slices() {
    let mut client = TestClient::new();
    (0..2000).for_each(|n| client.check_dialogue(&format!("SET {n} 7 PX 5 => +OK")));
    client.check_dialogue(
        "6; KEYS *; RANDOMKEY; EXISTS 1 2 3 4 5; DBSIZE => *0 $-1 :0 :1487
         MULTI; INCR 1; APPEND 2 x; SETBIT 3 2 1; DEL 4 5 6; EXEC => +OK +QUEUED +QUEUED +QUEUED +QUEUED *4 :1 :1 :0 :0
         0; 0; DBSIZE; TTL 1; TTL 2; TTL 3 => :3 :-1 :-1 :-1",
    );
}

#[virtual_time::test]
fn databases_are_independent() {
    check(
        "SETEX k 9 v; COPY k k DB 1; MOVE k 1; MOVE k 2; DBSIZE => +OK :1 :0 :1 :0
         MULTI; SELECT 2; APPEND k w; EXEC; TTL k => +OK +QUEUED +QUEUED *2 +OK :2 :9
         SWAPDB 1 2; GET k; RANDOMKEY; FLUSHDB; SCAN 0 => +OK $1 v $1 k +OK *2 $1 0 *0
         SELECT 1; GET k; TTL k; FLUSHALL; DBSIZE => +OK $2 vw :9 +OK :0
         SET k v; RESET; GET k => +OK +RESET $-1",
    );
}

#[virtual_time::test]
fn transaction_fails_exactly_if_a_watched_key_has_changed() {
    let no_edits = "5; SETNX k w; INCR k; SETBIT k 0 0 => \
                    :0 -ERR value is not an integer or out of range :0";
    for (before, between, fails) in [
        ("SET k v => +OK", "SET k v => +OK", true),
        ("SET k v => +OK", "DEL k => :1", true),
        ("SET k v => +OK", "EXPIRE k 9 => :1", true),
        ("SET k v => +OK", "FLUSHALL => +OK", true),
        ("SET k v => +OK", "SET k w; WATCH k => +OK +OK", true),
        ("SET k v => +OK", "SET k w; SELECT 1 => +OK +OK", true),
        ("SET k v PX 5 => +OK", "6", true),
        ("", "SET k v; DEL k => +OK :1", true),
        ("", "SET k v PX 5; 6 => +OK", true),
        ("", "SET k v; FLUSHDB => +OK +OK", true),
        ("", "DEL k; SET j v; DEL j; FLUSHALL; WATCH k => :0 +OK :1 +OK +OK", false),
        ("SET k v PX 5 => +OK", no_edits, false),
        ("SET k v => +OK", "SELECT 1; SET k w => +OK +OK", false),
        ("", "SET k v; UNWATCH => +OK +OK", false),
        ("", "SET k v; MULTI; DISCARD => +OK +OK +OK", false),
    ] {
        let end = if fails { "*-1 :1" } else { "*1 :1 :2" };
        check(&format!(
            "{before}
             WATCH k => +OK
             {between}
             MULTI; INCR n; EXEC; INCR n => +OK +QUEUED {end}"
        ));
    }
}

#[virtual_time::test]
fn watch_is_forgotten_only_after_many_others() {
    for (rounds, end) in [(1, "*0"), (2, "*-1")] {
        let mut client = TestClient::new();
        client.check_dialogue("WATCH k => +OK");
        client.store.execute(vec![Op::Watch { db: 0, key: "j".into() }; rounds << 16]).unwrap();
        client.check_dialogue(&format!("MULTI; EXEC => +OK {end}"));
    }
}

#[virtual_time::test]
fn range_bit_and_float_commands_reply_as_in_redis() {
    check(
        "SET k rowlock; SETRANGE k 0 oar; GETRANGE k 1 -3; GETRANGE k -1 -2 => +OK :7 $4 arlo $0
         SETRANGE k 4194304 x => -ERR string exceeds maximum allowed size (proto-max-bulk-len) of 4194304 bytes
         SET j warlord; LCS k j; LCS k j IDX => +OK $4 arlo *4 $7 matches *1 *2 *2 :1 :4 *2 :1 :4 $3 len :4
         SETRANGE j 2047 x; LCS j j => :2048 -ERR String too long for LCS: the product of the lengths exceeds 4194304
         SETBIT b 9 1; GETBIT b 9; BITPOS b 1; BITCOUNT b; BITCOUNT b 10 -1 BIT => :0 :1 :9 :1 :0
         BITOP NOT c b; BITCOUNT c; BITOP AND c c b k; BITPOS c 1 => :2 :15 :7 :-1
         BITFIELD f SET i5 #1 15 INCRBY i5 5 1 OVERFLOW SAT INCRBY u5 5 99 => *3 :0 :-16 :31
         BITFIELD f OVERFLOW FAIL INCRBY u5 5 1 GET i5 5 => *2 $-1 :-1
         INCRBYFLOAT x 0.1; INCRBYFLOAT x 0.2; INCRBYFLOAT x -1e20 => $3 0.1 $3 0.3 $22 -100000000000000000000
         INCRBYFLOAT x inf => -ERR increment would produce NaN or Infinity
         INCRBYFLOAT k 1 => -ERR value is not a valid float",
    );
}

fn command(client: &TestClient, db: u8, writes: bool, words: &[&[u8]]) -> Answer {
    let words = words.iter().map(|word| (*word).into()).collect();
    let op = Op::Command { db, protocol: Protocol::Resp2, writes, words };
    client.store.execute(vec![op]).unwrap()[0].clone()
}

#[virtual_time::test]
fn restore_takes_dumps_of_this_store_and_of_redis() {
    let mut client = TestClient::new();
    client.check_dialogue(
        r#"RESTORE k 0 "\x00\xc3\x0b<\x03oaro\xe0-\x02\x01ar\n\x00\xaf?\x0c\xa2\x83+\xc9H" => +OK"#,
    );
    let Answer::Reply(dump) = command(&client, 0, false, &[b"DUMP", b"k"]) else { panic!("none") };
    command(&client, 0, true, &[b"RESTORE", b"j", b"70", &dump[5..dump.len() - 2]]);
    client.check_dialogue(&format!("GET j; PTTL j => $60 {} :70", "oar".repeat(20)));
    client.check_dialogue(
        "RESTORE x 0 0123456789ab => -ERR DUMP payload version or checksum are wrong",
    );
}

#[virtual_time::test]
fn several_keys_are_set_with_one_expiry_or_not_at_all() {
    TestClient::new().check_dialogue(
        "MSETEX 2 a 1 b 2 NX PX 500; MSETEX 2 c 3 b 3 NX; MSETEX 2 a 3 c 3 XX; MGET a c => :1 :0 :0 *2 $1 1 $-1
         MSETEX 1 a 4 XX KEEPTTL; PTTL a; MSETEX 1 b 4; 501; MGET a b => :1 :500 :1 *2 $-1 $1 4
         MSETEX 2 a 1; MSETEX 1 a 1 GET => -ERR wrong number of key-value pairs -ERR syntax error",
    );
}

#[virtual_time::test]
fn any_member_may_be_the_first_of_a_pop() {
    let mut client = TestClient::new();
    let mut first_of_pop =
        |_| client.send_lines("DEL s\nSADD s a b c d\nSPOP s 3").lines().nth(4).unwrap().to_owned();
    let firsts: std::collections::BTreeSet<_> = (0..100).map(&mut first_of_pop).collect();
    assert_eq!(Vec::from_iter(firsts), ["a", "b", "c", "d"]);
}

#[virtual_time::test]
fn rules_may_name_what_other_servers_have_and_a_missing_command_says_why() {
    TestClient::new().check_dialogue(
        "ACL SETUSER a alldbs -@array -xackdel -client|pause +select|0 (~a +get alldbs) => +OK
         ACL SETUSER a -config|sett => -ERR Error in ACL SETUSER modifier '-config|sett': Unknown command or category name in ACL
         shutdown => -ERR unknown command 'shutdown', with args beginning with: Oarlock lacks it: a node stops at SIGTERM
         WAITAOF 2 0 0 => -ERR value is out of range, value must between 0 and 1",
    );
}
