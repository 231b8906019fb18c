//! Checks that logs of feature level 5 replay exactly as in release 0.5.0.
//!
//! These logs cover what is new in level 5: the stream commands and options of Redis 8.2 and 8.4, and the ranks of
//! the claims to a full store's reserve.

use oarlock_kvserver::Level;

use crate::level_three::families;
use crate::level_three::scene::Scene;
use crate::reserve::{
    CONSUMER, PRODUCER, REQUEUER, RESERVE_USER, fill, full_store, is_refusal, send,
};
use crate::workload::commands::CONSUMER_GROUPS;

/// The stream commands and options that level 5 has introduced.
const STREAM_POLICIES: &str = "\
    XDELEX <stream> IDS 2 <id> <id>; XDELEX <stream> KEEPREF|DELREF|ACKED IDS 1|1|1|0|2 <id>; \
    XACKDEL <stream> <group> IDS 2 <id> <id>; XACKDEL <stream> <group> KEEPREF|DELREF|ACKED IDS 1|1|1|0|2 <id>; \
    XTRIM <stream> MAXLEN ~|= 2|7|60 KEEPREF|DELREF|ACKED; XTRIM <stream> MINID <id> KEEPREF|DELREF|ACKED; \
    XADD <stream> KEEPREF|DELREF|ACKED MAXLEN ~|= 2|7|60 1-*|2-*|7-* job <element>|<long>; \
    XREADGROUP GROUP <group> <name> COUNT 1|2|60 CLAIM 0|900|<int> STREAMS <stream> >|>|0; \
    XREADGROUP GROUP <group> <name> BLOCK 0 CLAIM 0|900 NOACK STREAMS <stream> >";

/// Adds entries with the ids that `<id>` stands for and makes them pending, so that the other commands find them.
const NUMBERED_ENTRIES: &str = "\
    XADD <stream> 1-*|1-*|2-*|7-* job <element>|<long>; XADD <stream> 1-*|2-* job <element>; \
    XADD <stream> 1-* job <element>; DEL <stream>|{a}none|{a}none|{a}none; XINFO STREAM <stream> FULL; \
    XCLAIM <stream> <group> <name> 0 1-0 1-1 2-0 7-0 FORCE";

#[test]
fn generated_stream_deletions_and_claims_replay_as_released() {
    let templates = &[STREAM_POLICIES, NUMBERED_ENTRIES, CONSUMER_GROUPS];
    let family = families::family("stream policies", 4000, templates);
    assert_eq!(families::replay_at(Level::FIVE, &family), 0x13e4_ab3e);
}

/// The stream has several chunks, and each command meets entries that are pending in one group, in both, or in neither.
#[test]
fn deletions_and_claims_in_a_long_stream_replay_as_released() {
    let mut scene = Scene::at(Level::FIVE);
    scene.check(
        "EVAL `for n = 1, 400 do redis.call('xadd', 'jobs', n, 'job', ARGV[1]) end return 1` 0 <200>",
        ":1",
    );
    for group in ["mail", "audit"] {
        scene.check(&format!("XGROUP CREATE jobs {group} 0"), "+OK");
    }
    scene.check("XREADGROUP GROUP mail ann COUNT 300 STREAMS jobs >", "*300");
    scene.check("XREADGROUP GROUP audit bo COUNT 200 NOACK STREAMS jobs >", "*200");

    scene.check("XDELEX jobs ACKED IDS 2 1 350", "*2\r\n:2\r\n:2");
    scene.check("XACKDEL jobs mail ACKED IDS 2 1 250", "*2\r\n:1\r\n:2");
    scene.check("XDELEX jobs KEEPREF IDS 2 2 999", ":1\r\n:-1");
    scene.check("XDELEX jobs DELREF IDS 1 3", ":1");
    scene.check("XREADGROUP GROUP mail cy COUNT 5 CLAIM 0 STREAMS jobs >", "4-0");
    scene.store.restart();

    scene.check("XACK jobs mail 10 150", ":2");
    scene.check("XTRIM jobs MAXLEN 0 ACKED", ":2");
    scene.check("XADD jobs DELREF MAXLEN 200 401 job 1", "401-0");
    scene.check("XTRIM jobs MAXLEN 0 KEEPREF", ":200");
    scene.check("XSETID jobs 210 MAXDELETEDID 0", "+OK");
    scene.check("XREADGROUP GROUP mail cy CLAIM 0 STREAMS jobs >", "*-1");
    scene.check("XPENDING jobs mail", ":99");
    scene.check("XINFO STREAM jobs FULL COUNT 0", "length");
    assert_eq!(scene.digest(), 0x60cd_5255);
}

/// Each `CLAIM` adds only some of the pending entries to the idle index. The snapshots show how far it has come.
#[test]
fn the_gradual_construction_of_idle_indexes_replays_as_released() {
    let mut scene = Scene::at(Level::FIVE);
    for key in ["mail", "audit"] {
        let add = "for n = 1, 3000 do redis.call('xadd', KEYS[1], n, 'job', n) end return 1";
        scene.check(&format!("EVAL `{add}` 1 {key}"), ":1");
        scene.check(&format!("XGROUP CREATE {key} workers 0"), "+OK");
        scene.check(&format!("XREADGROUP GROUP workers ann STREAMS {key} >"), "*3000");
    }
    let claim = |scene: &mut Scene, streams: &str| {
        scene.check(
            &format!("XREADGROUP GROUP workers bo COUNT 2 CLAIM 0 STREAMS {streams}"),
            "job",
        );
        scene.store.restart();
    };
    claim(&mut scene, "mail audit > >");
    claim(&mut scene, "mail >");

    // A full store does not extend the index.
    scene.check("CONFIG SET maxmemory 1", "+OK");
    claim(&mut scene, "mail >");
    scene.check("CONFIG SET maxmemory 0", "+OK");
    for _ in 0..3 {
        claim(&mut scene, "mail >");
    }
    assert_eq!(scene.digest(), 0xbda7_4be3);
}

/// Each kind of client uses up its part of the reserve, in the order of their ranks.
fn replay_ranks_of_reserve(are_disks_full: bool) -> u32 {
    let mut scene = full_store(Level::FIVE, are_disks_full);
    for refused in ["SET new 1", "RPUSH queue job; HSET hash a 1"] {
        let shown = send(&mut scene, REQUEUER, refused);
        assert!(is_refusal(&shown), "{refused} gave {shown}");
    }

    // The elements are shorter than a thousandth of the limit, so the digest depends on each rank's exact share.
    for client in [REQUEUER, CONSUMER, RESERVE_USER] {
        fill(&mut scene, client, "RPUSH queue <1000>");
    }
    scene.check("LTRIM queue 0 -9", "+OK");
    assert!(is_refusal(&send(&mut scene, CONSUMER, "RPUSH queue <1000>")));
    fill(&mut scene, PRODUCER, "SET celery-task-meta-#n <1000>");
    fill(&mut scene, PRODUCER, "LPOP queue; RPUSH done <21000>");
    scene.digest()
}

#[test]
fn the_ranks_of_the_reserve_above_maxmemory_replay_as_released() {
    assert_eq!(replay_ranks_of_reserve(false), 0xe095_8393);
}

#[test]
fn the_ranks_of_the_reserve_above_the_disk_limit_replay_as_released() {
    assert_eq!(replay_ranks_of_reserve(true), 0x7912_b4ae);
}

#[test]
fn the_setting_reserve_users_replays_as_released() {
    let mut scene = Scene::at(Level::FIVE);
    scene.check("CONFIG SET reserve-users ` mail  reports `", "+OK");
    scene.store.restart();
    scene.check("CONFIG GET reserve-users", "mail reports");
    scene.check("CONFIG SET reserve-users ``", "+OK");
    scene.check("CONFIG GET reserve-users", "$0\r\n");
    assert_eq!(scene.digest(), 0x565d_66d9);
}
