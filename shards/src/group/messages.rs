//! What clerks and migrators send to a group, and what it answers. Commands are also the entries of its log.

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
    /// Of a clerk.
    Request(Request),
    /// Of a migrator.
    Step(Move, Step),
    /// The first entry: which group this is, and whether it is standalone.
    Found(GroupId, bool),
}

impl Wire for Command {
    const MAX_BYTES: usize = REQUEST_BYTES_MAX;
}

/// The answer to a [`Command`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Output {
    /// To a clerk.
    Response(Response),
    /// To a migrator.
    Progress(MoveProgress),
}

impl Wire for Output {
    const MAX_BYTES: usize = codec::MAX_BYTES;
}

/// What a clerk asks for. All its keys are of one slot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// Operations that change nothing.
    Read(Vec<Op>),
    /// Operations that are executed together, and once.
    Write(RequestId, Vec<Op>),
    /// Sets the value if the key has this version. Needs no session: the second time the version is another.
    PutVersioned {
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
        /// The version before; 0 creates the key.
        version: u64,
    },
}

impl Request {
    /// The slot of its keys.
    pub fn slot(&self) -> Result<u16, Error> {
        let mut slots = self.keys()?.into_iter().map(|key| key_slot(key));
        let first = slots.next().ok_or_else(|| invalid("a request needs a key"))?;
        if slots.all(|slot| slot == first) {
            return Ok(first);
        }
        Err(invalid("the keys of a request must be of one slot; give them the same {tag}"))
    }

    /// Every key that it may read or change.
    pub(crate) fn keys(&self) -> Result<Vec<&Bytes>, Error> {
        let ops = match self {
            Self::PutVersioned { key, .. } => return Ok(vec![key]),
            Self::Read(ops) if !ops.iter().all(Op::is_read) => {
                return Err(invalid("a read holds an operation that writes"));
            }
            Self::Read(ops) | Self::Write(_, ops) => ops,
        };
        let mut all = Vec::new();
        for op in ops {
            match op {
                Op::Get { key }
                | Op::StrLen { key }
                | Op::Put { key, .. }
                | Op::Set { key, .. }
                | Op::Append { key, .. }
                | Op::IncrBy { key, .. }
                | Op::GetDel { key }
                | Op::DelIf { key, .. } => all.push(key),
                Op::MGet { keys } | Op::Exists { keys } | Op::Del { keys } => all.extend(keys),
                Op::MSet { pairs } | Op::MSetNx { pairs } => {
                    all.extend(pairs.iter().map(|(key, _)| key));
                }
                _ => return Err(invalid(UNSUPPORTED)),
            }
        }
        Ok(all)
    }
}

const UNSUPPORTED: &str = "a sharded group executes only Get, MGet, StrLen, Exists, Put, Set, Append, \
                           IncrBy, GetDel, Del, DelIf, MSet and MSetNx";

fn invalid(why: &str) -> Error {
    Error::Invalid(why.to_owned())
}

/// The answer to a [`Request`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    /// One for each operation.
    Answers(Answers),
    /// The group does not own the slot now; this try has no effect.
    NotOwner,
    /// The client's session does not let the request through.
    Refused(Refusal),
    /// This try has no effect, for this reason.
    Failed(Error),
}

/// One step of a move. Any step may come late, twice, and from several migrators.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Step {
    /// To the new group: own slots that never had an owner.
    Create,
    /// To the old group: send a page.
    Export {
        /// Where the page begins.
        from: Cursor,
        /// About how long it may be.
        page_bytes: u32,
        /// Whether this entry ends the ownership.
        release: Release,
    },
    /// To the new group: take a page, and with the last page the ownership.
    Install(Box<Page>),
    /// To the old group, once the new group owns the slots: delete a page of keys.
    Delete {
        /// About how many bytes of keys.
        page_bytes: u32,
    },
}

/// Whether an export ends the old group's ownership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Release {
    /// The old group goes on serving.
    No,
    /// If the page holds all that the new group lacks.
    IfComplete,
    /// However much the new group lacks.
    Now,
}

/// The answer to a [`Step`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum MoveProgress {
    /// The page that was asked for.
    Exported(Box<Page>),
    /// The new group needs the page that begins here.
    Wants(Cursor),
    /// The new group owns the slots; the old group may still have keys to delete.
    Arrived,
    /// The move is over.
    Done,
    /// The step does not fit the group's state, and has no effect.
    Refused(String),
}

/// How much of the moving slots the new group has. Every page that holds anything advances it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The last key of the copy so far, in the store's order.
    pub(crate) copied_through: Option<Bytes>,
    pub(crate) is_copied: bool,
    /// Stamps in the old group's journals.
    pub(crate) keys_stamp: u64,
    pub(crate) sessions_stamp: u64,
}

/// What lies between two cursors.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Page {
    pub(crate) from: Cursor,
    pub(crate) to: Cursor,
    /// Keys with their values; `None` for a key that was deleted. With the milliseconds to live of a key that expires.
    pub(crate) records: Vec<(Bytes, Option<Bytes>, Option<u64>)>,
    pub(crate) sessions: SessionPage,
    /// How many changed keys did not fit; counted once the copy is done.
    pub(crate) backlog: u64,
    /// The old group has released the slots, and nothing follows this page.
    pub(crate) is_last: bool,
    /// The old group has given no higher one to the holder of a lock.
    pub(crate) fencing_number: u64,
}
