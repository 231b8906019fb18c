//! Exactly once, for any state machine: the answers to its commands become part of the state.
//!
//! A program [numbers](Numbers) its commands, and may submit a command again under its number, at any node, as long as it
//! does not know whether the command took effect. The rules are those of the store's
//! [sessions](crate::sessions::table).

use std::io::{self, Write};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

use oarlock_keyspace::encoding::Input;
use oarlock_raft::{EntryId, Frozen, Index, RestoreError, Room, Snapshot, StateMachine};
use oarlock_rpc::codec::{self, CodecError, Wire};
use serde::{Deserialize, Serialize};

use crate::sessions::encoding;
use crate::sessions::request_ids::{self, RequestIds};
use crate::sessions::table::ClientId;
use crate::sessions::table::{Admission, Kept, Limits, Refused, SessionTable, Sessions};

/// A snapshot begins with this. Behind it are the sessions, and behind those the machine's own bytes.
const MAGIC: [u8; 8] = oarlock_raft::ONCE_MAGIC;

/// A client here is a whole process, so more is remembered of it than of a client of the store. Part of the state's
/// definition, like the cost of an [`Encoded`] answer.
const LIMITS: Limits = Limits {
    sessions: 10_000,
    answers_per_session: 4096,
    bytes_per_session: 64 << 20,
    bytes: 256 << 20,
};

/// So many bytes of an encoded command are its number, behind one for the schema.
const NUMBER_BYTES: usize = 32;

/// A state machine that executes each command once, however often it is submitted, and answers it the same each time.
///
/// A cluster must begin with it: it reads neither a log nor a snapshot that was written without. Answers become part of the
/// state: they must be the same at every node, and, like commands, stay encoded as they are
/// ([`codec::assert_encoded`]).
///
/// It remembers the answers of the last 10,000 clients, which are processes as a rule, while they may still ask for them:
/// 64 MiB for each client, and 256 MiB for all.
/// Snapshots are those of [`StateMachine::snapshot`] and [`freeze`](StateMachine::freeze), written as a whole: a machine that looks at
/// its state in them (`restore_from`, `published`) had better keep what it has answered by itself.
pub struct Once<M> {
    machine: M,
    sessions: SessionTable<Encoded>,
}

impl<M> Once<M> {
    /// `machine`, which has executed nothing yet.
    pub fn new(machine: M) -> Self {
        Self { machine, sessions: SessionTable::new(LIMITS) }
    }
}

impl<M: Default> Default for Once<M> {
    fn default() -> Self {
        Self::new(M::default())
    }
}

/// Reads see the machine itself.
impl<M> Deref for Once<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.machine
    }
}

/// An encoded answer.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Encoded(Arc<[u8]>);

impl Kept for Encoded {
    fn cost_bytes(&self) -> usize {
        const EACH: usize = 32;
        EACH + self.0.len()
    }

    fn encode(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        Ok(Self(bytes.into()))
    }
}

/// A command and its number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Numbered<C> {
    client: ClientId,
    seq: u64,
    acked_below: u64,
    command: C,
}

impl<C> Numbered<C> {
    /// The command, which is to have another number.
    pub fn into_command(self) -> C {
        self.command
    }
}

impl<C: Wire> Wire for Numbered<C> {
    const SCHEMA: u8 = C::SCHEMA;
    const MAX_BYTES: usize = C::MAX_BYTES.saturating_add(NUMBER_BYTES);

    fn len_hint(&self) -> usize {
        self.command.len_hint() + NUMBER_BYTES
    }
}

impl<M: StateMachine<Output: Wire>> StateMachine for Once<M> {
    type Command = Numbered<M::Command>;
    /// The machine's answer, or why the command was not executed this time.
    type Output = Result<M::Output, Refused>;

    fn apply(&mut self, id: EntryId, numbered: Self::Command) -> Self::Output {
        let Numbered { client, seq, acked_below, command } = numbered;
        match self.sessions.admit(id.index, client, seq, None, acked_below) {
            Admission::Execute => {
                let output = self.machine.apply(id, command);
                // One that cannot be encoded cannot be told to another node either.
                let encoded = codec::encode(&output).ok().map(|bytes| Encoded(bytes.into()));
                self.sessions.remember(client, seq, encoded);
                Ok(output)
            }
            // An answer of an earlier build that this one cannot read counts as forgotten.
            Admission::Remembered(Encoded(bytes)) => {
                codec::decode(&bytes).map_err(|_| Refused::Forgotten)
            }
            Admission::Refused(refused) => Err(refused),
        }
    }

    fn check_encoded(bytes: &[u8]) -> Result<(), CodecError> {
        let read = codec::decode::<Self::Command>(bytes).map(drop);
        read.map_err(|error| match codec::decode::<M::Command>(bytes) {
            Ok(_) => {
                let type_name = std::any::type_name::<Self::Command>();
                let reason = "it was submitted without `Once`".to_owned();
                CodecError::Malformed { type_name, reason }
            }
            Err(_) => error,
        })
    }

    fn is_once() -> bool {
        true
    }

    fn unsaved_bytes(&self) -> u64 {
        self.machine.unsaved_bytes()
    }

    fn state_bytes(&self) -> Option<u64> {
        self.machine.state_bytes()
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let (horizon, sessions) = (self.sessions.horizon(), self.sessions.sessions());
        write_head(&mut bytes, horizon, sessions).expect("memory takes everything");
        bytes.extend(self.machine.snapshot());
        bytes
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let mut input = Input(snapshot);
        if input.array("magic").ok() != Some(MAGIC) {
            let why = "it was written without `Once`: a cluster that began without goes on without";
            return Err(RestoreError(why.to_owned()));
        }
        let sessions = encoding::read(&mut input, LIMITS).map_err(RestoreError)?;
        self.machine.restore(input.0)?;
        self.sessions = sessions;
        Ok(())
    }

    fn freeze(&mut self, _current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        let machine = self.machine.freeze(None, room)?;
        debug_assert!(machine.below().is_empty(), "it was given nothing to go on from");
        let (horizon, sessions) = (self.sessions.horizon(), self.sessions.sessions().clone());
        Some(Box::new(FrozenOnce { horizon, sessions, machine }))
    }

    fn set_replaying(&mut self, replaying: bool) {
        self.machine.set_replaying(replaying);
    }
}

fn write_head(out: &mut dyn Write, horizon: Index, sessions: &Sessions<Encoded>) -> io::Result<()> {
    out.write_all(&MAGIC)?;
    encoding::write(out, horizon, sessions).map(|_| ())
}

/// All of it at one moment.
struct FrozenOnce {
    horizon: Index,
    sessions: Sessions<Encoded>,
    machine: Box<dyn Frozen>,
}

impl Frozen for FrozenOnce {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        write_head(out, self.horizon, &self.sessions)?;
        self.machine.write_to(out)
    }

    fn len_hint(&self) -> Option<u64> {
        self.machine.len_hint()
    }
}

/// Numbers the commands of one client: a process, or a part of one, for as long as it remembers what it has submitted.
pub struct Numbers(Arc<RequestIds>);

/// The number of a command. Drop it once the command is answered or given up.
pub struct Number(request_ids::Number);

impl Default for Numbers {
    fn default() -> Self {
        Self(Arc::new(RequestIds::new()))
    }
}

impl Numbers {
    /// Numbers `command`. Waits while a command that is 1,024 numbers older has no answer yet; `None` if that lasts until
    /// `deadline`. `applied` says up to which index the node that is asked has applied the log; that is asked once.
    pub fn number<C>(
        &self,
        command: C,
        applied: impl FnOnce() -> Index,
        deadline: Instant,
    ) -> Option<(Number, Numbered<C>)> {
        self.0.begin(applied);
        let number = self.0.open_until(deadline)?;
        let (client, seq, acked_below) = (number.client, number.seq, number.acked_below());
        let numbered = Numbered { client, seq, acked_below, command };
        Some((Number(number), numbered))
    }
}

impl Number {
    /// The client was refused, having been silent for long ([`Refused::NoSession`]): its next numbers are those of a new
    /// one, which begins at the index that it was told.
    pub fn expire(self, renew_at: Index) {
        self.0.expire(renew_at);
    }
}

#[cfg(test)]
mod tests;
