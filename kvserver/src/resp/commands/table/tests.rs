//! How commands are found in the table, and what the table tells of them.

use super::*;

#[test]
fn names_are_sorted_and_found_in_any_case() {
    let specs = &COMMANDS.0;
    assert!(specs.windows(2).all(|pair| pair[0].name < pair[1].name));
    assert!(specs.iter().all(|spec| COMMANDS.find(spec.name.as_bytes()).is_some()));
    assert_eq!(COMMANDS.find(b"GeT").unwrap().name, "get");
    assert!(COMMANDS.find(b"gets").is_none() && COMMANDS.find(&[b'x'; 1000]).is_none());
}

#[test]
fn subcommands_are_resolved_by_their_second_word() {
    let resolve = |words: &str| {
        let words: Vec<crate::Bytes> = words.split(' ').map(Into::into).collect();
        COMMANDS.resolve(&words).map(|spec| spec.name)
    };
    assert_eq!(resolve("client KILL x"), Ok("client|kill"));
    assert_eq!(resolve("command"), Ok("command"));
    assert_eq!(resolve("client"), Ok("client"));
    assert_eq!(resolve("get info"), Ok("get"));
    assert!(resolve("client|kill x").unwrap_err().starts_with("ERR unknown command"));
    let unknown = "ERR unknown subcommand 'fly'. Try CLIENT HELP.";
    assert_eq!(resolve("client fly"), Err(unknown.to_owned()));
}

#[test]
fn arity_is_exact_or_a_minimum() {
    let get = COMMANDS.find(b"get").unwrap();
    assert!(get.takes(2) && !get.takes(1) && !get.takes(3));
    let set = COMMANDS.find(b"set").unwrap();
    assert!(!set.takes(2) && set.takes(3) && set.takes(9));
}

#[test]
fn key_positions_follow_from_the_table() {
    let positions =
        |name: &[u8], count| COMMANDS.find(name).unwrap().key_positions(count).collect::<Vec<_>>();
    assert_eq!(positions(b"get", 2), [1]);
    assert_eq!(positions(b"mget", 4), [1, 2, 3]);
    assert_eq!(positions(b"mset", 5), [1, 3]);
    assert_eq!(positions(b"ping", 2), [0; 0]);
}
