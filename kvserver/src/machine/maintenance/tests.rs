//! Tests of a leader's maintenance entries, with a restart after each.

use oarlock_keyspace::clock::{Reading, Timestamp};
use oarlock_keyspace::{Answer, Batch, Bytes, Level, Op, Protocol};

use super::*;
use crate::{ClientId, Request};

/// A store at the highest feature level, and the index of its last entry. It restarts from a snapshot after each entry.
struct Replica(KvMachine, u64);

fn timestamp_at(seconds: i64) -> Timestamp {
    let micros = seconds * 1_000_000;
    Timestamp { term: 1, monotonic: micros, wall: micros, wall_error: 0, last: Reading::default() }
}

impl Replica {
    fn new() -> Self {
        let mut machine = KvMachine::default();
        machine.apply_at(1, Request::raise_level(Level::HIGHEST)).unwrap();
        Self(machine, 1)
    }

    fn apply(&mut self, entry: Vec<u8>) -> ApplyResult {
        self.1 += 1;
        let result = self.0.apply_entry_at(self.1, &entry.into()).unwrap();
        self.0.replace_by(&self.0.to_bytes()).unwrap();
        result
    }

    fn maintenance(&mut self, entry: &Maintenance) -> ApplyResult {
        self.apply(codec::encode(entry).unwrap())
    }

    fn request(&self, seconds: i64, line: &str) -> Vec<u8> {
        let words = line.split(' ').map(Bytes::from).collect();
        let ops = vec![Op::Command { db: 0, protocol: Protocol::Resp2, writes: true, words }];
        let client = ClientId { born: 0, nonce: 1 };
        let mut request = Request { client, seq: self.1, acked_below: 0, ops };
        request.timestamp(timestamp_at(seconds));
        codec::encode(&request).unwrap()
    }

    #[track_caller]
    fn check(&mut self, seconds: i64, line: &str, reply: &str) {
        assert_eq!(self.apply(self.request(seconds, line)), replied(reply), "{line}");
    }
}

#[expect(clippy::unnecessary_wraps, reason = "it is compared with results")]
fn replied(reply: &str) -> ApplyResult {
    Ok(vec![Answer::Reply(format!("{reply}\r\n").as_str().into())].into())
}

#[test]
fn a_request_in_pieces_is_executed_once_and_only_if_all_its_pieces_are_in_order() {
    let mut replica = Replica::new();
    let request = replica.request(0, "INCR counter");
    let thirds: Vec<&[u8]> = request.chunks(request.len().div_ceil(3)).collect();
    let piece = |upload, nth: u32| Maintenance::Piece {
        upload,
        nth,
        is_last: nth == 2,
        bytes: thirds[nth as usize].into(),
    };

    replica.maintenance(&piece(7, 0)).unwrap();
    assert_eq!(replica.maintenance(&piece(7, 2)), Err(Refused::TooEarly));
    assert_eq!(replica.maintenance(&piece(8, 1)), Err(Refused::TooEarly));
    for upload in [8, 9] {
        replica.maintenance(&piece(upload, 0)).unwrap();
        replica.check(0, "SET between 1", "+OK");
        replica.maintenance(&piece(upload, 1)).unwrap();
        assert_eq!(replica.maintenance(&piece(upload, 2)), replied(":1"));
        assert!(!replica.0.keyspace.has_pieces());
    }
}

#[test]
fn a_lock_does_not_expire_while_its_renewal_waits_behind_a_stall() {
    let mut replica = Replica::new();
    replica.check(0, "SET renewed 1 EX 30", "+OK");
    replica.check(0, "SET abandoned 1 EX 30", "+OK");
    replica.maintenance(&Maintenance::Stall(timestamp_at(2))).unwrap();
    replica.maintenance(&Maintenance::Stall(timestamp_at(58))).unwrap();
    replica.check(60, "EXPIRE renewed 30", ":1");

    replica.maintenance(&Maintenance::Resume).unwrap();
    replica.check(60, "TTL renewed", ":30");
    replica.check(60, "EXISTS abandoned", ":0");
}

#[test]
fn a_long_reply_is_given_again_to_a_request_that_is_repeated() {
    let mut replica = Replica::new();
    replica.maintenance(&Maintenance::MemberMemory(1 << 30)).unwrap();
    replica.check(0, "SETRANGE long 19999999 x", ":20000000");

    let mut turn = Batch::default();
    turn.takes_slow_slot = true;
    turn.push(1, false);
    let mut request: Request = codec::decode(&replica.request(0, "GETDEL long")).unwrap();
    request.ops.insert(1, Op::Batch(turn));
    let entry = codec::encode(&request).unwrap().into();

    let [first, again] = [4, 5].map(|index| replica.0.apply_entry_at(index, &entry).unwrap());
    assert!(first.is_ok_and(|first| first[0].cost_bytes() > 20_000_000 && again == Ok(first)));
}

#[test]
fn a_slow_command_of_another_client_evicts_only_the_replies_above_8_mib() {
    for (value_bytes, is_kept) in [(8_000_000, true), (9_000_000, false)] {
        let mut replica = Replica::new();
        replica.maintenance(&Maintenance::MemberMemory(1 << 30)).unwrap();
        replica.check(
            0,
            &format!("SETRANGE long {} x", value_bytes - 1),
            &format!(":{value_bytes}"),
        );

        let slow_command = |nonce, line| {
            let mut turn = Batch::default();
            turn.takes_slow_slot = true;
            turn.push(1, false);
            let mut request: Request = codec::decode(&replica.request(0, line)).unwrap();
            request.client.nonce = nonce;
            request.ops.insert(1, Op::Batch(turn));
            codec::encode(&request).unwrap().into()
        };
        let pop = slow_command(100, "GETDEL long");
        let other = slow_command(101, "SET k v");

        let first = replica.0.apply_entry_at(4, &pop).unwrap();
        assert!(first.is_ok() && replica.0.apply_entry_at(5, &other).unwrap().is_ok());
        let again = replica.0.apply_entry_at(6, &pop).unwrap();
        assert_eq!(again == first, is_kept, "{value_bytes}");
    }
}

#[test]
fn the_entries_keep_their_encoding() {
    codec::assert_encoded::<Maintenance>(&Maintenance::MemberMemory(7), "55(4)07(7)");
    codec::assert_encoded::<Maintenance>(&Maintenance::DiskLimit(None), "5501(4)");
    codec::assert_encoded::<Maintenance>(&Maintenance::Resume, "5503(3)");
    codec::assert_encoded::<Maintenance>(&Maintenance::DropPieces, "5505(3)");
}
