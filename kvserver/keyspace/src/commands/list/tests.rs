//! Tests of the commands on lists. They list commands together with their expected replies.

use crate::collection::tests::TestStore;

#[track_caller]
fn check(dialogue: &str) {
    TestStore::new().check(dialogue);
}

#[test]
fn pushes_and_pops_work_at_both_ends_and_the_last_pop_deletes_the_key() {
    check(
        "LPUSHX k a; RPUSH k b c; LPUSH k a 0; RPUSHX k d => :0 :2 :4 :5
         EXPIRE k 9; LPOP k; RPOP k 2; LPOP k 0; TTL k => :1 $1 0 *2 $1 d $1 c *0 :9
         LPOP k 9; EXISTS k; LPOP k; LPOP k 1 => *2 $1 a $1 b :0 $-1 *-1
         LPOP k -1 => -ERR value is out of range, must be positive
         LPOP k 1 1 => -ERR wrong number of arguments for 'lpop' command",
    );
}

#[test]
fn indexes_count_from_either_end() {
    check(
        "RPUSH k a b c; LINDEX k -1; LINDEX k 3; LINDEX k -4 => :3 $1 c $-1 $-1
         LRANGE k -9 1; LRANGE k 2 9; LRANGE k 2 1; LRANGE k 0 -4 => *2 $1 a $1 b *1 $1 c *0 *0
         LSET k -2 x; LTRIM k 1 -1; LRANGE k 0 -1 => +OK +OK *2 $1 x $1 c
         LSET k 2 x; LSET j 0 x => -ERR index out of range -ERR no such key",
    );
}

#[test]
fn elements_are_found_by_their_bytes() {
    check(
        "RPUSH k a b a a c a; LPOS k a RANK 2; LPOS k a RANK -2 COUNT 2 => :6 :2 *2 :3 :2
         LPOS k a COUNT 0 MAXLEN 3; LPOS k x; LPOS j a COUNT 1 => *2 :0 :2 $-1 *0
         LINSERT k AFTER b x; LINSERT k BEFORE y x; LINSERT j BEFORE a x => :7 :-1 :0
         LREM k -2 a; LRANGE k 0 -1 => :2 *5 $1 a $1 b $1 x $1 a $1 c
         LREM k 0 a; LRANGE k 0 -1 => :2 *3 $1 b $1 x $1 c",
    );
}

#[test]
fn a_move_takes_nothing_if_its_destination_has_another_type() {
    check(
        "RPUSH k a b; SET s v; LMOVE k s LEFT LEFT => :2 +OK -WRONGTYPE Operation against a key holding the wrong kind of value
         RPOPLPUSH k k; LMOVE k j RIGHT LEFT; BRPOPLPUSH k j 0; EXISTS k => $1 b $1 a $1 b :0
         LRANGE j 0 -1; RPOPLPUSH k s => *2 $1 b $1 a $-1",
    );
}

#[test]
fn a_blocking_command_tries_its_keys_in_order() {
    check(
        "RPUSH k a b c; BLPOP j k 0; BLMPOP 0.5 2 j k RIGHT COUNT 5 => :3 *2 $1 k $1 a *2 $1 k *2 $1 c $1 b
         BRPOP j k 0; LMPOP 1 k LEFT; BLMOVE k j LEFT LEFT 1 => *-1 *-1 $-1
         BLPOP k -1; BLPOP k 1e17 => -ERR timeout is negative -ERR timeout is out of range
         LMPOP 0 k LEFT; LMPOP 2 k LEFT => -ERR numkeys should be greater than 0 -ERR syntax error",
    );
}

#[test]
fn a_pop_whose_reply_exceeds_the_limit_removes_nothing() {
    let mut store = TestStore::new();
    let element = "x".repeat(4 << 20);
    (0..13).for_each(|_| _ = store.call(["RPUSH", "k", &element]));
    store.check("LPOP k 13; LLEN k => -ERR the reply would exceed 50331648 bytes, or too many keys are gone through; ask for less at a time :13");
}

#[test]
fn keyspace_notifications_match_redis() {
    let mut store = TestStore::new();
    store.check("CONFIG SET notify-keyspace-events KA; RPUSH k a; LREM k 0 x; RPOPLPUSH k j");
    let events = ["k rpush", "j lpush", "k rpop", "k del"];
    assert_eq!(store.messages(), events.map(|event| format!("__keyspace@0__:{event}")));
}

#[test]
fn a_full_store_refuses_new_elements_but_allows_moving_existing_ones() {
    let mut store = TestStore::new();
    store.check(
        "RPUSH k a b c d e; CONFIG SET maxmemory 1
         RPUSH k f => -OOM command not allowed when used memory > 'maxmemory'.
         LMOVE k j LEFT LEFT; BLMOVE k j LEFT LEFT 1; RPOPLPUSH k j; BRPOPLPUSH k j 1 => $1 a $1 b $1 e $1 d",
    );
    assert!(store.call(["RPOPLPUSH", "k", &"n".repeat(257)]).starts_with("-OOM"));
    if cfg!(feature = "scripts") {
        let fetch = "return redis.call('set', redis.call('rpoplpush', 'k', 'j') .. ':lock', 1)";
        assert_eq!(store.call(["EVAL", fetch, "0"]), "+OK");
    }
}
