//! Replay tests of what level 3 has added to batches: the rules for leases on popped elements, the ACL users of
//! operations, and a client's commands that are split into several linked parts.

use std::assert_matches;
use std::time::Duration;

use oarlock_keyspace::{Caller, Callers, LoginCheck};
use oarlock_kvserver::resp::Protocol;
use oarlock_kvserver::{Answer, Batch, LeaseUpdate, Op, OpError, Receipt, Watched};

use super::scene::{Scene, Sent, command, show, words_of};
use crate::workload::commands::{CALLER, WORKER};

#[track_caller]
fn pop(scene: &mut Scene, line: &str) -> Receipt {
    scene.check_sent(Sent::InBatch, line, "Delivered");
    scene.clients.receipts.pop().unwrap()
}

#[track_caller]
fn update_lease(scene: &mut Scene, receipt: Receipt, update: LeaseUpdate) {
    let answers = scene.send(Sent::InBatch, vec![Op::UpdateLease { receipt, update }]);
    assert_eq!(answers, [Answer::Integer(1)], "{update:?}");
}

#[test]
fn leases_and_their_updates_replay_as_released() {
    let mut scene = Scene::new();
    scene.check("RPUSH jobs a <5000> c d e f g h", ":8");
    scene.check("ZADD due 1 a 2 <5000> 3 c 4 d 5 e 6 f", ":6");
    for (terms, line) in [
        ("arrival confirm-pops-timeout 0", "BLPOP jobs 0"),
        ("next-command confirm-pops-timeout 0", "BZPOPMIN due 0"),
        ("next-command confirm-pops-timeout 30", "LMPOP 1 jobs LEFT COUNT 3"),
        ("next-command confirm-pops-timeout 86400", "ZPOPMAX due 2"),
    ] {
        scene.check(&format!("CONFIG SET redeliver-pops all confirm-pops {terms}"), "+OK");
        let first = pop(&mut scene, line);
        for _ in 0..2 {
            scene.clients.wait(Duration::from_secs(8));
            update_lease(&mut scene, first, LeaseUpdate::Extend);
        }
        update_lease(&mut scene, first, LeaseUpdate::Reset);
        scene.tick();
        scene.store.restart();

        let second = pop(&mut scene, line);
        assert!(second.terms().unwrap().follows_reset, "{line}");
        update_lease(&mut scene, second, LeaseUpdate::Nack);
        scene.tick();

        // This element is never acknowledged, so its lease expires.
        pop(&mut scene, line);
        scene.store.restart();
        scene.clients.wait(Duration::from_secs(11));
        scene.tick();
        let last = pop(&mut scene, line);
        update_lease(&mut scene, last, LeaseUpdate::Ack);
    }
    assert_eq!(scene.digest(), 0x6629_6e2f);
}

#[test]
fn pops_without_room_for_their_leases_replay_as_released() {
    let mut scene = Scene::new();
    scene.check("CONFIG SET redeliver-pops all", "+OK");
    scene.check("RPUSH long <4194304>", ":1");
    let mut receipts = Vec::new();
    for _ in 0..16 {
        scene.check("COPY long jobs", ":1");
        receipts.push(pop(&mut scene, "BLPOP jobs 0"));
    }

    // The remaining space for leased elements is reserved for small pops.
    scene.check("RPUSH jobs <65536> <65537>", ":2");
    receipts.push(pop(&mut scene, "BLPOP jobs 0"));
    scene.check("BLPOP jobs 0", "List([])");
    scene.check("LPOP jobs", "-");

    for receipt in receipts {
        update_lease(&mut scene, receipt, LeaseUpdate::Ack);
    }
    scene.check("FLUSHALL", "+OK");
    assert_eq!(scene.digest(), 0x1766_1491);
}

#[test]
fn probes_of_waiting_consumers_replay_as_released() {
    let mut scene = Scene::new();
    let line = "XREADGROUP GROUP workers ann BLOCK 0 STREAMS jobs >";
    let probe = |scene: &mut Scene| {
        let op =
            Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words: words_of(line) };
        scene.send(Sent::InBatch, vec![op]).remove(0)
    };
    scene.check("XGROUP CREATE jobs workers 0 MKSTREAM", "+OK");
    assert_eq!(probe(&mut scene), Answer::Ok);
    scene.check(line, "*-1");

    scene.clients.wait(Duration::from_millis(4900));
    let answers: Vec<_> = (0..4).map(|_| probe(&mut scene)).collect();
    assert_matches!(answers[..], [Answer::Nil, .., Answer::List(_)], "{answers:?}");
    scene.check("XADD jobs 1 job 1", "1-0");
    assert_eq!(probe(&mut scene), Answer::Integer(1));
    assert_eq!(scene.digest(), 0xe618_7162);
}

#[test]
fn the_linked_parts_of_a_client_replay_as_released() {
    let mut scene = Scene::new();
    let long = Op::eval(WORKER, &["work"], &["200"]);
    let count = command("INCR count");
    let ops = [&count, &count, &long, &count, &count, &count, &count].map(Op::clone);

    for takes_slow_slot in [false, true] {
        let mut batch = Batch::default();
        batch.takes_slow_slot = takes_slow_slot;
        batch.push_client(6, &[1..3, 4..6], oarlock_keyspace::ClientFlags::default());
        batch.push(1, false);

        let answers = scene.send(Sent::Alone, [&ops[..], &[Op::Batch(batch)]].concat());
        let postponed = answers.iter().filter(|answer| answer.is_postponed()).count();
        assert_eq!(postponed, if takes_slow_slot { 0 } else { 5 }, "{answers:?}");
    }
    assert_eq!(scene.digest(), 0x1487_978e);
}

#[test]
fn a_batch_that_ends_at_each_of_its_limits_replays_as_released() {
    let mut scene = Scene::new();
    scene.check("SETRANGE long 499999 x", ":500000");
    for line in
        [&format!("EVAL `{WORKER}` 1 work 30"), "COPY long copy REPLACE", "GETRANGE long 0 199999"]
    {
        let answers = scene.send(Sent::InBatch, vec![command(line); 60]);
        assert!(!answers[10].is_postponed(), "{line}");
        assert_eq!(answers.last(), Some(&Answer::Error(OpError::Deferred)), "{line}");
    }
    scene.check("FLUSHALL", "+OK");
    assert_eq!(scene.digest(), 0xfef2_5398);
}

/// Sends a pipeline and a transaction on behalf of `caller`, and returns the answers as text.
fn send_as(scene: &mut Scene, caller: &Caller) -> Vec<String> {
    let mut batch = Batch::default();
    batch.push(2, false);
    batch.push(2, true);

    let mut ops: Vec<_> = ["GET key", "SET key 1", "GET key", "SET key 2"].map(command).into();
    ops.extend([Op::Batch(batch), Op::Callers(Callers::of(4, Some(caller.clone())))]);
    scene.send(Sent::Alone, ops).iter().map(show).collect()
}

#[test]
fn requests_of_callers_whose_users_have_changed_replay_as_released() {
    let mut scene = Scene::new();
    let denials =
        |answers: &[String], error| answers.iter().filter(|it| it.contains(error)).count();
    for (login, change, lost_permissions, lost_logins) in [
        (LoginCheck::None, "ACL SETUSER ann off", 0, 0),
        (LoginCheck::None, "ACL SETUSER ann -@write", 3, 0),
        (LoginCheck::None, "ACL SETUSER ann resetkeys", 4, 0),
        (LoginCheck::None, "ACL DELUSER ann", 0, 4),
        (LoginCheck::Anonymous, "ACL SETUSER ann resetpass", 0, 4),
        (LoginCheck::Certificate, "ACL SETUSER ann resetpass", 0, 0),
        (LoginCheck::Certificate, "ACL SETUSER ann off", 0, 4),
    ] {
        scene.check("ACL SETUSER ann reset on nopass ~* +@all", "+OK");
        let settings = scene.store.machine().settings();
        let caller =
            settings.users().get(b"ann").unwrap().as_caller(settings.changes(), login).unwrap();
        assert_eq!(denials(&send_as(&mut scene, &caller), "Gone"), 0, "before {change}");

        scene.check(change, "\r\n");
        let answers = send_as(&mut scene, &caller);
        assert_eq!(denials(&answers, "RightIsGone"), lost_permissions, "{change}: {answers:?}");
        assert_eq!(denials(&answers, "LoginIsGone"), lost_logins, "{change}: {answers:?}");
    }
    assert_eq!(scene.digest(), 0x676b_d639);
}

#[test]
fn permissions_that_depend_on_options_replay_as_released() {
    let mut scene = Scene::new();
    scene.check("ACL SETUSER ann on nopass %R~key +@all -@geo", "+OK");
    for (line, is_allowed) in [
        ("BITFIELD key GET u8 0", true),
        ("BITFIELD key SET u8 0 1", false),
        ("SORT_RO key", true),
        ("SORT_RO key BY weight*", false),
        ("SORT_RO key GET name*", false),
        ("GEOPOS key place", false),
        ("HTTL key FIELDS 1 field", true),
        ("HGETEX key FIELDS 1 field", false),
    ] {
        let words = words_of(&format!("EVAL `{CALLER}` 0 {line}"));
        let op = Op::Restricted {
            db: 0,
            protocol: Protocol::Resp2,
            writes: true,
            words,
            user: "ann".into(),
        };
        let shown = show(&scene.send(Sent::InBatch, vec![op])[0]);
        assert_eq!(!shown.contains("ACL failure"), is_allowed, "{line} gave {shown:?}");
    }
    assert_eq!(scene.digest(), 0xcefd_268c);
}

#[test]
fn a_watch_that_outlasts_a_rollback_replays_as_released() {
    let mut scene = Scene::new();
    let answers = scene.send(Sent::Alone, vec![Op::Watch { db: 0, key: "work".into() }]);
    let [Answer::Integer(token)] = *answers else { panic!("no token in {answers:?}") };
    scene.check_sent(Sent::InBatch, &format!("EVAL `{WORKER}` 1 work 200"), "NeedsSlowSlot");

    let watched = vec![Watched { db: 0, key: "work".into(), token }];
    let answers = scene
        .send(Sent::AsTransaction, vec![Op::IfUnchanged { watched, ops: 1 }, command("DEL work")]);
    assert_eq!(answers[0], Answer::Ok);
    assert_eq!(scene.digest(), 0xaed5_22bd);
}
