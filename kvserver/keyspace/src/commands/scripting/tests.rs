//! Runs scripts on two keyspaces, one of which is restored from its snapshot before each log entry.

use oarlock_lua::sha1_hex;

use super::cache::SCRIPTS_MAX;
use crate::database::Database;
use crate::execute::{execute, keys_of};
use crate::keyspace::Keyspace;
use crate::level::Level;
use crate::operation::{Answer, Op, Protocol};
use crate::snapshot::tests::{decode, encode, snapshot_of};

/// Uses up a script's steps in little time.
const ENDLESS: &str = "local s = ('x'):rep(1e6) while true do tonumber(s) end";

#[derive(Default)]
struct Peers {
    running: Keyspace,
    index: u64,
}

fn op(words: &[&str]) -> Op {
    let words = words.iter().map(|word| (*word).into()).collect();
    Op::Command { db: 0, protocol: Protocol::Resp3, writes: true, words }
}

fn text(answer: &Answer) -> String {
    match answer {
        Answer::Reply(bytes) => String::from_utf8_lossy(bytes).trim_end().replace("\r\n", " "),
        other => format!("{other:?}"),
    }
}

impl Peers {
    fn apply(&mut self, ops: Vec<Op>) -> Vec<String> {
        self.index += 1;
        let mut restored = decode(&snapshot_of(encode(&self.running)));
        let answers = execute(Database::writing(&mut self.running, self.index, None), &ops);
        assert_eq!(execute(Database::writing(&mut restored, self.index, None), &ops), answers);
        assert!(encode(&restored) == encode(&self.running), "the states differ");
        answers.iter().map(text).collect()
    }

    #[track_caller]
    fn expect(&mut self, words: &[&str], beginning: &str) {
        let reply = self.apply(vec![op(words)]).remove(0);
        assert!(reply.starts_with(beginning), "{words:?}: {reply}");
    }
}

#[test]
fn the_script_cache_is_separate_from_the_keys_and_survives_flushall() {
    let (mut peers, source) = (Peers::default(), "return redis.call('incrby', KEYS[1], ARGV[1])");
    let hash = sha1_hex(source.as_bytes()).to_uppercase();
    assert_eq!(peers.apply(vec![Op::eval(source, &["n"], &["2"])]), [":2"]);
    peers.expect(&["dbsize"], ":1");
    peers.expect(&["flushall"], "+OK");
    peers.expect(&["evalsha", &hash, "1", "n", "5"], ":5");
    peers.expect(&["script", "exists", &hash, "other"], "*2 :1 :0");
    peers.expect(&["script", "flush"], "+OK");
    peers.expect(&["evalsha", &hash, "0"], "-NOSCRIPT");
}

#[test]
fn exceeded_limit_rolls_writes_back_and_an_error_does_not() {
    let mut peers = Peers::default();
    peers.expect(
        &["eval", "redis.call('set', 'a', 1, 'px', 500) error('x')", "0"],
        "-ERR user_script:1: x",
    );
    for (end, error) in [
        (ENDLESS, "-ERR the script exceeded its limit of steps; nothing was done"),
        (
            "while true do redis.call('setrange', 'b', 4e6, 'x') end",
            "-ERR the script exceeded its limit",
        ),
        (
            "redis.call('setrange', 98, 4e6, 'x') redis.pcall('mget', ('b'):rep(13):byte(1, -1))",
            "Error(AnswerTooLarge)",
        ),
        ("string.rep('x', 1e9)", "-ERR the script exceeded 67108864 bytes"),
        ("local s = ('x'):rep(9e6) return {s, s, s}", "Error(AnswerTooLarge)"),
    ] {
        let source = format!(
            "redis.call('set', 'a', 2) redis.call('flushall') redis.call('set', 'b', 2) {end}"
        );
        peers.expect(&["eval", &source, "0"], error);
        peers.expect(&["mget", "a", "b"], "*2 $1 1 _");
        peers.expect(&["pttl", "a"], ":500");
    }
}

#[test]
fn endless_scripts_share_a_limit_and_short_ones_still_run() {
    let mut ops = vec![op(&["eval", ENDLESS, "0"]); 6];
    ops.push(op(&["eval", "return redis.call('incr', 'n')", "0"]));
    let replies = Peers::default().apply(ops);
    let codes: Vec<_> = replies.iter().filter_map(|reply| reply.split(' ').next()).collect();
    assert_eq!(codes, ["-ERR", "-ERR", "-ERR", "-ERR", "-TRYAGAIN", "-TRYAGAIN", ":1"]);
}

#[test]
fn long_script_replies_leave_reply_space_for_other_clients() {
    let mut ops = vec![op(&["eval", "redis.call('incr', 'n') return ('x'):rep(1e7)", "0"]); 3];
    ops.push(op(&["get", "n"]));
    let replies = Peers::default().apply(ops);
    assert!(replies[2].starts_with("-TRYAGAIN"));
    assert_eq!(replies[3], "$1 2");
}

#[test]
fn read_only_scripts_cannot_write() {
    let (mut peers, write) = (Peers::default(), "redis.call('del', 'a')");
    let refused = "-ERR Write commands are not allowed from read-only scripts.";
    peers.expect(&["eval_ro", write, "0"], refused);
    peers.expect(&["eval", &format!("#!lua flags=no-writes\n{write}"), "0"], refused);
    peers.expect(&["eval_ro", "#!lua\n", "0"], "-ERR Can not execute a script with write flag");
    let data = Database::reading(&peers.running, peers.running.clock);
    let answers = execute(data, &[Op::eval_read_only(write, &["a"], &[])]);
    assert!(text(&answers[0]).starts_with(refused));
}

#[test]
fn script_cannot_call_scripts_or_commands_about_the_node() {
    let (mut peers, call) = (Peers::default(), "return redis.call(unpack(ARGV))");
    for words in [&["eval", "return", "0"][..], &["script", "load", "return"], &["info"]] {
        peers.expect(
            &[&["eval", call, "0"], words].concat(),
            "-ERR This Redis command is not allowed",
        );
    }
    peers.expect(&["eval", call, "0", "wait", "1", "0"], ":0");
    peers.expect(&["eval", call, "0", "select", "16"], "-ERR DB index is out of range");
    peers.expect(&["eval", call, "2", "key"], "-ERR Number of keys can't be greater");
}

#[test]
fn scripts_of_one_entry_share_neither_database_nor_random_numbers() {
    let source =
        "local n = redis.call('incr', 'n') redis.call('select', 3) return {n, math.random(1e9)}";
    let replies = Peers::default().apply(vec![op(&["eval", source, "0"]); 2]);
    assert_ne!(
        replies[0].strip_prefix("*2 :1").unwrap(),
        replies[1].strip_prefix("*2 :2").unwrap()
    );
}

#[test]
fn replies_are_written_in_the_protocol_of_the_client() {
    let source = "redis.setresp(3) return {true, {double = 0.5}, {map = {2}}, {set = {2}}, {big_number = '9'},
        {verbatim_string = {format = 'txt', string = 'a'}}}";
    let replies =
        Peers::default().apply(vec![op(&["eval", source, "0"]), Op::eval(source, &["a"], &[])]);
    assert_eq!(
        replies,
        ["*6 #t ,0.5 %1 :1 :2 ~1 :1 (9 =5 txt:a", "*6 :1 $3 0.5 *2 :1 :2 *1 :1 $1 9 $1 a"]
    );
}

#[test]
fn a_full_cache_evicts_the_oldest_scripts_of_eval() {
    let mut peers = Peers::default();
    peers.expect(&["script", "load", "return 'loaded'"], "$40");
    peers.expect(&["eval", "return 'old'", "0"], "$3");
    peers.apply(
        (0..SCRIPTS_MAX).rev().map(|n| op(&["eval", &format!("return {n}"), "0"])).collect(),
    );
    let [loaded, old, new] =
        ["return 'loaded'", "return 'old'", "return 0"].map(|s| sha1_hex(s.as_bytes()));
    peers.expect(&["script", "exists", &loaded, &old, &new], "*3 :1 :0 :1");
}

#[test]
fn the_keys_of_a_script_are_those_that_it_declares() {
    assert_eq!(keys_of(&Op::eval("", &["a", "b"], &["c"])), [b"a", b"b"]);
}

#[test]
fn the_level_chooses_the_dialect_of_a_cached_script() {
    let source = "return redis.call('echo', 19.99)";
    let mut peers = Peers::default();
    peers.expect(&["eval", source, "0"], "$18 19.989999999999998");

    peers.running.raise_level(Level::TWO);
    peers.expect(&["evalsha", &sha1_hex(source.as_bytes()), "0"], "$5 19.99");
}
