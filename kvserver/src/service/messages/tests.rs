//! Pins the bytes of requests and replies. Later builds must read this build's log, and nodes of
//! different builds must read each other's messages.

use std::assert_matches;
use std::sync::Arc;

use std::time::Duration;

use oarlock_keyspace::{Condition, Expiry, Watched};
use oarlock_rpc::codec::assert_encoded;

use super::*;
use crate::{KvMachine, NodeClock, Now};

fn request(ops: Vec<Op>) -> Request {
    let client = ClientId { born: 300, nonce: u64::MAX };
    Request { client, seq: 5, acked_below: 4, ops }
}

#[test]
fn encoding_of_writes_is_stable() {
    let [key, value, other] = [b"k", b"v", b"w"].map(Bytes::from);
    let pairs = vec![(key.clone(), value.clone())];
    let set = |condition, get| Op::Set { key: key.clone(), value: value.clone(), condition, get };
    let ops = vec![
        Op::Put { key: key.clone(), value: value.clone() },
        set(Condition::Always, true),
        set(Condition::Absent, false),
        set(Condition::Present, false),
        set(Condition::Equals(other.clone()), false),
        Op::Append { key: key.clone(), value: value.clone() },
        Op::IncrBy { key: key.clone(), by: -300 },
        Op::GetDel { key: key.clone() },
        Op::Del { keys: vec![key.clone()] },
        Op::DelIf { key, condition: Condition::Differs(other) },
        Op::MSet { pairs: pairs.clone() },
        Op::MSetNx { pairs },
    ];
    assert_encoded(
        &request(ops),
        "012c01(6)ffffffffffffffff05(7)04(7)0c(7)07(3)01(7)6b01(7)7608(3)01(7)6b01(7)76(4)0108(3)01(7)6b01(7)7601(4)08(3)01(7)6b01(7)7602(4)08(3)01(7)6b01(7)7603(3)01(7)770009(3)01(7)6b01(7)760a(3)01(7)6bd4feffffffffffff0b(3)01(7)6b0c(3)01(7)01(7)6b0d(3)01(7)6b04(3)01(7)770e(3)01(7)01(7)6b01(7)760f(3)01(7)01(7)6b01(7)76",
    );
}

#[test]
fn encoding_of_requests_with_time_and_of_the_resulting_state_is_stable() {
    let key = || Bytes::from(b"k");
    let change = |expiry| Op::Expire { key: key(), condition: Condition::Always, expiry };
    let condition = Condition::Absent;
    let expiry = Expiry::AfterMillis(9);
    let mut request = request(vec![
        Op::SetExpiring { key: key(), value: b"v".into(), condition, get: false, expiry },
        change(Expiry::Never),
        change(Expiry::AtUnixMillis(300)),
        change(Expiry::Keep),
        Op::TimeToLive { key: key() },
        Op::Index,
        Op::Watch { db: 1, key: key() },
        Op::IfUnchanged { watched: vec![Watched { db: 1, key: key(), token: 2 }], ops: 1 },
        Op::Command {
            db: 2,
            protocol: Protocol::Resp3,
            writes: true,
            words: vec!["INCR".into(), key()],
        },
    ]);
    let now = Now { monotonic: Duration::from_micros(7), wall: Duration::from_micros(8) };
    request.timestamp(NodeClock::default().timestamp(3, now));
    assert_encoded(
        &request,
        "012c01(6)ffffffffffffffff05(7)04(7)0a(7)10(3)01(7)6b01(7)7601(4)02(3)09(7)11(3)01(7)6b(8)11(3)01(7)6b(4)03(3)2c01(6)11(3)01(7)6b(4)01(3)12(3)01(7)6b13(3)14(3)0101(7)6b15(3)01(7)0101(7)6b02(7)01(3)16(3)0201(3)0102(7)04(7)494e435201(7)6b17(3)03(7)07(31)08(7)a08601(5)",
    );

    let mut machine = KvMachine::default();
    machine.apply_at(301, request).unwrap();
    assert_encoded(
        &machine.to_bytes(),
        "012801(6)05(8)01(7)2c01(6)ffffffffffffffff2d01(6)04(7)01(3)05(7)69(3)0109(7)01(3)02(3)01(7)02(3)01(7)02(3)01(7)02(3)2c01(6)02(3)2d01(6)02(3)02(7)01(3)07(3)04(7)3a310d0a0300f9ffffffffffffffff0108030001020201022001010101d6a3f8b1a0e8b4ee050101(4)d6113e0642d3dc0108(3)81ac02ad02016b76d6113e0642d3dc0906(3)01ad02016b31d6115802(3)8004(3)0100016b(8)d2(7)2801(14)",
    );
}

#[test]
fn encoding_of_reads_is_stable() {
    let key = Bytes::from(b"k");
    let ops = vec![
        Op::Get { key: key.clone() },
        Op::MGet { keys: vec![key.clone()] },
        Op::StrLen { key: key.clone() },
        Op::Exists { keys: vec![key.clone()] },
        Op::DbSize,
        Op::Scan { cursor: 7, count: 10, pattern: Some(key.clone()) },
        Op::Keys { pattern: key },
    ];
    let forwarded = Some(Forwarded { reserved: (2, 3), assumed_level: 300 });
    assert_encoded(
        &KvCall { forwarded, request: request(ops) },
        "010102(7)03(7)2c01(6)2c01(6)ffffffffffffffff05(7)04(7)07(11)01(7)6b01(3)01(7)01(7)6b02(3)01(7)6b03(3)01(7)01(7)6b04(3)05(3)07(7)0a(7)0101(7)6b06(3)01(7)6b",
    );
}

#[test]
fn encoding_of_replies_is_stable() {
    let value = Bytes::from(b"v");
    let errors = [
        OpError::NotAnInteger,
        OpError::Overflow,
        OpError::KeyTooLong,
        OpError::ValueTooLong,
        OpError::AnswerTooLarge,
        OpError::PatternTooLong,
    ];
    let answers = [
        Answer::Nil,
        Answer::Ok,
        Answer::Integer(-1),
        Answer::Bytes(value.clone()),
        Answer::List(vec![Some(value.clone()), None]),
        Answer::Page { cursor: 9, keys: vec![value] },
    ];
    let all: Vec<Answer> = answers.into_iter().chain(errors.map(Answer::Error)).collect();
    assert_encoded(
        &KvReply::Answers(all.into()),
        "01(4)0c(11)01(3)02(3)ffffffffffffffff03(3)01(7)7604(3)02(7)0101(7)760005(3)09(7)01(7)01(7)7606(7)06(3)01(3)06(3)02(3)06(3)03(3)06(3)04(3)06(3)05(3)",
    );

    let others = [
        (KvReply::Refused(Refused::NoSession { renew_at: 7 }), "0101(7)07(7)"),
        (KvReply::Refused(Refused::Forgotten), "0101(3)01(3)"),
        (KvReply::Refused(Refused::TooEarly), "0101(3)02(3)"),
        (KvReply::NotLeader { leader: Some(PeerId(3)) }, "0102(3)0103(7)"),
        (KvReply::Superseded, "0103(3)"),
        (KvReply::Unknown { id: EntryId::new(9, 2) }, "0104(3)09(7)02(7)"),
        (KvReply::Busy, "0105(3)"),
        (KvReply::TooLarge, "0106(3)"),
        (KvReply::Stopped { may_have_taken_effect: true }, "0107(3)01"),
        (KvReply::NoSpace, "0108(3)"),
    ];
    for (reply, expected) in others {
        assert_encoded(&reply, expected);
    }
}

fn method_of(call: &KvCall) -> Method {
    ServiceRequest::from(call.request.clone()).method()
}

#[test]
fn reads_with_long_answers_use_the_bulk_connection() {
    let mut call = KvCall::reading(vec![Op::Get { key: Bytes::from(b"k") }]);
    assert_eq!(method_of(&call), KV_REQUEST);
    call.request.ops.push(Op::MGet { keys: vec![Bytes::from(b"k")] });
    assert_eq!(method_of(&call), Method::bulk("Kv.Request"));
    call.request.seq = 1;
    assert_eq!(method_of(&call), KV_REQUEST);
}

#[test]
fn the_command_table_decides_which_connection_a_read_uses() {
    let (db, protocol, writes) = (0, oarlock_keyspace::Protocol::Resp2, false);
    let bulk = Method::bulk("Kv.Request");
    for (line, method) in [
        ("LRANGE k 0 -1", bulk),
        ("hgetall k", bulk),
        ("XINFO STREAM k", bulk),
        ("MGET a b", bulk),
        ("KEYS *", bulk),
        ("GET k", KV_REQUEST),
        ("LLEN k", KV_REQUEST),
        ("NONSENSE", KV_REQUEST),
    ] {
        let words: Vec<Bytes> = line.split(' ').map(Bytes::from).collect();
        let plain = Op::Command { db, protocol, writes, words: words.clone() };
        let restricted = Op::Restricted { db, protocol, writes, words, user: "user".into() };
        for op in [plain, restricted] {
            assert_eq!(method_of(&KvCall::reading(vec![op])), method, "{line}");
        }
    }
}

#[test]
fn a_small_put_is_a_small_entry() {
    let op = Op::Put { key: Bytes::from(b"key"), value: Bytes::from(b"x 0 1 y") };
    let request = Request { client: ClientId::random(0), seq: 1, acked_below: 1, ops: vec![op] };
    let bytes = codec::encode(&request).unwrap();
    assert!(bytes.len() <= 72, "{} bytes", bytes.len());
    assert_eq!(codec::decode::<Request>(&bytes).unwrap(), request);
}

#[test]
fn client_ids_are_unique() {
    let ids: std::collections::BTreeSet<_> = (0..1000).map(|_| ClientId::random(0).nonce).collect();
    assert_eq!(ids.len(), 1000);
}

#[test]
fn call_is_a_read_only_if_all_operations_read_and_it_has_no_sequence_number() {
    let get = Op::Get { key: Bytes::from(b"k") };
    let del = Op::GetDel { key: Bytes::from(b"k") };
    assert!(KvCall::reading(vec![get.clone(), Op::DbSize]).is_read());
    assert!(!KvCall::reading(vec![get.clone(), del]).is_read());

    let mut numbered = KvCall::reading(vec![get]);
    numbered.request.seq = 1;
    assert!(!numbered.is_read());
}

fn timestamp() -> Timestamp {
    let now = Now { monotonic: Duration::from_micros(7), wall: Duration::from_micros(8) };
    NodeClock::default().timestamp(3, now)
}

fn batch() -> Batch {
    let mut batch = Batch::default();
    batch.push(1, false);
    batch
}

fn put() -> Op {
    Op::Put { key: "k".into(), value: "v".into() }
}

fn sharded() -> Op {
    Op::Sharded { writes: true, call: "command".into() }
}

fn raise() -> Op {
    Request::raise_level(Level::TWO).ops.remove(0)
}

/// Builds every list of up to four operations, chosen from a `Put` and the special operations whose position in the
/// list matters. Each list is combined with each kind of sequence number.
fn all_short_requests() -> Vec<Request> {
    let timestamp = Op::Timestamp(Box::new(timestamp()));
    let ops = [put(), sharded(), raise(), read_index_question(), Op::Batch(batch()), timestamp];
    let mut lists = vec![Vec::new()];
    let mut next = 0;
    while lists[next].len() < 4 {
        let shorter = lists[next].clone();
        lists.extend(ops.iter().map(|op| [&shorter[..], std::slice::from_ref(op)].concat()));
        next += 1;
    }

    let seqs = [0, 5, 2 << NUMBER_BITS | 5, u64::MAX << NUMBER_BITS];
    lists
        .into_iter()
        .flat_map(|ops| seqs.map(|seq| Request { seq, ..request(ops.clone()) }))
        .collect()
}

#[test]
fn every_list_of_operations_round_trips_through_a_service_request() {
    for request in all_short_requests() {
        let call = KvCall { forwarded: Some(Forwarded::default()), request: request.clone() };
        let client_request = ServiceRequest::from(request.clone());
        assert_eq!(client_request.encode_forwarded(), codec::encode(&call), "{request:?}");
        assert_eq!(client_request.is_read(), call.is_read(), "{request:?}");
        assert_eq!(client_request.list_len(), request.ops.len(), "{request:?}");

        for in_memory in [client_request, ServiceRequest::from_entry(request.clone())] {
            assert_eq!(in_memory.encode(), codec::encode(&request), "{request:?}");
            assert_eq!(Request::from(in_memory), request);
        }
    }
}

#[test]
fn a_metadata_operation_becomes_a_field_only_at_its_expected_position() {
    let timestamp_op = || Op::Timestamp(Box::new(timestamp()));
    let entry_with = |seq, ops| {
        let ServiceRequest { action, batch, timestamp, .. } =
            ServiceRequest::from_entry(Request { seq, ..request(ops) });
        (action, batch.is_some(), timestamp.is_some())
    };

    let call =
        Action::CallShard { writes: true, has_long_answer: false, command: "command".into() };
    assert_eq!(
        entry_with(1, vec![sharded(), Op::Batch(batch()), timestamp_op()]),
        (call, true, true)
    );
    assert_matches!(entry_with(0, vec![raise()]), (Action::RaiseLevel { .. }, false, false));

    for strays in [
        vec![raise()],
        vec![put(), sharded()],
        vec![Op::Batch(batch()), put()],
        vec![timestamp_op(), put()],
        vec![read_index_question()],
    ] {
        assert_eq!(entry_with(1, strays.clone()), (Action::Execute(strays), false, false));
    }
    let late_batch = entry_with(1, vec![timestamp_op(), Op::Batch(batch())]);
    assert_eq!(late_batch, (Action::Execute(vec![timestamp_op()]), true, false));

    // A client can neither set the clock nor raise the level.
    for ops in [vec![put(), timestamp_op()], vec![raise()]] {
        let request = ServiceRequest::from(KvCall::reading(ops.clone()).request);
        assert_eq!((request.action, request.timestamp), (Action::Execute(ops), None));
    }
}

#[test]
fn outcomes_travel_as_the_released_pairs_of_answers() {
    let read_index = RequestOutcome::ReadIndex(EntryId::new(9, 2));
    let numbers = Answers::from(read_index.clone());
    assert_eq!(*numbers, [Answer::Integer(9), Answer::Integer(2)]);
    assert_eq!(RequestOutcome::from_answers_to(&Action::AskReadIndex, numbers.clone()), read_index);
    assert_eq!(RequestOutcome::from_answers(numbers.clone()), RequestOutcome::Answered(numbers));

    let refusal = Answers::from(RequestOutcome::NotRouted { index: 9 });
    assert_eq!(*refusal, [NOT_ROUTED, Answer::Integer(9)]);
    assert_eq!(RequestOutcome::from_answers(refusal), RequestOutcome::NotRouted { index: 9 });

    let handed_back = RequestOutcome::HandedBack(Arc::new(request(vec![put()]).into()));
    let encoded = codec::encode(&request(vec![put()])).unwrap();
    assert_eq!(*Answers::from(handed_back), [NOT_ROUTED, Answer::Bytes(encoded.into())]);
}
