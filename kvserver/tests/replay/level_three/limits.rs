//! Replay tests of the limits on slow commands: the size limits that depend on the members' memory, the extra work
//! budget that existing data earns, the costs of large scripts and functions, and bulk operations.

use std::assert_matches;

use oarlock_kvserver::sharding::Maintenance;
use oarlock_kvserver::{Batch, ClientId, Op, Request};

use super::scene::{Scene, Sent, command, show};

/// Costs 2000 steps, and takes little time.
const BURN: &str = "redis.log(redis.LOG_DEBUG, '')";

#[test]
fn limits_that_follow_the_memory_of_the_members_replay_as_released() {
    let mut scene = Scene::new();
    for mebibytes in [0, 256, 512, 544, 1024, 8192, 65_536, 1 << 20] {
        scene.maintenance(&Maintenance::MemberMemory(mebibytes << 20));
        scene.check("CONFIG GET *", "maxmemory");
        scene.check("SETRANGE long 536870912 x", "exceeds maximum allowed size");
        for name in [
            "proto-max-bulk-len",
            "client-query-buffer-limit",
            "reply-max-bytes",
            "script-max-memory",
            "command-max-memory",
        ] {
            let lines = ["200mb", "512mb", "1gb"].map(|value| format!("CONFIG SET {name} {value}"));
            let mut ops: Vec<_> = lines.iter().map(|line| command(line)).collect();
            ops.extend(
                [format!("CONFIG GET {name}"), format!("CONFIG SET {name} 0")]
                    .map(|line| command(&line)),
            );
            scene.send(Sent::InBatch, ops);
        }
    }

    // A limit that the operator has chosen falls with the memory.
    scene.check("CONFIG SET proto-max-bulk-len 512mb", "+OK");
    scene.maintenance(&Maintenance::MemberMemory(544 << 20));
    scene.check("CONFIG GET proto-max-bulk-len", "6291456");
    scene.check("CONFIG SET proto-max-bulk-len 7mb", "needs 560 MiB");
    assert_eq!(scene.digest(), 0x30a5_cf64);
}

#[test]
fn values_beyond_the_floor_of_their_limit_replay_as_released() {
    let mut scene = Scene::new();
    scene.check("SETRANGE long 4194304 x", "4194304 bytes");
    scene.check("SET <65537> 1", "65536 bytes");
    scene.check("KEYS <1025>", "1024 bytes");
    scene.maintenance(&Maintenance::MemberMemory(544 << 20));
    scene.check("SETRANGE long 5242879 x", ":5242880");
    scene.check("APPEND long x", "5242880 bytes");
    scene.check_sent(Sent::InBatch, "GETRANGE long 0 4194304", "NeedsSlowSlot");
    scene.check("EVAL `return #redis.call('get', 'long')` 0", ":5242880");
    scene.check(&format!("MGET{}", " long".repeat(11)), "(reply-max-bytes)");

    let elements = "local long = redis.call('get', 'long') return redis.call('xadd', 'stream', '*', long, long, 1, long)";
    scene.check(&format!("EVAL `{elements}` 0"), "element exceeds");
    scene.check("DEL long", ":1");
    assert_eq!(scene.digest(), 0xd502_e1e3);
}

#[test]
fn commands_that_exceed_their_work_limit_replay_as_released() {
    let mut scene = Scene::new();
    scene.check("CONFIG SET backlog-max-steps 0 script-max-steps 75000000", "+OK");
    scene.check("SET key 1", "+OK");

    // A pattern costs many steps, and takes little time.
    let scans = "local pattern = '[' .. string.rep('a', 1022) .. ']' \
        for _ = 1, 10000 do redis.call('keys', pattern) end return 'done'";
    let answers = scene.send(Sent::Alone, vec![Op::eval::<&str>(scans, &[], &[]); 2]);
    assert!(
        show(&answers[0]).contains("done") && show(&answers[1]).contains("TooManySteps"),
        "{answers:?}"
    );

    scene.check(
        "EVAL `local text = string.rep('x', 1e6) local all = {} for n = 1, 70 do all[n] = text end \
        return redis.call('exists', unpack(all))` 0",
        "TooManyBytes",
    );
    let greedy = "EVAL `local part = string.rep('x', 1e6) local all = {} for n = 1, 99 do all[n] = part .. n end` 0";
    scene.check(greedy, "bytes of memory");
    assert_eq!(scene.digest(), 0xc25e_f367);
}

#[test]
fn scripts_that_share_the_steps_of_a_request_replay_as_released() {
    let mut scene = Scene::new();
    scene.check("CONFIG SET backlog-max-steps 0 script-max-steps 1000000", "+OK");
    let mut ops = vec![command(&format!("EVAL `while true do {BURN} end` 0")); 6];
    ops.push(command("EVAL `return 'short'` 0"));

    let answers = scene.send(Sent::Alone, ops.clone());
    assert!(
        show(&answers[5]).contains("TRYAGAIN") && show(&answers[6]).contains("short"),
        "{answers:?}"
    );
    let answers = scene.send(Sent::AsTransaction, ops);
    assert!(show(&answers[0]).contains("TransactionTooManyScriptSteps"), "{answers:?}");
    assert_eq!(scene.digest(), 0xba82_e7ae);
}

#[test]
fn the_extra_budget_from_a_backlog_replays_as_released() {
    let mut scene = Scene::new();
    scene.maintenance(&Maintenance::MemberMemory(1 << 30));
    let fill = "for n = 1, 1000 do redis.call('rpush', 'jobs', string.rep(n, 20)) redis.call('set', n, n) end \
        return redis.call('setrange', 'text', 99999, 'x')";
    scene.check(&format!("EVAL `{fill}` 0"), ":100000");
    scene.check("CONFIG SET script-max-steps 1000000", "+OK");

    let drain = format!("EVAL `while redis.call('lpop', 'jobs') do {BURN} end return 'drained'` 0");
    let visit =
        format!("EVAL `for n = 1, 1000 do redis.call('get', n) {BURN} end return 'visited'` 0");
    for (steps, expected) in [(0, "steps"), (500_000, "steps"), (6_000_000_000_u64, "visited")] {
        scene.check(&format!("CONFIG SET backlog-max-steps {steps}"), "+OK");
        scene.check(&visit, expected);
    }
    scene.check_sent(Sent::Alone, &visit, "visited");

    // A script earns extra work budget for existing data that it accesses, but only once, and not for data that it has
    // written itself. It may spend only a part of that extra budget on Lua code that runs no commands.
    for endless in [
        format!("while true do redis.call('get', 'text') {BURN} end"),
        format!(
            "for n = 1, 1e9 do redis.call('set', 'new' .. n, n) redis.call('get', 'new' .. n) {BURN} end"
        ),
        format!("redis.call('lrange', 'jobs', 0, -1) while true do {BURN} end"),
    ] {
        scene.check(&format!("EVAL `{endless}` 0{}", " <100>".repeat(40)), "nothing was done");
    }
    scene.check_sent(Sent::InBatch, &drain, "NeedsSlowSlot");
    scene.check(&drain, "drained");
    assert_eq!(scene.digest(), 0x6593_30b9);
}

#[test]
fn costs_of_large_scripts_and_functions_replay_as_released() {
    let mut scene = Scene::new();
    // The cost of long string literals grows with the square of their number. In this test it grows beyond the discount
    // for cached code.
    for lines in [10, 1000, 4600] {
        let body = format!("text = '{}'\n", "x".repeat(44)).repeat(lines);
        let unused = format!("local function unused(text)\n{body}end");

        // The second run finds the script in the cache.
        for _ in 0..2 {
            scene.check(&format!("EVAL `{unused} return 'ran'` 0"), "ran");
        }
        let library = format!(
            "#!lua name=large\n{unused} redis.register_function('run', function() return 'ran' end)"
        );
        scene.check(&format!("FUNCTION LOAD REPLACE `{library}`"), "large");
        scene.check("FCALL run 0", "ran");
        scene.send(Sent::InBatch, vec![command("FCALL run 0"), command("FUNCTION DUMP")]);
    }

    scene.check("CONFIG SET script-max-steps 1000000", "+OK");
    let endless = format!("FUNCTION LOAD `#!lua name=endless\nwhile true do {BURN} end`");
    scene.check_sent(Sent::InBatch, &endless, "NeedsSlowSlot");
    scene.check(&endless, "FUNCTION LOAD timeout");

    // The libraries must fit into `maxmemory`.
    scene.check("CONFIG SET maxmemory 100000", "+OK");
    scene.check("SET key 1", "OutOfMemory");
    scene.check("FUNCTION FLUSH", "+OK");
    scene.check("SCRIPT FLUSH", "+OK");
    assert_eq!(scene.digest(), 0x5a63_a340);
}

#[test]
fn work_in_bulk_replays_as_released() {
    let mut scene = Scene::new();
    let fill = "for n = 1, 2500 do local long = n .. string.rep('x', 400) redis.call('rpush', 'list', n) \
        redis.call('sadd', 'set', long) redis.call('zadd', 'zset', n, n) redis.call('xadd', 'stream', n, 'job', n) end \
        return 'filled'";
    scene.check(&format!("EVAL `{fill}` 0"), "filled");
    for (line, expected) in [
        ("SUNIONSTORE copy set", ":2500"),
        ("ZUNIONSTORE copy 1 set", ":2500"),
        ("SORT set ALPHA STORE copy", ":2500"),
        ("LTRIM copy 255 -1", "+OK"),
        ("LTRIM copy 256 -1", "+OK"),
        ("LTRIM copy 300 -1500", "+OK"),
        ("DEL set", ":1"),
        ("LTRIM list 1000 -1000", "+OK"),
        ("ZREMRANGEBYRANK zset 100 400", ":301"),
        ("ZREMRANGEBYSCORE zset 0 2200", ":1899"),
        ("XTRIM stream MAXLEN 2200", ":300"),
        ("XTRIM stream MAXLEN 10", ":2190"),
    ] {
        scene.check(line, expected);
    }
    assert_eq!(scene.digest(), 0xb611_27f6);
}

#[test]
fn trims_that_copy_the_rest_of_a_stream_replay_as_released() {
    let mut scene = Scene::new();
    let fill = "for n = 1, 10320 do redis.call('xadd', 'stream', n, 'job', n) end return 'filled'";
    scene.check(&format!("EVAL `{fill}` 0"), "filled");

    // `XTRIM` copies the remaining entries instead of deleting the others if it removes at least 10,000 entries, and at
    // least 32 for each entry that remains. These cases are on both sides of those thresholds.
    for (removed_before, kept) in [(311, 10), (310, 10), (0, 313), (0, 312)] {
        scene.check("COPY stream copy REPLACE", ":1");
        scene.check(&format!("XTRIM copy MINID {}", removed_before + 1), ":");
        scene.check(
            &format!("XTRIM copy MAXLEN {kept}"),
            &format!(":{}", 10_320 - removed_before - kept),
        );
    }
    assert_eq!(scene.digest(), 0x0ca5_1d83);
}

#[test]
fn streams_that_are_read_in_portions_replay_as_released() {
    const READS: usize = 50;

    let mut scene = Scene::new();
    scene.send(Sent::InSlowSlot, vec![command("XADD stream * job <65536>"); 16]);
    let line = format!("XREAD STREAMS{}{}", " stream".repeat(READS), " 0".repeat(READS));
    scene.check_sent(Sent::InBatch, &line, "NeedsSlowSlot");
    scene.check(&line, "stream\r\n*2\r\n");
    scene.check("DEL stream", ":1");
    assert_eq!(scene.digest(), 0xf269_1942);
}

fn request_of_new_client(scene: &Scene, ops: Vec<Op>) -> Request {
    let born = scene.store.index();
    Request { client: ClientId { born, nonce: born }, seq: 1, acked_below: 0, ops }
}

#[test]
fn answers_that_the_sessions_cannot_keep_replay_as_released() {
    let mut scene = Scene::new();
    scene.check("SETRANGE long 999999 x", ":1000000");

    // All sessions together keep 16 MiB.
    let mut reads = Vec::new();
    for _ in 0..18 {
        let read = request_of_new_client(&scene, vec![command("GET long")]);
        scene.store.apply(&read).unwrap();
        reads.push(read);
    }
    let kept: Vec<_> = reads[..4].iter().map(|read| scene.store.apply(read).map(drop)).collect();
    assert_matches!(kept[..], [Err(_), .., Ok(())], "{kept:?}");

    // The result of the last slow command is kept outside the session table.
    scene.maintenance(&Maintenance::MemberMemory(1 << 30));
    let mut turn = Batch::default();
    turn.takes_slow_slot = true;
    turn.push(1, false);
    let long = request_of_new_client(
        &scene,
        vec![command(&format!("MGET{}", " long".repeat(17))), Op::Batch(turn)],
    );
    let first = scene.store.apply(&long);
    assert!(first.is_ok() && scene.store.apply(&long) == first);

    // These requests let the sessions drop their answers, which keeps the last snapshot short.
    for read in reads {
        drop(scene.store.apply(&Request { seq: 2, acked_below: 2, ops: Vec::new(), ..read }));
    }
    assert_eq!(scene.digest(), 0xbf44_3b95);
}
