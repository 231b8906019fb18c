//! Fuzzes ACL rules. Applying the rules that are listed for a user must recreate the same user, and
//! so must restoring a snapshot.
//!
//! Each line of the input holds the rules of one `ACL SETUSER`.

use std::sync::Arc;

use oarlock_keyspace::users::User;
use oarlock_kvserver::resp::Store as _;
use oarlock_kvserver::{Level, Op};

use crate::store::{SingleReplicaStore, SlowCommands, op_of};

/// Commands whose permissions are checked in different ways.
const COMMANDS: [&str; 4] = ["SET a:1 v GET", "XINFO STREAM a", "PUBLISH a:1 m", "SORT a BY b*"];

pub(super) fn run(input: &[u8]) -> bool {
    let store = SingleReplicaStore::new(Level::HIGHEST, SlowCommands::Executed);
    let mut are_all_valid = true;
    for line in input.split(|byte| *byte == b'\n') {
        // A selector may also come as one argument.
        let words = line.split(|byte| *byte == b' ');
        are_all_valid &= set_user(&store, [line]) || set_user(&store, words);
    }
    let Some(user) = user_of(&store) else { return false };

    let get_of_input = Op::Get { key: input.into() };
    for mut op in COMMANDS.map(op_of).into_iter().chain([get_of_input]) {
        let denial = user.authorize(&mut op).err();
        assert!(denial.is_none_or(|denial| !denial.describe(&user).is_empty()));
    }

    let restored = store.replica.lock().check();
    assert_eq!(restored.settings().users(), store.settings().users());

    let listed = format!("reset {user}");
    assert!(set_user(&store, listed.split(' ').map(str::as_bytes)), "`{listed}` is refused");
    assert_eq!(user_of(&store), Some(user));
    are_all_valid
}

/// Returns whether the store has accepted the rules.
fn set_user<'a>(store: &SingleReplicaStore, rules: impl IntoIterator<Item = &'a [u8]>) -> bool {
    let mut words: Vec<&[u8]> = vec![b"ACL", b"SETUSER", b"u"];
    words.extend(rules);
    store.ask(&words).is_ok()
}

fn user_of(store: &SingleReplicaStore) -> Option<Arc<User>> {
    store.settings().users().get(b"u").cloned()
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let hash = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let seeds = [
        "on >a ~* &* +@all",
        "on >a ~a:* +@all -@dangerous\n>b <a",
        "+@all ~both* %R~read* %W~write* %RW~[a-c]? &a:*",
        "~a +get +mget (~b +mget +del)\nclearselectors",
        "(%R~a &b +@read)\noff",
        "+xinfo -xinfo|groups +get|k nocommands allcommands",
        "nopass allkeys allchannels\nresetpass resetkeys resetchannels",
        "skip-sanitize-payload reset ~ä",
        &format!("#{hash}\n!{hash}"),
    ];
    seeds.map(Vec::from).into()
}
