//! The notifications of the commands on strings and on keys.

use crate::collection::tests::TestStore;
use crate::execute::execute;
use crate::operation::{Condition, Expiry, Op};

fn store_notifying(letters: &str) -> TestStore {
    let mut store = TestStore::new();
    store.check(&format!("CONFIG SET notify-keyspace-events {letters} => +OK"));
    store
}

/// The events since the last call, as `event:key`, with `@db` outside database 0.
fn events(store: &mut TestStore) -> String {
    let shorten = |message: String| {
        let (db, rest) = message.strip_prefix("__keyevent@").unwrap().split_once("__:").unwrap();
        format!("{}@{db}", rest.replace(' ', ":")).replace("@0", "")
    };
    store.messages().into_iter().map(shorten).collect::<Vec<_>>().join(" ")
}

#[test]
fn commands_send_the_events_of_redis_in_its_order() {
    let mut store = store_notifying("EAn");
    for (commands, expected) in [
        ("SET a 1; SET a 2 NX; SET a 2 EX 9", "new:a set:a set:a expire:a"),
        ("SET a 3 KEEPTTL; PERSIST a; PERSIST a", "set:a persist:a"),
        ("GETEX a EX 9; GETEX a PERSIST; GETEX a; GETEX a PXAT 1", "expire:a persist:a del:a"),
        ("MSET a 1 b 2; MSETNX a 1 c 2", "new:a set:a new:b set:b"),
        ("DECR a; INCRBYFLOAT a 1; APPEND a 1", "incrby:a incrbyfloat:a append:a"),
        ("SETRANGE c 1 x; GETSET c 1; GETDEL c", "new:c setrange:c set:c del:c"),
        ("SETBIT c 1 1; SETBIT c 1 1; BITFIELD c SET u1 1 1", "new:c setbit:c"),
        ("BITFIELD c SET u1 1 0; BITOP OR c a; BITOP OR c none", "setbit:c set:c del:c"),
        ("RENAME a c; RENAMENX c b; RENAME c c", "new:c rename_from:a rename_to:c"),
        ("COPY c b; COPY c b REPLACE; COPY c d DB 1", "copy_to:b new:d@1 copy_to:d@1"),
        ("MOVE c 1; SWAPDB 1 2", "new:c@1 move_from:c move_to:c@1"),
        ("EXPIRE b 9; EXPIRE b 1 GT; EXPIRE b -1; EXPIRE b 9", "expire:b del:b"),
        ("RPUSH l x; PEXPIRE l 5; 6", "new:l rpush:l expire:l expired:l"),
        ("SETNX a 1; DEL a a none; FLUSHALL", "new:a set:a del:a"),
    ] {
        // The store's Unix time begins at 0, and `PXAT 1` must lie in the past.
        store.check(&format!("1; {commands}"));
        assert_eq!(events(&mut store), expected, "{commands}");
    }
}

#[test]
fn typed_operations_send_the_events_of_their_commands() {
    let mut store = store_notifying("EA");
    let expire = |expiry| Op::Expire { key: "a", condition: Condition::Always, expiry };
    let ops = [
        Op::Put { key: "a", value: "1" },
        expire(Expiry::Never),
        expire(Expiry::AfterMillis(5)),
        Op::DelIf { key: "a", condition: Condition::Equals("1") },
    ];
    execute(store.data(), &ops);
    assert_eq!(events(&mut store), "set:a expire:a del:a");
}

#[test]
fn an_expired_key_that_is_written_before_its_sweep_sends_one_expired_event() {
    let mut store = store_notifying("Exn");
    store.check("SET a 1 PX 5");
    store.keyspace.clock.micros += 6000;
    store.check("APPEND a 1; 1");
    assert_eq!(events(&mut store), "new:a expired:a new:a");
}
