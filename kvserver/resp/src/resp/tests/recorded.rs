//! Replays dialogues that were recorded from Redis 7.4, or from Redis 8.8 for its newer stream commands, and
//! compares every reply.
//!
//! `tests/applications/differential.py --record` writes the files. A case begins with an empty line
//! and a title such as `[RESP3] lists`, and runs on an empty store. Each further line has an inline
//! command, `=>`, and the reply as tokens:
//!
//! | token | meaning |
//! |---|---|
//! | `*2`, `%1`, `:7`, `,1.5`, `$-1`, `_` | this line of RESP |
//! | `$"text"`, `+"OK"`, `-"ERR why"` | this text, in which `\x22` stands for the byte 0x22 |
//! | `:?`, `$?` | any value of this kind, because it depends on chance or on the clock |
//! | `unordered`, `unordered-pairs` | the elements of the aggregate that has just begun may come in any order |

use std::collections::VecDeque;
use std::fmt::Write as _;

use super::{Flow, TestClient};

/// A file in `testdata`.
struct Recording {
    name: &'static str,
    text: &'static str,
    exchanges_min: usize,
}

const REDIS_7: Recording = Recording {
    name: "redis-dialogues.txt",
    text: include_str!("../../../testdata/redis-dialogues.txt"),
    exchanges_min: 4000,
};

const REDIS_8: Recording = Recording {
    name: "redis-8-dialogues.txt",
    text: include_str!("../../../testdata/redis-8-dialogues.txt"),
    exchanges_min: 1000,
};

/// One line of the recording.
struct Exchange {
    line_number: usize,
    command: &'static str,
    reply: &'static str,
}

struct Case {
    /// The version of RESP, as `HELLO` takes it.
    protocol: &'static str,
    exchanges: Vec<Exchange>,
}

fn cases(recording: &Recording) -> Vec<Case> {
    let mut cases = Vec::new();
    for (line_number, line) in (1..).zip(recording.text.lines()).skip(1) {
        if let Some(title) = line.strip_prefix("[RESP") {
            cases.push(Case { protocol: &title[..1], exchanges: Vec::new() });
        } else if !line.is_empty() {
            let (command, reply) = line.split_once(" => ").unwrap();
            cases.last_mut().unwrap().exchanges.push(Exchange { line_number, command, reply });
        }
    }
    cases
}

/// Sends the commands of `case` in pipelines of `pipeline_len`, and describes the first reply that
/// differs from the recorded one. Later replies may differ only because of that one.
fn replay(case: &Case, pipeline_len: usize) -> Result<(), String> {
    let mut client = TestClient::new();
    client.send_lines(&format!("HELLO {}", case.protocol));

    for pipeline in case.exchanges.chunks(pipeline_len) {
        let commands: String = pipeline.iter().flat_map(|it| [it.command, "\r\n"]).collect();
        let (replies, flow) = client.send_bytes(commands.as_bytes());
        assert_eq!(flow, Flow::NeedsInput);

        let mut replies = &replies[..];
        for Exchange { line_number, command, reply } in pipeline {
            let mut found = Vec::new();
            take_reply(&mut replies, &mut found);
            if !agrees(reply, &found) {
                let found = found.join(" ");
                return Err(format!(
                    "line {line_number}: {command}\n  Redis:   {reply}\n  Oarlock: {found}"
                ));
            }
        }
        assert!(replies.is_empty(), "replies to no command: {}", replies.escape_ascii());
    }
    Ok(())
}

/// Removes one whole reply from the front of `input`, and appends its tokens to `tokens`.
fn take_reply(input: &mut &[u8], tokens: &mut Vec<String>) {
    let end =
        input.array_windows().position(|pair| pair == b"\r\n").expect("a reply to each command");
    let kind = char::from(input[0]);
    let text = &input[1..end];
    let head = String::from_utf8_lossy(&input[..end]).into_owned();
    *input = &input[end + 2..];

    match (kind, head[1..].parse::<usize>()) {
        ('+' | '-', _) => tokens.push(quoted(kind, text)),
        ('$' | '=', Ok(len)) => {
            tokens.push(quoted(kind, &input[..len]));
            *input = input[len..].strip_prefix(b"\r\n").expect("the end of a bulk string");
        }
        ('*' | '~' | '%', Ok(_)) => {
            let count = element_count(&head);
            tokens.push(head);
            (0..count).for_each(|_| take_reply(input, tokens));
        }
        _ => tokens.push(head),
    }
}

/// The number of replies in the aggregate that begins with `head`.
fn element_count(head: &str) -> usize {
    let len: usize = head[1..].parse().unwrap();
    if head.starts_with('%') { 2 * len } else { len }
}

fn quoted(kind: char, text: &[u8]) -> String {
    let mut token = format!("{kind}\"");
    for &byte in text {
        match byte {
            b' '..=b'~' if byte != b'"' && byte != b'\\' => token.push(char::from(byte)),
            _ => write!(token, "\\x{byte:02x}").unwrap(),
        }
    }
    token + "\""
}

/// Whether the tokens `found` are a reply that `recorded` allows.
fn agrees(recorded: &str, found: &[String]) -> bool {
    let mut is_in_quotes = false;
    let is_separator = |letter| {
        is_in_quotes ^= letter == '"';
        letter == ' ' && !is_in_quotes
    };
    let mut expected: VecDeque<&str> = recorded.split(is_separator).collect();
    let mut found: VecDeque<&str> = found.iter().map(String::as_str).collect();

    while let Some(token) = expected.pop_front() {
        if !found.pop_front().is_some_and(|found| token_agrees(token, found)) {
            return false;
        }
        let width = match expected.front() {
            Some(&"unordered") => 1,
            Some(&"unordered-pairs") => 2,
            _ => continue,
        };
        expected.pop_front();

        let count = element_count(token);
        if take_sorted(&mut expected, count, width) != take_sorted(&mut found, count, width) {
            return false;
        }
    }
    found.is_empty()
}

fn token_agrees(recorded: &str, found: &str) -> bool {
    match recorded.strip_suffix('?') {
        Some(kind) => found.starts_with(kind) && found != "$-1",
        None => recorded == found,
    }
}

/// Removes the first `count` tokens, and sorts them in runs of `width`.
fn take_sorted<'a>(
    tokens: &mut VecDeque<&'a str>,
    count: usize,
    width: usize,
) -> Vec<Vec<&'a str>> {
    let taken: Vec<_> = tokens.drain(..count).collect();
    let mut runs: Vec<_> = taken.chunks(width).map(<[_]>::to_vec).collect();
    runs.sort_unstable();
    runs
}

#[track_caller]
fn check_all_cases(recording: &Recording, pipeline_len: usize) {
    let cases = cases(recording);
    let exchanges: usize = cases.iter().map(|case| case.exchanges.len()).sum();
    assert!(exchanges > recording.exchanges_min, "the recording has only {exchanges} commands");

    let differences: Vec<_> =
        cases.iter().filter_map(|case| replay(case, pipeline_len).err()).collect();
    assert!(differences.is_empty(), "testdata/{}\n{}", recording.name, differences.join("\n"));
}

#[virtual_time::test]
fn single_commands_get_the_replies_of_redis() {
    check_all_cases(&REDIS_7, 1);
}

#[virtual_time::test]
fn pipelined_commands_get_the_replies_of_redis() {
    check_all_cases(&REDIS_7, usize::MAX);
}

#[virtual_time::test]
fn the_newer_stream_commands_get_the_replies_of_redis_8() {
    check_all_cases(&REDIS_8, 1);
    check_all_cases(&REDIS_8, usize::MAX);
}

#[virtual_time::test]
fn a_recorded_reply_matches_loosely_only_where_it_has_a_wildcard_or_is_unordered() {
    for (recorded, reply, is_allowed) in [
        (r#"*2 $"a b" :1"#, "*2\r\n$3\r\na b\r\n:1\r\n", true),
        (r#"*2 $"a" :1"#, "*2\r\n$1\r\nb\r\n:1\r\n", false),
        ("*2 :1 :2", "*2\r\n:2\r\n:1\r\n", false),
        ("*2 unordered :1 :2", "*2\r\n:2\r\n:1\r\n", true),
        ("*2 unordered :1 :2", "~2\r\n:1\r\n:2\r\n", false),
        ("%2 unordered-pairs :1 :2 :3 :4", "%2\r\n:3\r\n:4\r\n:1\r\n:2\r\n", true),
        ("%2 unordered-pairs :1 :2 :3 :4", "%2\r\n:1\r\n:4\r\n:3\r\n:2\r\n", false),
        ("$?", "$1\r\na\r\n", true),
        ("$?", "$-1\r\n", false),
        ("$?", ":1\r\n", false),
    ] {
        let mut found = Vec::new();
        take_reply(&mut reply.as_bytes(), &mut found);
        assert_eq!(agrees(recorded, &found), is_allowed, "{recorded} and {reply:?}");
    }
}
