//! Tests of the commands on sorted sets. They compare the replies with expected texts, or with those of a simple model.

use std::collections::BTreeMap;

use super::score;
use crate::collection::tests::TestStore;
use crate::operation::Protocol;

#[track_caller]
fn check(dialogue: &str) {
    TestStore::new().check(dialogue);
}

#[test]
fn the_options_of_zadd_choose_which_scores_change() {
    check(
        "ZADD k XX 1 a; EXISTS k; ZADD k 1 a 2 b 3 a; ZADD k NX CH 9 a 4 c => :0 :0 :2 :1
         ZADD k GT CH 2 a 5 b; ZADD k LT INCR 1 a; ZINCRBY k 0.5 a => :1 $-1 $3 3.5
         ZMSCORE k a b x; ZADD k CH 5 b => *3 $3 3.5 $1 5 $-1 :0
         ZADD k inf a; ZINCRBY k -inf a => :0 -ERR resulting score is not a number (NaN)
         ZADD k 1 x nan y; ZSCORE k x => -ERR value is not a valid float $-1
         ZADD k NX 1; ZADD k NX GT 1 a => -ERR syntax error -ERR GT, LT, and/or NX options at the same time are not compatible",
    );
}

#[test]
fn range_indexes_and_limits_count_from_the_end_where_the_range_starts() {
    check(
        "ZADD k -inf a -1 b 0 c 0 d inf e; ZRANGE k 1 2 REV => :5 *2 $1 d $1 c
         ZRANGE k (inf -1 BYSCORE REV LIMIT 1 -1 WITHSCORES => *4 $1 c $1 0 $1 b $2 -1
         ZRANGEBYSCORE k -inf inf LIMIT -1 9; ZRANGE k 4 4 LIMIT 3 -1 => *0 *1 $1 e
         ZCOUNT k (-inf -0; ZCOUNT k (0 1e999; ZCOUNT k 1 0; ZCOUNT k ( 0 => :3 :1 :0 :0
         ZRANGEBYLEX k (a [c; ZLEXCOUNT k + -; ZREVRANK k b WITHSCORE => *2 $1 b $1 c :0 *2 :3 $2 -1
         EXPIRE k 9; ZRANGESTORE k k 0 1 REV; TTL k; ZRANGE k 0 -1 => :1 :2 :-1 *2 $1 d $1 e
         ZRANGESTORE k j 0 -1; EXISTS k => :0 :0",
    );
}

#[test]
fn pops_take_from_the_first_key_that_exists() {
    check(
        "ZADD k 1 a 2 b 3 c 4 d; ZPOPMIN k 0; ZPOPMAX k; ZPOPMIN j => :4 *0 *2 $1 d $1 4 *0
         BZPOPMIN j k 0 => *3 $1 k $1 a $1 1
         ZMPOP 2 j k MAX COUNT 5; EXISTS k => *2 $1 k *2 *2 $1 c $1 3 *2 $1 b $1 2 :0
         BZMPOP 0 1 k MIN; BZPOPMAX k -1 => *-1 -ERR timeout is negative",
    );
}

#[test]
fn resp3_pairs_members_with_their_scores_except_in_a_single_pop() {
    let mut store = TestStore::new();
    store.protocol = Protocol::Resp3;
    store.check(
        "ZADD k 1 a 2.5 b; ZRANGE k 0 0 WITHSCORES; ZSCAN k 0 MATCH b => :2 *1 *2 $1 a ,1 *2 $1 0 *2 $1 b $3 2.5
         ZPOPMIN k; ZRANDMEMBER k -2 WITHSCORES => *2 $1 a ,1 *2 *2 $1 b ,2.5 *2 $1 b ,2.5
         ZPOPMIN k 1 => *1 *2 $1 b ,2.5",
    );
}

#[test]
#[cfg(feature = "scripts")]
fn a_script_gets_scores_in_the_protocol_that_it_selected() {
    let mut store = TestStore::new();
    store.protocol = Protocol::Resp3;
    store.check("ZADD k 1.5 a");
    let range = "redis.call('ZRANGE', 'k', 0, 0, 'WITHSCORES')";
    assert_eq!(store.call(["EVAL", &format!("return {range}"), "0"]), "*2 $1 a $3 1.5");
    let source = format!("redis.setresp(3) return {range}");
    assert_eq!(store.call(["EVAL", &source, "0"]), "*1 *2 $1 a ,1.5");
}

#[test]
fn combinations_weigh_and_aggregate_scores() {
    check(
        "ZADD k 1 a 2 b inf c; ZADD j 5 b -inf c; SADD i a
         ZUNION 2 k j WITHSCORES => *6 $1 c $1 0 $1 a $1 1 $1 b $1 7
         ZINTER 2 k j WEIGHTS 3 1 AGGREGATE MAX WITHSCORES => *4 $1 b $1 6 $1 c $3 inf
         ZDIFF 2 k j; ZDIFF 2 j k; ZDIFF 4 k x j i => *1 $1 a *0 *0
         ZINTER 2 k i WITHSCORES; ZUNION 1 i WEIGHTS 3 WITHSCORES => *2 $1 a $1 2 *2 $1 a $1 3
         ZINTERCARD 2 k j; ZINTERCARD 2 k j LIMIT 1; ZINTERCARD 2 k x => :2 :1 :0
         ZUNIONSTORE k 2 k k WEIGHTS 0 0; ZSCORE k c; ZINTERSTORE k 2 k x; EXISTS k => :3 $1 0 :0 :0
         ZUNION 0 k => -ERR at least 1 input key is needed for 'zunion' command
         SET s v; ZDIFF 2 j s WEIGHTS => +OK -WRONGTYPE Operation against a key holding the wrong kind of value",
    );
}

#[test]
fn only_commands_that_change_the_set_send_notifications() {
    let mut store = TestStore::new();
    store.check(
        "CONFIG SET notify-keyspace-events Kgz; ZADD k 1 a 2 b; ZADD k 1 a; ZINCRBY k 1 a; ZREM k x
         ZUNIONSTORE k 1 k; ZREMRANGEBYSCORE k 7 9; ZREMRANGEBYRANK k 0 0; ZPOPMAX k; ZDIFFSTORE k 1 j",
    );
    let events = ["zadd", "zincr", "zunionstore", "zremrangebyrank", "zpopmax", "del"];
    assert_eq!(store.messages(), events.map(|event| format!("__keyspace@0__:k {event}")));
}

/// The texts are those of Redis 7.2.
#[test]
fn scores_are_printed_as_by_redis() {
    let texts = "0 -0 inf -inf 0.1 -1.5 0.000001 1e-7 0.0012345678 1.2345678e-4 1234.5678901 \
        1.23456789012e+4 12345.678901 1700000000.123456 4611686018427387904 1e+19 \
        9223372036854776000 1.234e+20 5e-324 1.7976931348623157e+308";
    for text in texts.split(' ') {
        assert_eq!(score::to_text(text.parse().unwrap()), text);
    }
}

#[test]
fn any_score_keeps_its_value_and_its_order_as_text_and_as_bytes() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut previous = 0.0;
    for _ in 0..5000 {
        let number = f64::from_bits(random.u64(..));
        if number.is_nan() {
            continue;
        }
        assert_eq!(score::to_text(number).parse(), Ok(number));
        assert_eq!(score::from_bytes(&score::to_bytes(number)).to_bits(), number.to_bits());
        assert_eq!(score::to_bytes(previous) < score::to_bytes(number), previous < number);
        previous = number;
    }
}

/// The members of a sorted set with their scores.
#[derive(Default)]
struct Model(BTreeMap<String, i32>);

impl Model {
    fn sorted(&self) -> Vec<(i32, String)> {
        let mut sorted: Vec<_> =
            self.0.iter().map(|(member, score)| (*score, member.clone())).collect();
        sorted.sort();
        sorted
    }

    fn remove(&mut self, members: &[(i32, String)]) -> String {
        for (_, member) in members {
            self.0.remove(member);
        }
        format!(":{}", members.len())
    }

    /// Makes up a command, applies it, and returns it with its reply.
    fn step(&mut self, random: &mut fastrand::Rng, shape: Shape, grows: bool) -> (String, String) {
        let member = shape.member(random);
        let min = random.i32(-shape.score_max..=shape.score_max);
        let max = min + random.i32(0..4);
        let mut sorted = self.sorted();
        let between: Vec<_> =
            sorted.iter().filter(|it| min < it.0 && it.0 <= max).cloned().collect();

        match random.u32(..if grows { 20 } else { 7 }) {
            0 => (format!("ZREM k {member}"), format!(":{}", self.0.remove(&member).iter().len())),
            1 => (format!("ZREMRANGEBYSCORE k ({min} {max}"), self.remove(&between)),
            2 => {
                sorted.reverse();
                sorted.truncate(if grows { 3 } else { 40 });
                self.remove(&sorted);
                (format!("ZPOPMAX k {}", sorted.len()), reply_of(&sorted))
            }
            3 => {
                let rank = sorted.iter().position(|it| it.1 == member);
                (format!("ZRANK k {member}"), rank.map_or("$-1".into(), |rank| format!(":{rank}")))
            }
            4 => {
                let page: Vec<_> = between.into_iter().rev().skip(2).take(5).collect();
                (format!("ZREVRANGEBYSCORE k {max} ({min} LIMIT 2 5 WITHSCORES"), reply_of(&page))
            }
            5 if shape.score_max == 0 => {
                let count = sorted.iter().filter(|it| it.1 > member).count();
                (format!("ZLEXCOUNT k ({member} +"), format!(":{count}"))
            }
            5 => ("ZINTERSTORE k 2 k k AGGREGATE MIN".into(), format!(":{}", sorted.len())),
            _ => {
                let members: Vec<_> = (0..5).map(|_| shape.member(random)).collect();
                self.0.extend(members.iter().map(|member| (member.clone(), min)));
                let pairs: Vec<_> =
                    members.iter().map(|member| format!("{min} {member}")).collect();
                (format!("ZADD k {}", pairs.join(" ")), format!(":{}", self.0.len() - sorted.len()))
            }
        }
    }
}

/// Which members and scores a run uses.
#[derive(Clone, Copy, Debug)]
struct Shape {
    member_len: usize,
    score_max: i32,
}

impl Shape {
    fn member(self, random: &mut fastrand::Rng) -> String {
        format!("{:0>1$}", random.u32(..400), self.member_len)
    }
}

fn reply_of(members: &[(i32, String)]) -> String {
    let bulk = |text: &str| format!(" ${} {text}", text.len());
    let items = members.iter().map(|(score, member)| bulk(member) + &bulk(&score.to_string()));
    format!("*{}{}", 2 * members.len(), items.collect::<String>())
}

/// Goes through all pages of `ZSCAN`.
fn scan(store: &mut TestStore) -> BTreeMap<String, i32> {
    let mut found = BTreeMap::new();
    let mut cursor = "0".to_owned();
    loop {
        let reply = store.send(&format!("ZSCAN k {cursor} COUNT 50"));
        let words: Vec<_> = reply.split(' ').filter(|it| !it.starts_with(['*', '$'])).collect();
        found.extend(words[1..].chunks(2).map(|it| (it[0].to_owned(), it[1].parse().unwrap())));
        words[0].clone_into(&mut cursor);
        if cursor == "0" {
            return found;
        }
    }
}

#[test]
fn the_scan_of_a_set_that_becomes_small_repeats_no_member() {
    let mut store = TestStore::new();
    for number in 0..130 {
        store.send(&format!("ZADD k 1 {number}"));
    }
    let first_page = store.send("ZSCAN k 0 COUNT 129");
    let cursor = first_page.split(' ').nth(2).unwrap();
    store.check("ZREMRANGEBYRANK k 0 9 => :10");
    assert!(store.send(&format!("ZSCAN k {cursor}")).starts_with("*2 $1 0 *2 "));
}

#[test]
fn a_set_that_grows_large_and_shrinks_again_agrees_with_a_plain_model() {
    for (seed, (member_len, score_max)) in (0..).zip([(1, 50), (1, 0), (90, 0), (90, 50)]) {
        let shape = Shape { member_len, score_max };
        let mut random = fastrand::Rng::with_seed(seed);
        let mut store = TestStore::new();
        let mut model = Model::default();
        for (phase, grows) in [true, false, true, false].into_iter().enumerate() {
            for _ in 0..90 {
                let (command, reply) = model.step(&mut random, shape, grows);
                assert_eq!(store.send(&command), reply, "seed {seed}: {command}");
            }
            assert!(!grows || model.0.len() > 128, "seed {seed}: phase {phase} stayed small");

            store.restart();
            store.check_chunks();
            assert_eq!(
                store.send("ZRANGE k 0 -1 WITHSCORES"),
                reply_of(&model.sorted()),
                "seed {seed}"
            );
            assert_eq!(scan(&mut store), model.0, "seed {seed}");
        }
    }
}
