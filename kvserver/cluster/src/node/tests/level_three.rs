//! Checks that at feature level 3, two groups produce the same log entries, replies and snapshots as release 0.3.0. A
//! restore must also merge the groups into the same state as in that release.

use oarlock_keyspace::eviction::Choice;
use oarlock_keyspace::{Callers, LoginCheck};
use oarlock_kvserver::sharding::{Key, Maintenance};
use oarlock_kvserver::{Bytes, LeaseUpdate, VALUE_BYTES_MAX};

use super::seeded::{PAGE_BYTES, Run, STAYING_TAG, command, output_of};
use super::*;

const SEED: u64 = 3;

const COMMANDS: &str = "RPUSH @list % % %; RPUSH @list % % %; BLPOP @list 0; LRANGE @list 0 1; \
    HSETEX @hash PX 9#0 FIELDS 2 # % # %; HSET @hash # %; HPEXPIRE @hash 1#0 FIELDS 1 #; HPTTL @hash FIELDS 2 # #; \
    HSETEX @brief PX 1#0 FIELDS 1 # #; SADD @set % %; SPOP @set; ZADD @zset # % # %; BZPOPMIN @zset 0; \
    XADD @stream * job %; XGROUP CREATE @stream g 0 MKSTREAM; XREADGROUP GROUP g ann STREAMS @stream >; \
    SET @text# % PX 300; COPY @hash @copy REPLACE; DEL @copy; INCR @count; PUBLISH news #; \
    GEOADD @places 13.# 38 #; XDELEX @stream IDS 1 1-#";

/// What the log must reach besides the cases of every level.
const CASES: [&str; 7] = [
    "a caller that has lost a right",
    "a full group",
    "a library at the new group",
    "a merge during a move",
    "a reset",
    "an eviction",
    "an expiring field at the new group",
];

pub(super) fn raise(run: &mut Run, level: Level) {
    for group in [FIRST, SECOND] {
        run.apply(group, &Request::raise_level(level));
    }
}

/// Executes one command on a key with the hash tag `TAG`, and returns the reply.
pub(super) fn execute(run: &mut Run, group: GroupId, op: Op) -> Answer {
    run.call(group, &ShardCommand::Ops { ops: vec![(tag_slot(), op)], request_id: None }).answers()
        [0]
    .clone()
}

/// Gives the first group a library of functions. A build without scripts cannot load one, so the library comes with
/// the settings, as it does to all other groups.
fn adopt_library(run: &mut Run) {
    let text = |text: &str| [&(text.len() as u32).to_le_bytes(), text.as_bytes()].concat();
    let code = "#!lua name=shop\nredis.register_function('one', function() return 1 end)";
    let (mark, load_steps, has_description) = (vec![255], vec![99], vec![0]);
    let record = [
        mark,
        text("shop"),
        text(code),
        load_steps,
        text("one"),
        text(""),
        has_description,
        text(""),
    ];

    let changes = run.replica(FIRST).machine.settings().changes() + 1;
    let settings = (changes, Vec::<u64>::new(), vec![Bytes::from(record.concat())]);
    let encoded = codec::encode_as::<ShardCommand>(&settings).unwrap();
    run.call(
        FIRST,
        &ShardCommand::AdoptSettings(codec::decode_as::<ShardCommand, _>(&encoded).unwrap()),
    );
}

/// Occasionally writes log entries that exist only from feature level 3 on. It is also called during slot migrations.
fn take_step_of_level_three(run: &mut Run) {
    let group = run.random.pick(&[FIRST, SECOND]);
    match run.random.below(12) {
        0 => evict(run, group),
        1 => {
            let timestamp = run.timestamp();
            run.apply(group, &Maintenance::<Bytes>::Stall(timestamp));
        }
        2..=4 => _ = run.apply(group, &Maintenance::<Bytes>::Resume),
        5 | 6 => {
            let Some(&receipt) = run.receipts.last() else { return };
            let update = run.random.pick(&[LeaseUpdate::Extend, LeaseUpdate::Reset]);
            let answer = execute(run, group, Op::UpdateLease { receipt, update });
            run.mark_if("a reset", update == LeaseUpdate::Reset && answer == Answer::Integer(1));
        }
        7 if run.random.chance(1, 3) => merge(run),
        _ => {}
    }
}

/// Lowers `maxmemory` briefly, so that the group evicts keys with either of the test's hash tags. A group does not
/// evict keys in slots that it is still receiving or already deleting.
fn evict(run: &mut Run, group: GroupId) {
    run.configure("CONFIG SET maxmemory 2000 maxmemory-policy noeviction");
    let answer = execute(run, group, command(&format!("SADD {TAG}set refused")));
    run.mark_if("a full group", answer == Answer::Error(OpError::OutOfMemory));

    run.configure("CONFIG SET maxmemory-policy allkeys-lru");
    let names = [TAG, STAYING_TAG].map(|tag| ["set", "places"].map(|name| format!("{tag}{name}")));
    let victims = names.as_flattened().iter().map(|name| (Key::new(0, name.as_bytes(), None), 0));
    run.apply(
        group,
        &Maintenance::<Bytes>::Evict(Choice::new(victims.collect(), 1000, false, false)),
    );
    let evicted = run.replica(group).machine.key_counts().evicted;
    run.mark_if("an eviction", evicted > 0);
    run.configure("CONFIG SET maxmemory 1gb");
}

/// Merges the current logs of the two groups, as a restore does, and adds the resulting state to the digest.
fn merge(run: &mut Run) {
    let [first, second] =
        [FIRST, SECOND].map(|id| Replayed::new(id, None, &run.replica(id).log).unwrap());
    let is_moving =
        first.has_whole(tag_slot()) && !second.keyspace().sharding().foreign_slots.is_empty();
    run.mark_if("a merge during a move", is_moving);

    let mut merged = new_machine(FIRST);
    merged.replace_by_snapshot(&first.merge(vec![second]).snapshot).unwrap();
    run.digest.write(&merged.to_bytes());
}

/// Reads the data that has migrated to the second group. Also sends that group a command whose permissions were checked
/// against an older version of the ACL.
fn use_new_group(run: &mut Run) {
    let answer = execute(run, SECOND, command(&format!("HTTL {TAG}lasting FIELDS 1 field")));
    run.mark_if(
        "an expiring field at the new group",
        matches!(answer, Answer::Reply(it) if it.starts_with(b"*1\r\n:8")),
    );

    let settings = run.replica(SECOND).machine.settings().clone();
    run.mark_if("a library at the new group", settings.function_count() == 1);

    let caller =
        settings.users().get(b"shop").unwrap().as_caller(settings.changes(), LoginCheck::None);
    run.configure("ACL SETUSER shop -@write");
    let ops = ShardCommand::Ops {
        ops: vec![(tag_slot(), command(&format!("INCR {TAG}count")))],
        request_id: None,
    };
    let call = Op::Sharded { writes: true, call: codec::encode(&ops).unwrap().into() };
    let output = output_of(&run.send(SECOND, vec![call, Op::Callers(Callers::of(1, caller))])[0]);
    run.mark_if(
        "a caller that has lost a right",
        output.answers() == [Answer::Error(OpError::RightIsGone)],
    );
}

/// Writes the log of two groups that end at `level`, and returns its digest.
pub(super) fn replay(level: Level) -> u64 {
    let mut run = Run::new(SEED, COMMANDS);
    raise(&mut run, Level::TWO);
    run.send(FIRST, vec![command(&format!("HSET {TAG}lasting field 1"))]);
    raise(&mut run, level);
    run.send(FIRST, vec![command(&format!("HEXPIRE {TAG}lasting 900 FIELDS 1 field"))]);

    adopt_library(&mut run);
    run.apply(FIRST, &Maintenance::<Bytes>::MemberMemory(1 << 30));
    run.configure("CONFIG SET maxmemory 1gb redeliver-pops all confirm-pops next-command confirm-pops-timeout 30");
    run.configure("ACL SETUSER shop on nopass ~* +@read +@write -@geo");
    run.before_request = take_step_of_level_three;
    run.move_and_withdraw(use_new_group);
    merge(&mut run);

    run.assert_reached(&CASES);
    run.digest.0
}

/// Lets some keys and fields expire at both groups.
fn tick_both_groups(run: &mut Run) {
    run.now += Duration::from_millis(100);
    for group in [FIRST, SECOND] {
        let tick = Request::tick(run.timestamp());
        run.apply(group, &tick);
        run.restart(group);
    }
}

#[test]
fn expiry_in_each_phase_of_a_move_is_as_released() {
    let mut run = Run::new(SEED, "INCR @count");
    raise(&mut run, Level::THREE);
    for number in 1..=80 {
        let millis = 1000 + 100 * number;
        let string = format!("SET {TAG}{number} 1 PX {millis}");
        let field = format!("HSETEX {TAG}hash PX {millis} FIELDS 1 {number} 1");
        run.send(FIRST, vec![command(&string), command(&field)]);
    }

    let placement = run.change(1, GroupChange::Add(1));
    run.before_request = tick_both_groups;
    run.finish(Migration::all(&placement, PAGE_BYTES));

    let expiring = run.replica(SECOND).machine.key_counts().expiring[0];
    assert!((1..70).contains(&expiring), "{expiring} keys have outlasted the move");
    assert_eq!(run.digest.0, 0x9fd9_7566_6fc1_438b, "seed {SEED}");
}

#[test]
fn the_move_of_a_string_in_pieces_is_as_released() {
    let mut run = Run::new(SEED, COMMANDS);
    raise(&mut run, Level::THREE);
    run.apply(FIRST, &Maintenance::<Bytes>::MemberMemory(1 << 30));
    run.configure("CONFIG SET maxmemory 1gb");
    let placement = run.change(1, GroupChange::Add(1));
    run.finish(Migration::all(&placement, PAGE_BYTES));
    run.call(FIRST, &ShardCommand::Settle(2));

    // Migrate only the slot that holds the long string, because every additional migration step would add another large
    // snapshot.
    execute(&mut run, SECOND, command(&format!("SETRANGE {TAG}long {VALUE_BYTES_MAX} end")));
    let placement = run.change(2, GroupChange::Move(tag_slot()..tag_slot() + 1, FIRST));
    run.finish(Migration::all(&placement, PAGE_BYTES));

    let answer = execute(&mut run, FIRST, command(&format!("GETRANGE {TAG}long -3 -1")));
    assert_eq!(answer, Answer::Reply("$3\r\nend\r\n".into()));
    run.restart(FIRST);
    assert_eq!(run.digest.0, 0x846d_7f81_6468_4e4d);
}
