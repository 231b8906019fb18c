//! The commands that clerks and migrators send to a group, and the group's answers.
//!
//! Commands are also the entries of the group's log, so the order of variants and fields is part of
//! the format on disk. `formats` encodes the steps of a move and their answers.

use oarlock_kvserver::sharding::{Key, Kind, MovingRecord};
use oarlock_kvserver::{Answers, Bytes, Op, REQUEST_BYTES_MAX, key_slot};
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use crate::config::GroupId;
use crate::error::Error;
use crate::placement::Move;
use crate::sessions::{Refusal, RequestId, SessionPage};

/// A call to a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Command {
    /// A clerk's request.
    Request(Request),
    /// One step of a move, from a migrator.
    Step(Move, Step),
    /// The bootstrap entry: the group's id, and whether the group is standalone.
    Found(GroupId, bool),
}

impl Wire for Command {
    const MAX_BYTES: usize = REQUEST_BYTES_MAX;
}

/// The answer to a [`Command`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Output {
    /// The answer to a clerk's request.
    Response(Response),
    /// The answer to a migrator's step.
    Progress(MoveProgress),
}

impl Wire for Output {
    const MAX_BYTES: usize = codec::MAX_BYTES;
}

/// A clerk's request. All of its keys must be in one slot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Operations that change nothing.
    Read(Vec<Op>),
    /// Operations that are executed atomically. The id lets the group recognise duplicates.
    Write(RequestId, Vec<Op>),
    /// Sets the value if the key has the expected version. This needs no session: a duplicate
    /// fails, because the first attempt has raised the version.
    PutVersioned {
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
        /// The version that the key must have; 0 creates the key.
        version: u64,
    },
}

impl Request {
    /// The slot of the request's keys. Fails if there is no key, if the keys are in several slots,
    /// or if a group does not support one of the operations.
    pub fn slot(&self) -> Result<u16, Error> {
        let mut slots = self.keys()?.into_iter().map(|key| key_slot(key));
        let first = slots.next().ok_or_else(|| invalid("a request needs a key"))?;
        if slots.all(|slot| slot == first) {
            return Ok(first);
        }
        Err(invalid("the keys of a request must be of one slot; give them the same {tag}"))
    }

    /// Every key that the request may read or write.
    pub(crate) fn keys(&self) -> Result<Vec<&Bytes>, Error> {
        let ops = match self {
            Self::PutVersioned { key, .. } => return Ok(vec![key]),
            Self::Read(ops) if !ops.iter().all(Op::is_read) => {
                return Err(invalid("a read holds an operation that writes"));
            }
            Self::Read(ops) | Self::Write(_, ops) => ops,
        };

        let mut all_keys = Vec::new();
        for op in ops {
            match op {
                Op::Get { key }
                | Op::StrLen { key }
                | Op::Put { key, .. }
                | Op::Set { key, .. }
                | Op::Append { key, .. }
                | Op::IncrBy { key, .. }
                | Op::GetDel { key }
                | Op::DelIf { key, .. } => all_keys.push(key),
                Op::MGet { keys } | Op::Exists { keys } | Op::Del { keys } => all_keys.extend(keys),
                Op::MSet { pairs } | Op::MSetNx { pairs } => {
                    all_keys.extend(pairs.iter().map(|(key, _)| key));
                }
                _ => return Err(invalid(UNSUPPORTED)),
            }
        }
        Ok(all_keys)
    }
}

const UNSUPPORTED: &str = "a sharded group executes only Get, MGet, StrLen, Exists, Put, Set, \
                           Append, IncrBy, GetDel, Del, DelIf, MSet and MSetNx";

fn invalid(reason: &str) -> Error {
    Error::Invalid(reason.to_owned())
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    /// The request was executed. There is one answer for each operation.
    Answers(Answers),
    /// The group does not own the slot at present. This attempt has no effect.
    NotOwner,
    /// The session table rejected the request's id.
    Refused(Refusal),
    /// The request failed with this error. This attempt has no effect.
    Failed(Error),
}

/// One step of a move. Any step may arrive late, twice, or from several migrators.
#[derive(Clone, Debug)]
pub enum Step {
    /// Tells the new group to take slots that never had an owner.
    Create,
    /// Asks the old group for a page.
    Export {
        /// Where the page begins.
        from: Cursor,
        /// The approximate size of the page.
        page_bytes: u32,
        /// Whether the old group stops serving the slots with this log entry.
        release: Release,
    },
    /// Hands a page to the new group. With the last page, that group starts serving the slots.
    Install(Box<Page>),
    /// Tells the old group to delete a page of keys, once the new group owns the slots.
    Delete {
        /// The approximate total size of the keys to delete.
        page_bytes: u32,
    },
    /// Tells the old group to keep the slots, unless it has released them.
    Withdraw,
    /// Tells the new group to delete a page of keys, once the old group has kept the slots.
    Discard {
        /// The approximate total size of the keys to delete.
        page_bytes: u32,
    },
}

/// Whether the old group gives up the slots when it exports a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Release {
    /// The old group keeps serving the slots.
    No,
    /// The old group releases the slots if this page holds everything that the new group lacks.
    IfComplete,
    /// The old group stops serving the slots even if more pages remain to be sent. From feature level 3 on, it first
    /// waits until it has deleted all of its expired keys.
    Now,
}

/// The answer to a [`Step`].
#[derive(Clone, Debug)]
pub enum MoveProgress {
    /// The old group has exported this page.
    Exported(Box<Page>),
    /// The new group needs the page that begins at this cursor.
    Wants(Cursor),
    /// The new group owns the slots. The old group may still have keys to delete.
    Arrived,
    /// The move is finished.
    Done,
    /// The step does not fit the group's state, for the given reason. It has no effect.
    Refused(String),
    /// The move was cancelled, and the old group keeps the slots. The new group may still have to delete the keys that
    /// it has received.
    Kept,
}

/// A position in the data of a move. Every page that is not empty advances it.
///
/// A move first sends the *initial copy* of the records, in the store's order. Then it sends the *dirty* records, which
/// clients have changed since the move began, in the order of their last change. Each change has a sequence number, its
/// *version*. Client sessions that have changed may be included in any page.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The last record of the initial copy that has been sent.
    pub(crate) copied_through: Option<Key>,
    /// Whether the initial copy is finished.
    pub(crate) is_copied: bool,
    /// The version of the last dirty key that has been sent.
    pub(crate) keys_version: u64,
    /// The version of the last session that has been sent.
    pub(crate) sessions_version: u64,
    /// Set if the last record was too long for one page, and only its first pieces have been sent.
    pub(crate) unfinished: Option<Unfinished>,
}

impl Cursor {
    /// Whether the formats of level 1 can hold this cursor.
    pub(crate) fn fits_level_one(&self) -> bool {
        self.unfinished.is_none() && self.copied_through.as_ref().is_none_or(Key::is_of_client)
    }
}

/// A long record of which only the first pieces have been sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unfinished {
    pub(crate) key: Key,
    pub(crate) sent_bytes: u64,
    /// The sequence number of the record's last change at the time when those pieces were sent, or `None` if it had not
    /// changed during the move. If the number differs later, the record has changed again, and must be resent from its
    /// start.
    pub(crate) version: Option<u64>,
}

/// The records and sessions between two cursors.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Page {
    pub(crate) from: Cursor,
    pub(crate) to: Cursor,
    pub(crate) records: Vec<MovingRecord>,
    pub(crate) sessions: SessionPage,
    /// The number of keys that clients have changed during the move, and that remain to be sent after this page. It is
    /// 0 during the initial copy.
    pub(crate) backlog: u64,
    /// Whether the old group has released the slots, and has nothing more to send.
    pub(crate) is_last: bool,
    /// An upper bound of the fencing tokens that the old group has issued to lock holders. The new group's tokens must
    /// continue above it.
    pub(crate) fencing_number: u64,
    /// The highest id that the old group has assigned to a collection, or to the lease on a popped element. The new
    /// group must not assign these ids again.
    pub(crate) last_collection_number: u64,
}

impl Page {
    /// Whether the page contains only what feature level 1 supports. If so, it can be written in the encoding of level
    /// 1, and a group at that level can install it.
    pub(crate) fn fits_level_one(&self) -> bool {
        let is_string = |MovingRecord { key, value, .. }: &MovingRecord| {
            key.is_of_client() && value.as_ref().is_none_or(|value| value.kind == Kind::String)
        };
        self.last_collection_number == 0
            && self.from.fits_level_one()
            && self.to.fits_level_one()
            && self.records.iter().all(is_string)
    }
}
