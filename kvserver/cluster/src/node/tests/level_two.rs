//! Checks that at feature level 2, two groups produce the same log entries, replies and snapshots as release 0.2.0.

use super::seeded::Run;
use super::*;

const SEED: u64 = 2;

const COMMANDS: &str = "RPUSH @list % % %; RPUSH @list % % %; BLPOP @list 0; LRANGE @list 0 1; \
    HSET @hash # % # %; HDEL @hash #; SADD @set % %; SPOP @set; ZADD @zset # % # %; BZPOPMIN @zset 0; \
    XADD @stream * job %; XGROUP CREATE @stream g 0 MKSTREAM; XREADGROUP GROUP g ann STREAMS @stream >; \
    SET @text# % PX 300; PEXPIRE @hash 5000; COPY @list @copy REPLACE; DEL @copy; INCR @count; \
    PUBLISH news #; GEOADD @places 13 38 #";

/// Sends a truncated command. A leader of release 0.2.0 appended such a command without checking it, so an existing log
/// may contain one.
fn send_cut_command(run: &mut Run) {
    let mut call = codec::encode(&ShardCommand::Broadcast(increment(TAG))).unwrap();
    call.pop();
    let answers = run.send(FIRST, vec![Op::Sharded { writes: true, call: call.into() }]);
    assert_eq!(*answers, [Answer::Nil]);
}

#[test]
fn the_entries_answers_and_snapshots_of_two_groups_are_as_released() {
    let mut run = Run::new(SEED, COMMANDS);
    run.send(FIRST, vec![increment(TAG)]);
    for group in [FIRST, SECOND] {
        run.apply(group, &Request::raise_level(Level::TWO));
    }
    run.configure("CONFIG SET maxmemory 1gb redeliver-pops all");
    run.configure("ACL SETUSER shop on nopass ~shop:* +@read");
    run.move_and_withdraw(send_cut_command);

    run.assert_reached(&[]);
    assert_eq!(run.digest.0, 0x2b54_9fe0_cb76_5037, "seed {SEED}");
}
