//! The read with which a node asks the leader for a *read index*: an entry that is no older than any
//! write answered so far. A node that has applied that entry has caught up.
//!
//! It travels as a command that no table has, so it is retried like any read, and a leader of an
//! earlier release replies with an error.

use oarlock_keyspace::{Answer, Answers, Op, Protocol};
use oarlock_raft::EntryId;

const NAME: &[u8] = b"read index";

/// The only operation of the request.
pub(super) fn question() -> Op {
    Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words: vec![NAME.into()] }
}

pub(super) fn is_question(ops: &[Op]) -> bool {
    matches!(ops, [Op::Command { words, .. }] if matches!(&words[..], [name] if **name == *NAME))
}

pub(super) fn to_answers(id: EntryId) -> Answers {
    [id.index, id.term].map(|number| Answer::Integer(number.cast_signed())).to_vec().into()
}

pub(super) fn from_answers(answers: &[Answer]) -> Option<EntryId> {
    let [Answer::Integer(index), Answer::Integer(term)] = answers else { return None };
    Some(EntryId::new(index.cast_unsigned(), term.cast_unsigned()))
}
