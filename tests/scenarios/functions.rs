//! Tests of Redis function libraries (`FUNCTION`): in newly added groups, and in dumps.

use redis::Commands as _;

use crate::support::commands::{query, run_at};
use crate::support::processes::{Nodes, wait_for};

#[virtual_time::test]
fn a_new_group_gets_the_functions_and_the_times_of_fields() {
    let library = "#!lua name=sessions
        redis.register_function('open', function(keys, args)
            return redis.call('hsetex', keys[1], 'px', args[2], 'fields', 1, args[1], 'open')
        end)";
    let nodes = Nodes::start();
    let redis = &mut nodes.redis(1);
    redis::cmd("FUNCTION").arg("LOAD").arg(library).exec(redis).unwrap();

    let expiry_of =
        |redis: &mut _, key| query::<[u64; 1]>(redis, &format!("HPEXPIRETIME {key} FIELDS 1 long"));
    let expiries = ["a", "b"].map(|key| {
        assert_eq!(query(redis, &format!("FCALL open 1 {key} long 900000")), Ok(1));
        (key, expiry_of(redis, key).unwrap())
    });
    run_at(&nodes, 1, "group add");

    for (key, [before]) in expiries {
        let [after] = expiry_of(redis, key).unwrap();
        assert!(before.abs_diff(after) < 5000, "{key}: {before}, then {after}");
        assert_eq!(query(redis, &format!("FCALL open 1 {key} short 50")), Ok(1));
        wait_for("the field expires", || (redis.hlen(key) == Ok(1)).then_some(()));
    }

    query::<()>(redis, "FUNCTION DELETE sessions").unwrap();
    for key in ["a", "b"] {
        let error = query::<()>(redis, &format!("FCALL open 1 {key} long 1")).unwrap_err();
        assert!(error.to_string().contains("Function not found"), "{error}");
    }
}

#[virtual_time::test]
fn all_libraries_that_have_loaded_are_restored_and_their_steps_have_a_limit() {
    let nodes = Nodes::start();
    let redis = &mut nodes.redis(nodes.leader());
    query::<()>(redis, "FUNCTION LIST").unwrap();
    let load = |redis: &mut redis::Connection, nth: usize, steps: u32| {
        let code = format!(
            "#!lua name=l{nth}\nfor _ = 1, {steps} do end redis.register_function('f{nth}', function() end)"
        );
        redis::cmd("FUNCTION").arg("LOAD").arg(code).exec(redis)
    };
    load(redis, 0, 2_000_000).unwrap();
    let dump_of_first: Vec<u8> = query(redis, "FUNCTION DUMP").unwrap();
    (1..600).for_each(|nth| load(redis, nth, 50_000).unwrap());

    let dump: Vec<u8> = query(redis, "FUNCTION DUMP").unwrap();
    query::<()>(redis, "FUNCTION FLUSH").unwrap();
    query::<()>(redis, "CONFIG SET script-max-steps 1000000").unwrap();
    redis::cmd("FUNCTION").arg("RESTORE").arg(&dump).exec(redis).unwrap();
    assert_eq!(query(redis, "FUNCTION DUMP"), Ok(dump));

    // These loads are fast, because the library is cached. Each load must still be charged its full
    // cost against the limit of `script-max-steps`.
    let mut transaction = redis::pipe();
    for _ in 0..600 {
        transaction.atomic().cmd("FUNCTION").arg("RESTORE").arg(&dump_of_first).arg("FLUSH");
    }
    let error = transaction.exec(redis).unwrap_err();
    assert!(error.to_string().contains("all libraries together may take"), "{error}");
}
