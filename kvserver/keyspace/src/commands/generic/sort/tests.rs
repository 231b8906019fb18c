//! Tests of `SORT`. Each test lists commands together with their expected replies.

use crate::bytes::Bytes;
use crate::collection::tests::TestStore;
use crate::commands::{DATA_COMMANDS, Scope};
use crate::key::key_slot;
use crate::operation::OpError;

#[track_caller]
fn check(dialogue: &str) {
    TestStore::new().check(dialogue);
}

#[test]
fn elements_are_sorted_as_numbers_or_as_texts() {
    check(
        "RPUSH k 10 9 -0 1e0 0; SORT k => :5 *5 $2 -0 $1 0 $3 1e0 $1 9 $2 10
         SORT_RO k ALPHA DESC LIMIT 1 2; SORT k LIMIT 9 1; SORT j => *2 $3 1e0 $2 10 *0 *0
         RPUSH k x; SORT k LIMIT 0 0 => :6 -ERR One or more scores can't be converted into double
         SORT_RO k STORE j; SET s v; SORT s => -ERR syntax error +OK -WRONGTYPE Operation against a key holding the wrong kind of value",
    );
}

#[test]
fn sort_patterns_look_up_strings_and_hash_fields() {
    check(
        "SADD k a b c; MSET wa 2 wb -1 a-> x; HSET ha f 1; HSET hc f 0; SET hb v
         SORT k BY w* => *3 $1 b $1 c $1 a
         SORT k BY h*->f ALPHA GET # GET h*->f => *6 $1 b $-1 $1 c $1 0 $1 a $1 1
         SORT k BY w* LIMIT 2 -1 GET *-> GET wa => *2 $1 x $-1",
    );
}

#[test]
fn a_constant_pattern_keeps_the_order_of_lists_and_sorted_sets() {
    check(
        "RPUSH k c a b; SORT k BY none DESC LIMIT 1 5 => :3 *2 $1 a $1 c
         ZADD z 1 c 2 a 3 b; SORT z BY none DESC LIMIT 0 2 => :3 *2 $1 b $1 a
         SADD s c a b; SORT s BY none => :3 *3 $1 a $1 b $1 c",
    );
}

#[test]
fn the_stored_result_replaces_its_key_or_deletes_it() {
    check(
        "SADD k 2 1; EXPIRE k 9; SORT k GET # GET x* STORE k; TTL k => :2 :1 :4 :-1
         LRANGE k 0 -1; SORT j STORE k; EXISTS k => *4 $1 1 $0  $1 2 $0 :0 :0",
    );
}

#[test]
fn a_sharded_store_accepts_only_sort_patterns_that_stay_in_the_slot() {
    let scope = |line: &str| {
        let arguments: Vec<_> = line.split(' ').map(Bytes::from).collect();
        DATA_COMMANDS.resolve(&arguments).unwrap().scope(0, &arguments)
    };
    for options in ["BY none GET #", "BY {k}* GET a{k}:*->f", "STORE j STORE {k}j", "GET STORE ASC"]
    {
        assert_eq!(
            scope(&format!("SORT k {options}")),
            Ok(Scope::Slot(key_slot(b"k"))),
            "{options}"
        );
    }
    for options in ["BY k*", "GET *{k}", "GET {k*}", "GET {}{k}*", "LIMIT 0 1 GET {j}*"] {
        assert_eq!(
            scope(&format!("SORT_RO k {options}")),
            Err(OpError::PatternLeavesSlot),
            "{options}"
        );
    }
    assert_eq!(scope("SORT k STORE {k}j STORE j"), Err(OpError::CrossSlot));
}
