//! Tests that function libraries survive flushes and restarts, stay within their limits, and give the same results
//! whether or not they are cached.

use super::add_and_store;
use crate::collection::tests::TestStore;
use crate::libraries::{LIBRARIES_STEPS_MAX, Libraries, Library};
use crate::{Level, Sharding, rdb};

const COUNTERS: &str = "#!lua name=counters
    local calls = 0
    redis.register_function('add', function(keys, args) return redis.call('incrby', keys[1], args[1]) end)
    redis.register_function('endless', function(keys) redis.call('del', keys[1]) while true do end end)
    redis.register_function{
        function_name = 'calls', flags = {'no-writes'}, description = 'counts',
        callback = function() calls = calls + 1 return calls end,
    }";

fn with_counters() -> TestStore {
    let mut store = TestStore::new();
    store.check("CONFIG SET script-max-steps 1000000");
    assert_eq!(store.call(["FUNCTION", "LOAD", COUNTERS]), "$8 counters");
    store
}

#[test]
fn libraries_survive_a_flush_and_a_restart_and_are_copied_to_other_groups() {
    let mut store = with_counters();
    let list = store.send("FUNCTION LIST WITHCODE");
    store.check("ACL SETUSER ann on; FLUSHALL; SCRIPT FLUSH");
    store.restart();
    assert_eq!(store.send("FUNCTION LIST WITHCODE"), list);

    for (level, count) in [(Level::TWO, 0), (Level::THREE, 3)] {
        let mut other = TestStore::at(level);
        other.keyspace.adopt_settings(store.keyspace.settings().clone());
        assert_eq!(other.keyspace.settings().function_count(), count);
    }
    store.check("FCALL ADD 1 k 5 => :5");
}

#[test]
fn no_result_depends_on_earlier_calls_or_on_the_cache() {
    let as_script = TestStore::new().call(["EVAL", COUNTERS, "0"]);
    let mut store = with_counters();
    assert_eq!(store.call(["EVAL", COUNTERS, "0"]), as_script);
    store.check("FCALL_RO calls 0; FCALL calls 0 => :1 :1");

    let slow = format!("{COUNTERS} for _ = 1, 2e6 do end");
    let refusal = store.call(["FUNCTION", "LOAD", "REPLACE", &slow]);
    assert!(refusal.contains("FUNCTION LOAD timeout"), "{refusal}");
    assert_eq!(TestStore::new().call(["FUNCTION", "LOAD", &slow]), "$8 counters");
    assert_eq!(store.call(["FUNCTION", "LOAD", "REPLACE", &slow]), refusal);
}

#[test]
fn a_function_has_the_limits_of_a_script() {
    let mut store = with_counters();
    store.check("SET k 1");
    assert!(store.send("FCALL endless 1 k").contains("nothing was done"));
    store.check("GET k; CONFIG SET maxmemory 1; FCALL calls 0 => $1 1 +OK :1");
    assert!(store.send("FCALL add 1 new 1").starts_with("-OOM"));
    let longer = format!("{COUNTERS}\n-- more");
    assert!(store.call(["FUNCTION", "LOAD", "REPLACE", &longer]).starts_with("-OOM"));
    store.check("FLUSHALL; FUNCTION FLUSH");
    assert!(store.call(["FUNCTION", "LOAD", COUNTERS]).starts_with("-OOM"));
}

#[test]
fn a_library_that_is_refused_changes_nothing() {
    let mut store = with_counters();
    let before = store.keyspace.settings().clone();
    for (name, code, error) in [
        ("counters", "redis.call('ping')", "nonexistent global variable 'call'"),
        ("counters", "x = 1", "readonly table"),
        (
            "counters",
            "local s = ('x'):rep(9e6) redis.register_function('f', function() return s end)",
            "takes over",
        ),
        ("counters", "redis.register_function(('x'):rep(3e5), function() end)", "shorten them"),
        ("other", "redis.register_function('ADD', function() end)", "Function ADD already exists"),
    ] {
        let reply =
            store.call(["FUNCTION", "LOAD", "REPLACE", &format!("#!lua name={name}\n{code}")]);
        assert!(reply.contains(error), "{code}: {reply}");
        assert_eq!(*store.keyspace.settings(), before);
    }

    let padding = " ".repeat(250_000);
    let mut replies = (0..9).map(|nth| {
        let code = format!(
            "#!lua name=l{nth}\nredis.register_function('f{nth}', function() end){padding}"
        );
        store.call(["FUNCTION", "LOAD", &code])
    });
    assert_eq!(replies.position(|reply| reply.contains("all libraries together")), Some(8));
}

#[test]
fn a_library_may_be_longer_than_a_script() {
    let body = "sum = sum + redis.call('incr', keys[1])\n".repeat(50);
    let library_of = |functions: usize| {
        let registrations = (0..functions).map(|nth| {
            format!("redis.register_function('f{nth}', function(keys) local sum = 0 {body} return sum end)")
        });
        format!("#!lua name=long\n{}", registrations.collect::<Vec<_>>().join("\n"))
    };

    let mut store = TestStore::new();
    assert_eq!(store.call(["FUNCTION", "LOAD", &library_of(500)]), "$4 long");
    store.restart();
    store.check("FCALL f499 1 k => :1275");
    let refusal = store.call(["FUNCTION", "LOAD", "REPLACE", &library_of(510)]);
    assert_eq!(refusal, "-ERR the library exceeds 1048576 bytes; split it up");
}

#[test]
fn a_call_is_charged_a_fraction_of_the_library_load_unless_the_load_is_very_slow() {
    for (steps, is_cheap) in [(2_000_000, true), (5_000_000, false)] {
        let mut store = TestStore::new();
        let slow = format!("{COUNTERS} for _ = 1, {steps} do end");
        assert_eq!(store.call(["FUNCTION", "LOAD", &slow]), "$8 counters");
        store.check("CONFIG SET script-max-steps 1000000");
        assert_eq!(store.send("FCALL calls 0") == ":1", is_cheap, "{steps} steps");
        assert!(
            store.call(["FUNCTION", "LOAD", "REPLACE", &slow]).ends_with("raise script-max-steps")
        );
    }
}

#[test]
fn repeating_a_library_change_succeeds_only_in_a_sharded_store() {
    let mut store = with_counters();
    let payload = rdb::dump_libraries(&store.data()).unwrap();
    let restore = [&b"FUNCTION"[..], b"RESTORE", &payload];
    assert_eq!(store.call(restore), "-ERR Library counters already exists");

    store.keyspace.set_sharding(Sharding { is_on: true, ..Sharding::default() });
    store.check("FUNCTION DELETE counters; FUNCTION DELETE counters");
    assert_eq!([store.call(restore), store.call(restore)], ["+OK", "+OK"]);
    assert_eq!(store.call(["FUNCTION", "LOAD", COUNTERS]), "$8 counters");
    assert!(store.call(["FUNCTION", "LOAD", &format!("{COUNTERS} ")]).contains("already exists"));
}

#[test]
fn libraries_are_refused_if_loading_them_all_exceeds_the_step_limit_of_a_restore() {
    let new = ["a", "b"].map(|name| Library {
        name: name.into(),
        code: Vec::new(),
        load_steps: LIBRARIES_STEPS_MAX / 2 + 1,
        functions: Vec::new(),
    });
    let added = add_and_store(&mut TestStore::new().data(), Libraries::default(), new.into());
    assert!(added.unwrap_err().message().contains("steps to load"));
}
