//! Deduplication for any state machine. [`Once`] stores the result of each command in the replicated state, and returns
//! the stored result when the command is submitted again.
//!
//! A program gives each command a request id, which this API calls its [number](Numbers). If the program does not know
//! whether a command took effect, it may submit that command again with the same number, at any node. Duplicates are
//! detected in the same way as in the key-value store's [sessions](crate::table).

use std::io::{self, Write};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Instant;

use oarlock_raft::{
    Digester, EntryId, Frozen, Index, RestoreError, Room, Snapshot, Spill, StateMachine, StateView,
};
use oarlock_rpc::codec::fields::Input;
use oarlock_rpc::codec::{self, CodecError, Wire};
use serde::{Deserialize, Serialize};

use crate::encoding;
use crate::request_ids::{self, RequestIds};
use crate::table::{Admission, CachedAnswer, ClientId, Limits, Refused, SessionTable, Sessions};

/// A snapshot consists of these bytes, the session table, and the inner machine's snapshot.
const MAGIC: [u8; 8] = oarlock_raft::ONCE_MAGIC;

/// The limits of the session table of `Once`. A client of `Once` is usually a whole process, so its session may keep
/// more results than a session in the key-value store. These limits affect the replicated state, so they must never
/// change.
const LIMITS: Limits = Limits {
    sessions: 10_000,
    answers_per_session: 4096,
    bytes_per_session: 64 << 20,
    bytes: 256 << 20,
};

/// The bytes that the request id and `acked_below` add to an encoded command.
const NUMBER_BYTES: usize = 32;

/// Wraps a state machine so that each command is executed once, however often it is submitted.
/// Every duplicate gets the answer of that one execution.
///
/// A cluster must use `Once` from its first entry on: `Once` reads neither a log nor a snapshot
/// that was written without it.
///
/// The results of commands become part of the replicated state. They must therefore be the same on every node, and
/// their encoding must stay as stable as the encoding of commands ([`codec::assert_encoded`]).
///
/// `Once` keeps each result for as long as its client may still retry the command. It does so for the 10,000 most
/// recently active clients (usually processes), up to 64 MiB for each client and 256 MiB in total.
///
/// `Once` takes its snapshots with the inner machine's [`StateMachine::snapshot`] or [`freeze`](StateMachine::freeze),
/// and they are never incremental. It does not forward `restore_from` or `published`. A machine that needs those
/// methods to read its state directly from snapshot files should deduplicate commands itself.
pub struct Once<M> {
    machine: M,
    sessions: SessionTable<EncodedAnswer>,
}

impl<M> Once<M> {
    /// Wraps `machine`, which must not have executed any command yet.
    pub fn new(machine: M) -> Self {
        Self { machine, sessions: SessionTable::new(LIMITS) }
    }
}

impl<M: Default> Default for Once<M> {
    fn default() -> Self {
        Self::new(M::default())
    }
}

/// Reads go straight to the inner machine.
impl<M> Deref for Once<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.machine
    }
}

/// The encoded output of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EncodedAnswer(Arc<[u8]>);

impl CachedAnswer for EncodedAnswer {
    fn cost_bytes(&self) -> usize {
        /// Like [`LIMITS`], this determines the replicated state.
        const OVERHEAD_BYTES: usize = 32;

        OVERHEAD_BYTES + self.0.len()
    }

    fn encode(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Self, String> {
        Ok(Self(bytes.into()))
    }
}

/// A command together with its request id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Numbered<C> {
    client: ClientId,
    seq: u64,
    acked_below: u64,
    command: C,
}

impl<C> Numbered<C> {
    /// The command.
    pub fn command(&self) -> &C {
        &self.command
    }

    /// Returns the command, so that it can be given another number.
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
                // An output that cannot be encoded is not kept. It could not be sent to another
                // node either.
                let encoded = codec::encode(&output).ok().map(|bytes| EncodedAnswer(bytes.into()));
                self.sessions.remember(client, seq, encoded);
                Ok(output)
            }
            // If this build cannot decode an earlier build's answer, the answer counts as
            // forgotten.
            Admission::Remembered(EncodedAnswer(bytes)) => {
                codec::decode(&bytes).map_err(|_| Refused::Forgotten)
            }
            Admission::Refused(refused) => Err(refused),
        }
    }

    fn check_encoded(bytes: &[u8]) -> Result<(), CodecError> {
        let decoded = codec::decode::<Self::Command>(bytes).map(drop);
        // If the bytes are a command of the inner machine, the error can name the likely cause.
        decoded.map_err(|error| match codec::decode::<M::Command>(bytes) {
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

    fn applied_index(&self) -> Option<Index> {
        self.machine.applied_index()
    }

    fn set_history_id(&mut self, history_id: u64) {
        self.machine.set_history_id(history_id);
    }

    fn changed_keys(&self, numbered: &Self::Command) -> Option<Vec<Vec<u8>>> {
        self.machine.changed_keys(&numbered.command)
    }

    fn unsaved_bytes(&self) -> u64 {
        self.machine.unsaved_bytes()
    }

    fn set_spill(&mut self, spill: Arc<dyn Spill>) {
        self.machine.set_spill(spill);
    }

    fn state_bytes(&self) -> Option<u64> {
        self.machine.state_bytes()
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_sessions(&mut bytes, self.sessions.horizon(), self.sessions.sessions())
            .expect("writing to a vector cannot fail");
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
        debug_assert!(machine.below().is_empty(), "the machine got no snapshot to build on");
        let horizon = self.sessions.horizon();
        let sessions = self.sessions.sessions().clone();
        Some(Box::new(FrozenOnce { horizon, sessions, machine }))
    }

    fn view(&mut self) -> Option<Box<dyn StateView>> {
        let machine = self.machine.view()?;
        let horizon = self.sessions.horizon();
        let sessions = self.sessions.sessions().clone();
        Some(Box::new(FrozenOnce { horizon, sessions, machine }))
    }

    fn take_events(&mut self) -> bool {
        self.machine.take_events()
    }

    fn is_watched(&self) -> bool {
        self.machine.is_watched()
    }

    fn set_replaying(&mut self, replaying: bool) {
        self.machine.set_replaying(replaying);
    }
}

/// Writes the part of a snapshot that precedes the inner machine's bytes.
fn write_sessions(
    out: &mut dyn Write,
    horizon: Index,
    sessions: &Sessions<EncodedAnswer>,
) -> io::Result<()> {
    out.write_all(&MAGIC)?;
    encoding::write(out, horizon, sessions).map(|_| ())
}

/// The sessions and the inner machine at one log index, for a snapshot or a digest.
struct FrozenOnce<M: ?Sized> {
    horizon: Index,
    sessions: Sessions<EncodedAnswer>,
    machine: Box<M>,
}

impl StateView for FrozenOnce<dyn StateView> {
    fn digest(self: Box<Self>, digester: &mut Digester<'_>) -> io::Result<()> {
        let Self { horizon, sessions, machine } = *self;
        write_sessions(digester, horizon, &sessions)?;
        drop(sessions);
        machine.digest(digester)
    }
}

impl Frozen for FrozenOnce<dyn Frozen> {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        write_sessions(out, self.horizon, &self.sessions)?;
        self.machine.write_to(out)
    }

    fn len_hint(&self) -> Option<u64> {
        self.machine.len_hint()
    }
}

/// Assigns request ids to the commands of one client. A client is a process, or a component of a process. It remains
/// the same client only for as long as it remembers which commands it has submitted.
pub struct Numbers(Arc<RequestIds>);

/// The request id of a command. Drop it once the command is answered or abandoned.
pub struct Number(request_ids::RequestId);

impl Default for Numbers {
    fn default() -> Self {
        Self(Arc::new(RequestIds::default()))
    }
}

impl Numbers {
    /// Gives `command` the next number.
    ///
    /// At most 1,024 consecutive numbers can be in use. So this blocks while the `Number` that was issued 1,024 numbers
    /// earlier has not been dropped, and returns `None` if that lasts until `deadline`.
    ///
    /// `applied` must return the last log index that the node has applied. It is called only for the client's first
    /// command.
    pub fn number<C>(
        &self,
        command: C,
        applied: impl FnOnce() -> Index,
        deadline: Instant,
    ) -> Option<(Number, Numbered<C>)> {
        self.0.begin(applied);
        let number = self.0.open_until(deadline)?;
        let acked_below = number.acked_below();
        let numbered = Numbered { client: number.client, seq: number.seq, acked_below, command };
        Some((Number(number), numbered))
    }
}

impl Number {
    /// Starts a new session for this client. Call this after [`Refused::NoSession`], which means that the client was
    /// idle for so long that its session was evicted. Pass the `renew_at` from that error. Later numbers belong to the
    /// new session.
    pub fn expire(self, renew_at: Index) {
        self.0.expire(renew_at);
    }
}

#[cfg(test)]
mod tests;
