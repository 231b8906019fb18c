//! Every operation against a table of cases, and the guarantees of a scan while keys change.

use std::assert_matches;
use std::sync::Arc;

use oarlock_storage::Payload;

use super::*;
use crate::budget::Budget;
use crate::bytes::Bytes;
use crate::key::KeyRef;
use crate::key::tests::TWINS;
use crate::keyspace::Keyspace;
use crate::level::costs::Work;
use crate::operation::{ANSWER_ITEM_BYTES, Condition, KEY_BYTES_MAX, VALUE_BYTES_MAX};

fn b(text: &str) -> Bytes {
    Bytes::from(text.as_bytes())
}

fn keys(words: &[&str]) -> Vec<Bytes> {
    words.iter().map(|w| b(w)).collect()
}

fn value(text: &str) -> Answer {
    Answer::Bytes(b(text))
}

fn db(data: &mut Keyspace) -> Database<'_> {
    Database::writing(data, 1, None)
}

fn with_room_for(answer_bytes_left: usize) -> Budget {
    budget_with(|budget| budget.answer_bytes_left.set(answer_bytes_left))
}

fn within(data: &mut Keyspace, op: &Op, budget: &mut Budget) -> Answer {
    let mut data = db(data);
    data.budget = budget.clone();
    let answer = execute(&mut data, op).unwrap_or_else(Answer::Error);
    *budget = data.budget;
    answer
}

fn store(pairs: &[(&str, &str)]) -> Keyspace {
    let mut data = Keyspace::default();
    for (key, value) in pairs {
        db(&mut data).put(key.as_bytes(), value.as_bytes(), None).unwrap();
    }
    data
}

fn run(data: &mut Keyspace, op: Op) -> Answer {
    let answer = within(data, &op, &mut whole_budget());
    let sum: usize =
        data.tree.iter_from(0).map(|r| r.key.bytes.len() + r.value.unwrap().bytes.len()).sum();
    assert_eq!(data.tree.totals()[0].bytes, sum as u64, "the running sum of bytes");
    answer
}

/// Runs `op` on a store with a=1, n=10, t=text; checks the answer, and key `k`'s value afterwards.
#[track_caller]
fn check(op: Op, answer: Answer, key: &str, after: Option<&str>) {
    let mut data = store(&[("a", "1"), ("n", "10"), ("t", "text")]);
    assert_eq!(run(&mut data, op.clone()), answer, "{op:?}");
    assert_eq!(
        db(&mut data).get(key.as_bytes()),
        Ok(after.map(str::as_bytes)),
        "{key} after {op:?}"
    );
}

fn whole_budget() -> Budget {
    Budget::shared(crate::Level::ONE.rules(), crate::SizeLimits::FLOOR)
}

fn budget_with(change: impl FnOnce(&mut Budget)) -> Budget {
    let mut budget = whole_budget();
    change(&mut budget);
    budget
}

/// At level 1 a request may begin a scan until it has scanned this many keys.
const SCAN_BEGIN_KEYS_MAX: usize = 1 << 20;

fn after_scanning(keys: usize) -> Budget {
    budget_with(|budget| budget.spent.get_mut().steps = 10 * keys)
}

#[test]
fn reads_return_the_stored_values() {
    check(Op::Get { key: b("a") }, value("1"), "a", Some("1"));
    check(Op::Get { key: b("x") }, Answer::Nil, "x", None);
    check(
        Op::MGet { keys: keys(&["a", "x", "a"]) },
        Answer::List(vec![Some(b("1")), None, Some(b("1"))]),
        "a",
        Some("1"),
    );
    check(Op::StrLen { key: b("t") }, Answer::Integer(4), "t", Some("text"));
    check(Op::StrLen { key: b("x") }, Answer::Integer(0), "x", None);
    check(Op::Exists { keys: keys(&["a", "x", "a"]) }, Answer::Integer(2), "a", Some("1"));
    check(Op::DbSize, Answer::Integer(3), "a", Some("1"));
    check(Op::Keys { pattern: b("[a-m]") }, Answer::List(vec![Some(b("a"))]), "a", Some("1"));
}

#[test]
fn unconditional_writes_change_the_value() {
    check(Op::Put { key: b("a"), value: b("2") }, Answer::Ok, "a", Some("2"));
    check(Op::Put { key: b("x"), value: b("") }, Answer::Ok, "x", Some(""));
    check(Op::Append { key: b("t"), value: b("+") }, Answer::Integer(5), "t", Some("text+"));
    check(Op::Append { key: b("x"), value: b("+") }, Answer::Integer(1), "x", Some("+"));
    check(Op::GetDel { key: b("a") }, value("1"), "a", None);
    check(Op::GetDel { key: b("x") }, Answer::Nil, "x", None);
    check(Op::Del { keys: keys(&["a", "x", "a"]) }, Answer::Integer(1), "a", None);
    let pairs = vec![(b("a"), b("2")), (b("y"), b("3")), (b("a"), b("4"))];
    check(Op::MSet { pairs: pairs.clone() }, Answer::Ok, "a", Some("4"));
    check(Op::MSetNx { pairs: pairs.clone() }, Answer::Integer(0), "y", None);
    check(Op::MSetNx { pairs: pairs[1..2].to_vec() }, Answer::Integer(1), "y", Some("3"));
}

#[test]
fn conditional_writes_apply_only_if_their_condition_holds() {
    let set = |key, condition, get| Op::Set { key: b(key), value: b("new"), condition, get };
    let is = |text| Condition::Equals(b(text));
    let not = |text| Condition::Differs(b(text));
    check(set("a", Condition::Always, false), Answer::Ok, "a", Some("new"));
    check(set("a", Condition::Absent, false), Answer::Nil, "a", Some("1"));
    check(set("x", Condition::Absent, false), Answer::Ok, "x", Some("new"));
    check(set("a", Condition::Present, false), Answer::Ok, "a", Some("new"));
    check(set("x", Condition::Present, false), Answer::Nil, "x", None);
    check(set("a", is("1"), false), Answer::Ok, "a", Some("new"));
    check(set("a", is("2"), false), Answer::Nil, "a", Some("1"));
    check(set("x", is("1"), false), Answer::Nil, "x", None);
    check(set("a", not("1"), false), Answer::Nil, "a", Some("1"));
    check(set("a", not("2"), false), Answer::Ok, "a", Some("new"));
    check(set("x", not("1"), false), Answer::Ok, "x", Some("new"));
    check(set("a", Condition::Always, true), value("1"), "a", Some("new"));
    check(set("a", Condition::Absent, true), value("1"), "a", Some("1"));
    check(set("x", Condition::Absent, true), Answer::Nil, "x", Some("new"));
    let del = |key, condition| Op::DelIf { key: b(key), condition };
    check(del("a", is("1")), Answer::Integer(1), "a", None);
    check(del("a", is("2")), Answer::Integer(0), "a", Some("1"));
    check(del("a", not("2")), Answer::Integer(1), "a", None);
    check(del("x", not("2")), Answer::Integer(0), "x", None);
}

#[test]
fn increments_need_an_integer_that_does_not_overflow() {
    let add = |key, by| Op::IncrBy { key: b(key), by };
    check(add("n", 5), Answer::Integer(15), "n", Some("15"));
    check(add("n", -15), Answer::Integer(-5), "n", Some("-5"));
    check(add("x", 1), Answer::Integer(1), "x", Some("1"));
    check(add("t", 1), Answer::Error(OpError::NotAnInteger), "t", Some("text"));
    check(add("n", i64::MAX), Answer::Error(OpError::Overflow), "n", Some("10"));
    check(add("a", i64::MIN), Answer::Integer(i64::MIN + 1), "a", Some("-9223372036854775807"));
}

#[test]
fn lengths_are_bounded() {
    let long = Bytes::from(vec![b'x'; VALUE_BYTES_MAX]);
    let mut data = Keyspace::default();
    assert_eq!(run(&mut data, Op::Put { key: b("v"), value: long.clone() }), Answer::Ok);
    assert_eq!(
        run(&mut data, Op::Append { key: b("v"), value: b("+") }),
        Answer::Error(OpError::ValueTooLong)
    );
    let long_key = Bytes::from(vec![b'k'; KEY_BYTES_MAX + 1]);
    assert_eq!(
        run(&mut data, Op::MSet { pairs: vec![(b("fine"), b("1")), (long_key, b("2"))] }),
        Answer::Error(OpError::KeyTooLong)
    );
    assert_eq!(data.tree.totals()[0].records, 1, "a refused operation has no effect at all");
}

#[test]
fn an_operation_whose_answer_is_too_large_has_no_effect() {
    let mut data = store(&[("a", "0123456789")]);
    let enough = &mut with_room_for(2 * ANSWER_ITEM_BYTES + 10);
    assert_eq!(within(&mut data, &Op::GetDel { key: b("a") }, enough), value("0123456789"));
    db(&mut data).put(b"a", b"0123456789", None).unwrap();
    let set = Op::Set { key: b("a"), value: b("new"), condition: Condition::Always, get: true };
    for op in [Op::GetDel { key: b("a") }, set, Op::Get { key: b("a") }] {
        let answer = within(&mut data, &op, &mut with_room_for(2 * ANSWER_ITEM_BYTES + 9));
        assert_eq!(answer, Answer::Error(OpError::AnswerTooLarge));
        assert_eq!(db(&mut data).get(b"a"), Ok(Some(b"0123456789".as_slice())));
    }
}

#[test]
fn request_may_scan_only_a_limited_number_of_keys() {
    let mut data = store(&[("a", "1"), ("b", "2")]);
    let keys = Op::Keys { pattern: b("x*") };
    let scan = Op::Scan { cursor: 0, count: 10, pattern: None };
    let budget = &mut after_scanning(SCAN_BEGIN_KEYS_MAX - 3);
    assert_eq!(within(&mut data, &keys, budget), Answer::List(Vec::new()));
    assert_matches!(
        within(&mut data, &scan, budget),
        Answer::Page { .. },
        "the last one may go further"
    );
    for op in [keys, scan] {
        assert_eq!(within(&mut data, &op, budget), Answer::Error(OpError::AnswerTooLarge));
    }
    assert_eq!(within(&mut data, &Op::Get { key: b("a") }, budget), value("1"));
}

#[test]
fn long_patterns_use_up_the_budget_sooner() {
    let long = "a".repeat(KEY_BYTES_MAX);
    let mut data = store(&[(&long, "")]);
    let keys = |pattern: &str| Op::Keys { pattern: b(pattern) };
    let budget = &mut whole_budget();
    assert_eq!(
        within(&mut data, &keys(&format!("*{}b", "a".repeat(1000))), budget),
        Answer::List(Vec::new())
    );
    assert!(budget.spent().steps > 10 * KEY_BYTES_MAX, "{:?}", budget.spent);
    let budget = &mut after_scanning(SCAN_BEGIN_KEYS_MAX - 1);
    assert_matches!(within(&mut data, &keys("a*"), budget), Answer::List(_));
    let budget = after_scanning(16 * SCAN_BEGIN_KEYS_MAX);
    let work = Work::ScanKey { len: 1, comparisons: 0, comparisons_max: 0 };
    assert_eq!(budget.charge_scanned_key(work), Err(OpError::AnswerTooLarge));
}

#[test]
fn a_scan_returns_each_key_that_exists_throughout_exactly_once() {
    let mut data = Keyspace::default();
    let lasting: Vec<String> = (0..300).map(|n| format!("key:{n}")).collect();
    for key in &lasting {
        db(&mut data).put(key.as_bytes(), b"v", None).unwrap();
    }
    let (mut cursor, mut seen, mut round) = (0, Vec::new(), 0);
    loop {
        let op = Op::Scan { cursor, count: 10, pattern: Some(b("key:*")) };
        let Answer::Page { cursor: next, keys } = run(&mut data, op) else { panic!("no page") };
        assert!(keys.len() <= 10 && next < 1 << 53, "a client may keep it as a double: {next}");
        seen.extend(keys.into_iter().map(|k| String::from_utf8(k.into_vec()).unwrap()));
        for n in 0..7 {
            let key = format!("passing:{}", (round * 5 + n) % 50);
            if !db(&mut data).remove(key.as_bytes()) {
                db(&mut data).put(key.as_bytes(), b"v", None).unwrap();
            }
        }
        round += 1;
        cursor = next;
        if cursor == 0 {
            break;
        }
    }
    let mut expected = lasting;
    expected.sort();
    seen.sort();
    assert_eq!(seen, expected);
}

#[test]
fn scan_without_a_match_advances_its_cursor() {
    let mut data = store(&[("a", "1"), ("b", "2"), ("c", "3")]);
    let op = Op::Scan { cursor: 0, count: 1, pattern: Some(b("nothing")) };
    let Answer::Page { cursor, keys } = run(&mut data, op) else { panic!("no page") };
    assert!(cursor != 0 && keys.is_empty());
    let op = Op::Scan { cursor: u64::MAX, count: 0, pattern: None };
    assert_eq!(run(&mut data, op), Answer::Page { cursor: 0, keys: vec![] });
}

#[test]
fn keys_with_the_same_position_are_on_the_same_scan_page() {
    let twins = TWINS;
    assert_eq!(
        KeyRef::of(0, twins[0].as_bytes()).position,
        KeyRef::of(0, twins[1].as_bytes()).position
    );
    let others = ["a", "b", "c", "d", "e"].map(|key| (key, ""));
    let mut data = store(&others);
    db(&mut data).put(twins[0].as_bytes(), b"1", None).unwrap();
    db(&mut data).put(twins[1].as_bytes(), b"2", None).unwrap();
    assert_eq!(run(&mut data, Op::Get { key: b(twins[0]) }), value("1"));
    let (mut cursor, mut pages) = (0, Vec::new());
    loop {
        let op = Op::Scan { cursor, count: 1, pattern: None };
        let Answer::Page { cursor: next, keys } = run(&mut data, op) else { panic!("no page") };
        pages.push(keys);
        assert!(pages.len() <= 6, "it moves on");
        cursor = next;
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(pages.len(), 6);
    assert!(pages.contains(&vec![b(twins[0]), b(twins[1])]), "{pages:?}");
}

#[test]
fn no_answer_exceeds_the_bound_of_its_operation() {
    let mut data = store(&[("a", "1")]);
    db(&mut data).put(b"v", &vec![b'v'; VALUE_BYTES_MAX], None).unwrap();
    let always = Condition::Always;
    for op in [
        Op::Get { key: b("v") },
        Op::MGet { keys: keys(&["v", "a", "v"]) },
        Op::Exists { keys: keys(&["v", "a"]) },
        Op::IncrBy { key: b("a"), by: 1 },
        Op::Set { key: b("v"), value: b(""), condition: always, get: true },
    ] {
        let mut budget = with_room_for(op.answer_bytes_max());
        let answer = within(&mut data, &op, &mut budget);
        assert!(!matches!(answer, Answer::Error(_)), "{op:?}");
    }
}

#[test]
fn a_stored_value_borrows_from_its_log_entry_but_an_answer_is_a_copy() {
    let entry = Arc::new(Payload::from(vec![7; 100_000]));
    let mut data = Keyspace::default();
    let budget = &mut whole_budget();
    let put = Op::Put { key: &b"k"[..], value: &entry[..] };
    assert_eq!(execute(&mut Database::writing(&mut data, 1, Some(&entry)), &put), Ok(Answer::Ok));
    assert!(entry.position_of(db(&mut data).get_or_empty(b"k").unwrap()).is_some());
    let Answer::Bytes(answer) = within(&mut data, &Op::Get { key: b("k") }, budget) else {
        panic!("none")
    };
    assert!(answer[..] == entry[..] && entry.position_of(&answer).is_none());
}
