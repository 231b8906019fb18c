//! Tests of the commands on hashes. They list commands together with their expected replies.

use crate::collection::tests::TestStore;
use crate::operation::Protocol;

#[track_caller]
fn check(dialogue: &str) {
    TestStore::new().check(dialogue);
}

#[test]
fn a_small_hash_keeps_insertion_order_and_is_deleted_with_its_last_field() {
    check(
        "HSET k b 1 a 2 b 3; HMSET k c 44; HSETNX k a 5; HSETNX k d 6 => :2 +OK :0 :1
         HKEYS k; HVALS k => *4 $1 b $1 a $1 c $1 d *4 $1 3 $1 2 $2 44 $1 6
         HGET k a; HMGET k x b; HMGET j x; HSTRLEN k c; HEXISTS k x => $1 2 *2 $-1 $1 3 *1 $-1 :2 :0
         HSCAN k 0 MATCH c COUNT 1; HLEN k => *2 $1 0 *2 $1 c $2 44 :4
         HDEL k a x b c; HGETALL k; HDEL k d; EXISTS k => :3 *2 $1 d $1 6 :1 :0
         HSET k a 1 b => -ERR wrong number of arguments for 'hset' command",
    );
}

#[test]
fn an_increment_that_fails_creates_no_key() {
    check(
        "HINCRBY k n 9223372036854775807; HINCRBY k n 1 => :9223372036854775807 -ERR increment or decrement would overflow
         HINCRBYFLOAT k f 0.1; HINCRBYFLOAT k f 0.2 => $3 0.1 $3 0.3
         HINCRBY k f 1 => -ERR hash value is not an integer
         HSET k t x; HINCRBYFLOAT k t 1 => :1 -ERR hash value is not a float
         HINCRBYFLOAT j f inf; EXISTS j => -ERR value is NaN or Infinity :0
         SET s v; HINCRBYFLOAT s f x => +OK -ERR value is not a valid float",
    );
}

#[test]
fn pairs_are_nested_in_resp3_only() {
    let mut store = TestStore::new();
    store.check(
        "HSET k a 1; HRANDFIELD k -2 WITHVALUES => :1 *4 $1 a $1 1 $1 a $1 1
         HRANDFIELD k; HRANDFIELD k 5; HRANDFIELD j; HRANDFIELD j 1 => $1 a *1 $1 a $-1 *0
         HRANDFIELD k -9223372036854775807 WITHVALUES => -ERR value is out of range",
    );
    store.protocol = Protocol::Resp3;
    store.check(
        "HRANDFIELD k 1 WITHVALUES; HGETALL k; HGETALL j => *1 *2 $1 a $1 1 %1 $1 a $1 1 %0",
    );
}

#[test]
fn keyspace_notifications_match_redis() {
    let mut store = TestStore::new();
    store.check("CONFIG SET notify-keyspace-events KA; HSETNX k a 1; HSETNX k a 2; HDEL k x");
    store.check("HINCRBY k a 1; HINCRBYFLOAT k a 1; HDEL k a");
    let events = ["hset", "hincrby", "hincrbyfloat", "hdel", "del"];
    assert_eq!(store.messages(), events.map(|event| format!("__keyspace@0__:k {event}")));
}
