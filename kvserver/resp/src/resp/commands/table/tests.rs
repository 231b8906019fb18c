//! How commands are found in the table.

use oarlock_keyspace::Bytes;

use super::*;

#[test]
fn every_command_is_found_in_any_case_of_letters() {
    for command in COMMANDS.rows() {
        let found = COMMANDS.find(command.name.to_uppercase().as_bytes()).unwrap();
        assert_eq!(found.id, command.id);
        assert!(!command.summary.is_empty() && !command.since.is_empty(), "{}", command.name);
    }
    assert!(COMMANDS.find(b"gets").is_none() && COMMANDS.find(&[b'x'; 1000]).is_none());
}

#[test]
fn subcommands_are_resolved_by_the_first_argument() {
    let resolve = |line: &str| {
        let arguments: Vec<Bytes> = line.split(' ').map(Into::into).collect();
        COMMANDS.resolve(&arguments).map(|command| command.name).map_err(|error| error.to_string())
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
    assert!(get.accepts(2) && !get.accepts(1) && !get.accepts(3));
    let set = COMMANDS.find(b"set").unwrap();
    assert!(!set.accepts(2) && set.accepts(3) && set.accepts(9));
}
