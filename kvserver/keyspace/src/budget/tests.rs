//! Tests that a script earns extra budget (credit) by reading existing data, and that an endless loop earns none.

use crate::collection::tests::TestStore;

const TRIM: &str = "for _, id in ipairs(redis.call('lrange', 'done', 0, -1)) do
                        redis.call('hget', id, 'parent') redis.call('del', id, id .. ':log')
                    end
                    return redis.call('del', 'done')";

/// A store whose scripts have a million steps. Trimming its 10,000 finished jobs takes about five million.
fn store_with_history() -> TestStore {
    let mut store = TestStore::new();
    let fill =
        "for id = 1, 10000 do redis.call('rpush', 'done', id) redis.call('hset', id, 'a', 1) end";
    store.call(["EVAL", fill, "0"]);
    store.check("CONFIG SET script-max-steps 1000000");
    store
}

/// Whether a script that runs `first` and then repeats `body` can take `millions` million steps without being aborted.
fn reaches(store: &mut TestStore, first: &str, body: &str, millions: f64) -> bool {
    let seconds = millions / 25.0;
    let script = format!(
        "{first} local n = 0 while os.clock() < {seconds} do n = n + 1 {body} end return 1"
    );
    let reply = store.call(["EVAL", &script, "0"]);
    assert!(reply == ":1" || reply.contains("limit of steps"), "{reply}");
    reply == ":1"
}

#[test]
fn a_script_that_processes_a_backlog_gets_extra_steps_up_to_backlog_max_steps() {
    let mut store = store_with_history();
    store.check("CONFIG SET backlog-max-steps 1000000");
    assert!(store.call(["EVAL", TRIM, "0"]).contains("limit of steps"));

    store.check("DBSIZE; CONFIG SET backlog-max-steps 1000000000 => :10001 +OK");
    assert_eq!(store.call(["EVAL", TRIM, "0"]), ":1");
    store.check("DBSIZE => :0");
}

#[test]
fn a_script_earns_no_credit_from_its_own_writes_or_from_rereading_a_key() {
    let mut store = store_with_history();
    store.check("SETRANGE long 4000000 x");
    for body in [
        "",
        "redis.call('hget', 1, 'a')",
        "redis.call('strlen', 'long')",
        "redis.call('set', 'new' .. n, 1) redis.call('get', 'new' .. n)",
        "redis.call('rpush', 'list', ('x'):rep(500), n) redis.call('lpop', 'list')",
    ] {
        assert!(!reaches(&mut store, "", body, 1.1), "{body}");
    }
}

#[test]
fn a_loop_without_commands_gets_a_quarter_of_the_credit() {
    let mut store = store_with_history();
    let read = "redis.call('lrange', 'done', 0, -1)";
    assert!(reaches(&mut store, read, "", 5.0));
    assert!(!reaches(&mut store, read, "", 7.0));
}

#[test]
fn a_script_gets_extra_memory_only_for_existing_data_and_if_members_have_enough() {
    let mut store = TestStore::new();
    for key in 1..=20 {
        store.check(&format!("SETRANGE {key} {} x", 4_000_000 + key));
    }
    let hold =
        "local all = {} for key = 1, 20 do all[key] = redis.call('get', key) end return #all";
    assert!(store.call(["EVAL", hold, "0"]).contains("exceeded 67108864 bytes"));

    store.keyspace.set_member_memory(4 << 30);
    assert_eq!(store.call(["EVAL", hold, "0"]), ":20");
    let invent = "local all = {} for n = 1, 20 do all[n] = ('x'):rep(1000):rep(4000 + n) end";
    assert!(store.call(["EVAL", invent, "0"]).contains("bytes of memory"));
}

#[test]
fn credit_does_not_pay_for_many_copies_of_one_string() {
    let mut store = TestStore::new();
    store.call(["RPUSH", "list"].into_iter().chain(std::iter::repeat_n("x", 100_000)));
    let script = "redis.call('lrange', 'list', 0, -1) local text, all = ('x'):rep(2^20), {}
                  for n = 1, 100 do all[n] = text end return redis.call('exists', unpack(all))";
    assert!(store.call(["EVAL", script, "0"]).contains("may write or copy"));
}
