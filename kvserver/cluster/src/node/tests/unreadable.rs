//! Tests the handling of group commands that this build cannot decode, both when they are sent to the leader and when
//! they are already in the log.

use oarlock_kvserver::sharding::with_batch;

use super::single_node::SingleNode;
use super::*;

fn put_command() -> Vec<u8> {
    let put = Op::Put { key: TAG.into(), value: "v".into() };
    codec::encode(&ShardCommand::Ops { ops: vec![(tag_slot(), put)], request_id: None }).unwrap()
}

/// A command of a new kind, and a known command with an operation of a new kind.
fn commands_of_a_later_build() -> [Vec<u8>; 2] {
    // The offset of the operation's enum tag in an encoded command. It follows the schema byte, the command's enum tag,
    // the number of operations and the slot.
    const OP_VARIANT_AT: usize = 1 + 4 + 8 + 2;

    let mut with_new_op = put_command();
    with_new_op[OP_VARIANT_AT] = 200;
    [vec![1, 200, 0, 0, 0], with_new_op]
}

fn bytes_that_are_no_command() -> [Vec<u8>; 5] {
    let cut = put_command()[..20].to_vec();
    let padded = [put_command(), vec![0]].concat();
    [Vec::new(), b"junk".to_vec(), b"\x01junk".to_vec(), cut, padded]
}

fn call_of(command: Vec<u8>) -> Vec<Op> {
    vec![Op::Sharded { writes: true, call: command.into() }]
}

fn entry_of(command: Vec<u8>) -> Entry {
    let client = ClientId { born: 0, nonce: 1 };
    let request = Request { client, seq: 1, acked_below: 1, ops: call_of(command) };
    let data = codec::encode(&request).unwrap().into();
    Entry { id: EntryId::new(1, 1), tag: EntryKind::Command.tag(), data }
}

fn unreadable_commands() -> impl Iterator<Item = Vec<u8>> {
    bytes_that_are_no_command().into_iter().chain(commands_of_a_later_build())
}

/// Leaders of the levels 1 and 2 appended any bytes that a clerk sent, and every peer skipped them.
#[test]
fn an_unreadable_command_is_skipped_up_to_level_two_and_stops_the_peer_above_it() {
    for level in (1..=Level::HIGHEST.number()).map(Level::new) {
        for command in unreadable_commands() {
            let mut machine = new_machine(FIRST);
            machine.apply_at(1, Request::raise_level(level)).unwrap();
            let result = machine.apply_entry_at(2, &entry_of(command).data);

            if level > Level::TWO {
                assert!(result.unwrap_err().to_string().contains("later build"));
            } else {
                assert_eq!(*result.unwrap().unwrap(), [Answer::Nil]);
            }
            assert_eq!(machine.value(TAG.as_bytes()), None);
        }
    }
}

#[test]
fn an_old_log_with_an_unreadable_command_replays() {
    for command in unreadable_commands() {
        Replayed::new(FIRST, None, &[entry_of(command)]).unwrap();
    }
}

#[test]
fn the_leader_appends_only_a_command_that_it_can_read() {
    let single = SingleNode::with_one_group();
    let first = single.node.first();
    let entries_for = |ops| {
        let before = first.status().last_index;
        let answers = first.client().execute(ops).unwrap();
        (first.status().last_index - before, answers[0] == Answer::Nil)
    };

    for bytes in unreadable_commands() {
        for batch in [None, Some(Batch::fast_attempt())] {
            assert_eq!(entries_for(with_batch(call_of(bytes.clone()), batch)), (0, true));
        }
    }
    assert_eq!(entries_for(call_of(put_command())), (1, false));
}
