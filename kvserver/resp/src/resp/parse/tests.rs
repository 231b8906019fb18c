//! The parser on examples, and on random input that arrives in random pieces.

use oarlock_keyspace::Bytes;
use proptest::prelude::*;

use super::*;

/// The command whose arguments `text` lists, separated by spaces.
fn command(text: &str) -> Arguments {
    text.split(' ').map(Bytes::from).collect()
}

/// Feeds `pieces` to a new parser. Returns all commands, and the error that ended parsing, if any.
fn parse_all(limits: ParseLimits, pieces: &[&[u8]]) -> (Vec<Arguments>, Option<ProtocolError>) {
    let mut parser = Parser::new(limits);
    let mut commands = Vec::new();
    for piece in pieces {
        parser.feed(piece);
        loop {
            match parser.next_command() {
                Ok(Some(command)) => commands.push(command),
                Ok(None) => break,
                Err(error) => return (commands, Some(error)),
            }
        }
    }
    (commands, None)
}

#[track_caller]
fn check(bytes: &str, commands: &[&str], error: Option<&str>) {
    let (found, found_error) = parse_all(ParseLimits::NORMAL, &[bytes.as_bytes()]);
    let expected: Vec<Arguments> = commands.iter().map(|text| command(text)).collect();
    assert_eq!(found, expected, "{bytes:?}");
    let error = error.map(|e| format!("Protocol error: {e}"));
    assert_eq!(found_error.map(|e| e.to_string()), error, "{bytes:?}");
}

#[test]
fn arrays_and_inline_commands_are_parsed() {
    check("", &[], None);
    check("PING\r\n", &["PING"], None);
    check("PING\n\r\n\nECHO x\r\n", &["PING", "ECHO x"], None);
    check("*1\r\n$4\r\nPING\r\n", &["PING"], None);
    check("*2\r\n$3\r\nGET\r\n$1\r\nk\r\n*1\r\n$4\r\nPING\r\n", &["GET k", "PING"], None);
    check("*2\r\n$4\r\nECHO\r\n$0\r\n\r\nPING\r\n", &["ECHO ", "PING"], None);
    check("*0\r\n*-1\r\nPING\r\n", &["PING"], None);
    check("*1\r\n$4\r\nPIN", &[], None);
    check("*2\r\n$4\r\nECHO\r\n", &[], None);
}

#[test]
fn malformed_input_is_a_protocol_error() {
    check("*x\r\n", &[], Some("invalid multibulk length"));
    check("*1048577\r\n", &[], Some("invalid multibulk length"));
    check("*1\r\n+PING\r\n", &[], Some("expected '$', got '+'"));
    check("*1\r\n$-1\r\n", &[], Some("invalid bulk length"));
    check("*1\r\n$4194305\r\n", &[], Some("invalid bulk length"));
    check("PING\r\n*1\r\n$4\r\nPINGxx", &["PING"], Some("expected CRLF behind a bulk string"));
    check("echo \"a\r\n", &[], Some("unbalanced quotes in request"));
    let line = "x".repeat(LINE_BYTES_MAX);
    check(&line, &[], Some("too big inline request"));
    check(&format!("*{line}"), &[], Some("too big mbulk count string"));
    check(&format!("*1\r\n${line}"), &[], Some("too big bulk count string"));
}

#[test]
fn limits_are_small_before_authentication() {
    let parse = |bytes: &str| parse_all(ParseLimits::UNAUTHENTICATED, &[bytes.as_bytes()]).1;
    assert!(parse("*11\r\n").is_some());
    assert!(parse("*1\r\n$16385\r\n").is_some());
    assert!(parse("*3\r\n$5\r\nhello\r\n").is_none());
}

#[test]
fn the_length_of_a_whole_command_is_bounded() {
    let limits = ParseLimits { command_bytes_max: 100, ..ParseLimits::NORMAL };
    let argument = "$30\r\n".to_owned() + &"x".repeat(30) + "\r\n";
    let three = "*4\r\n".to_owned() + &argument.repeat(3);
    let (_, error) = parse_all(limits, &[three.as_bytes()]);
    assert_eq!(error, Some("command too large".into()));

    let empty = "*100\r\n".to_owned() + &"$0\r\n\r\n".repeat(17);
    let (_, error) = parse_all(limits, &[empty.as_bytes()]);
    assert_eq!(error, Some("command too large".into()), "empty arguments count too");
}

#[test]
fn a_command_that_is_too_large_is_skipped_in_pieces_of_any_size() {
    let limits = ParseLimits { word_bytes_max: 10, command_bytes_max: 60, ..ParseLimits::NORMAL };
    let long = "$12\r\nabcdefghij\r\n\r\n$1\r\nk\r\n";
    let many = "$10\r\n0123456789\r\n".repeat(5);
    let bytes = format!("*3\r\n$3\r\nSET\r\n{long}PING\r\n*5\r\n{many}*1\r\n$1\r\nx\r\n");
    for len in 1..40 {
        let mut parser = Parser::new(limits);
        let mut found = Vec::new();
        for piece in bytes.as_bytes().chunks(len) {
            parser.feed(piece);
            while let Some(parsed) = parser.next().unwrap() {
                found.push(parsed);
            }
        }

        let expected = [
            Parsed::TooLarge(TooLarge::Argument),
            Parsed::Command(command("PING")),
            Parsed::TooLarge(TooLarge::Command),
            Parsed::Command(command("x")),
        ];
        assert_eq!(found, expected, "in pieces of {len} bytes");
    }
}

#[test]
fn announced_length_allocates_no_memory() {
    let mut parser = Parser::new(ParseLimits::NORMAL);
    parser.feed(b"*1048576\r\n$4194304\r\nx");
    assert_eq!(parser.next_command(), Ok(None));
    assert!(parser.buffer.capacity() < 1000);
    assert!(parser.partial.as_ref().unwrap().arguments.capacity() < 1000);
}

/// Input that consists mostly of valid commands.
fn traffic() -> impl Strategy<Value = Vec<u8>> {
    let token = prop_oneof![
        4 => Just(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n".to_vec()),
        2 => Just(b"*1\r\n".to_vec()),
        2 => Just(b"$2\r\nab\r\n".to_vec()),
        2 => Just(b"PING x\r\n".to_vec()),
        1 => Just(b"echo \"a b\"\r\n".to_vec()),
        1 => Just(b"*3\r\n$0\r\n\r\n".to_vec()),
        1 => Just(b"\r\n".to_vec()),
        1 => proptest::collection::vec(any::<u8>(), 0..8),
        1 => proptest::collection::vec(proptest::sample::select(b"*$-19\r\n\"'x".to_vec()), 0..8),
    ];
    proptest::collection::vec(token, 0..20).prop_map(|tokens| tokens.concat())
}

proptest! {
    #[test]
    fn commands_do_not_depend_on_how_the_input_is_split(
        bytes in traffic(),
        cuts in proptest::collection::vec(any::<prop::sample::Index>(), 0..10),
    ) {
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(bytes.len() + 1)).collect();
        cuts.extend([0, bytes.len()]);
        cuts.sort_unstable();
        let pieces: Vec<&[u8]> = cuts.array_windows().map(|&[from, to]| &bytes[from..to]).collect();
        let whole = parse_all(ParseLimits::NORMAL, &[&bytes]);
        prop_assert_eq!(parse_all(ParseLimits::NORMAL, &pieces), whole.clone());
        let single: Vec<&[u8]> = bytes.chunks(1).collect();
        prop_assert_eq!(parse_all(ParseLimits::NORMAL, &single), whole);
    }

    #[test]
    fn encoded_commands_are_parsed_unchanged(
        commands in proptest::collection::vec(
            proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..40), 1..6), 0..6),
    ) {
        let mut bytes = Vec::new();
        for command in &commands {
            bytes.extend(format!("*{}\r\n", command.len()).into_bytes());
            for argument in command {
                bytes.extend(format!("${}\r\n", argument.len()).into_bytes());
                bytes.extend(argument);
                bytes.extend(b"\r\n");
            }
        }
        let arguments = |command: Vec<Vec<u8>>| command.into_iter().map(Bytes::from).collect();
        let commands = commands.into_iter().map(arguments).collect();
        prop_assert_eq!(parse_all(ParseLimits::NORMAL, &[&bytes]), (commands, None));
    }
}

#[track_caller]
fn check_line(line: &str, arguments: Option<&[&str]>) {
    let expected =
        arguments.map(|texts| texts.iter().map(|&text| text.into()).collect::<Arguments>());
    assert_eq!(inline::split(line.as_bytes()), expected, "{line}");
}

#[test]
fn inline_commands_are_split_at_whitespace_outside_quotes() {
    check_line("", Some(&[]));
    check_line("  \t ", Some(&[]));
    check_line("PING", Some(&["PING"]));
    check_line(" set  k v ", Some(&["set", "k", "v"]));
    check_line(r#"set k "a b" 'c d'"#, Some(&["set", "k", "a b", "c d"]));
    check_line(r#""\x41\n\"\\\q" '\'' '\n'"#, Some(&["A\n\"\\q", "'", "\\n"]));
    check_line(r#"set k """#, Some(&["set", "k", ""]));
    check_line(r#"pre"fix""#, Some(&["prefix"]));
    check_line(r#""open"#, None);
    check_line("'open", None);
    check_line(r#""a"b"#, None);
}
