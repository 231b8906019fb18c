//! The replicated state machine: keys and values, and the sessions that make each request count once.
//! Pure: its state depends on the log alone.

pub(crate) mod sharded;
mod snapshot;
mod version_4;

use std::cell::OnceCell;
use std::fmt;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use oarlock_keyspace::bytes::Entry;
use oarlock_keyspace::clock::{Stamp, Timing};
use oarlock_keyspace::key::{DATABASES, DEADLINES, SCRIPTS};
use oarlock_keyspace::tree::compaction::{Policy, parts_kept};
use oarlock_keyspace::tree::lsm::Immutable;
use oarlock_keyspace::tree::section::Section;
use oarlock_keyspace::tree::totals::Total;
use oarlock_keyspace::{Answers, Database, Keyspace, Op, commands};
use oarlock_raft::{
    EntryId, Frozen, Part, RestoreError, Room, Snapshot, SnapshotMeta, StateMachine,
};
use oarlock_rpc::codec::{self, CodecError};
use oarlock_storage::Payload;
use parking_lot::Mutex;

use crate::service::messages::Request;
use crate::sessions::table::{Admission, Limits, Refused, SessionTable};
use snapshot::Head;

/// A state of at most so many bytes is written on the applier: that takes less time than to freeze it.
const SMALL_BYTES: u64 = 64 << 10;

/// A stamped entry removes so many expired keys, and one more for each of its operations: about a millisecond of work.
const SWEPT_KEYS: usize = 512;

/// What applying a request comes to: its answers, or why it was not executed.
pub type Outcome = Result<Answers, Refused>;

/// Numbers about the state that other threads may read without asking the machine.
///
/// The machine writes them after each entry, except while it applies the log again after a restart. They were true at
/// this peer a moment ago, and may be behind the leader's: for display, never for decisions.
#[derive(Debug, Default)]
pub struct Gauges {
    /// How many keys there are.
    pub keys: AtomicU64,
    /// The sum of the lengths of all keys and values.
    pub data_bytes: AtomicU64,
    /// How many clients have a session.
    pub sessions: AtomicU64,
}

/// How many keys a peer has, for display like the [`Gauges`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyCounts {
    /// The keys of each database.
    pub keys: [u64; DATABASES as usize],
    /// How many of them have an expiry.
    pub expiring: [u64; DATABASES as usize],
    /// How many expired keys this process has removed.
    pub expired: u64,
    /// How many scripts are kept.
    pub scripts: u64,
}

/// Is told of each change of a machine's [`Timing`].
struct Observer {
    told: Timing,
    tell: Box<dyn Fn(Timing) + Send + Sync>,
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observer").finish_non_exhaustive()
    }
}

/// The key-value store as a state machine.
#[derive(Debug)]
pub struct KvMachine {
    data: Keyspace,
    /// The state of a machine that is built around this one. It is part of every snapshot.
    annex: Vec<u8>,
    gate: Option<Box<dyn sharded::Gate>>,
    sessions: SessionTable<Answers>,
    limits: Limits,
    gauges: Arc<Gauges>,
    pub(crate) key_counts: Arc<Mutex<KeyCounts>>,
    observer: Option<Observer>,
    policy: Policy,
    /// Whether a frozen state may become the current snapshot.
    has_frozen: bool,
}

impl Default for KvMachine {
    fn default() -> Self {
        Self::new(Limits::default())
    }
}

impl KvMachine {
    /// An empty store.
    pub fn new(limits: Limits) -> Self {
        Self {
            data: Keyspace::default(),
            annex: Vec::new(),
            gate: None,
            sessions: SessionTable::new(limits),
            limits,
            gauges: Arc::default(),
            key_counts: Arc::default(),
            observer: None,
            policy: parts_kept,
            has_frozen: false,
        }
    }

    /// The state's time, for a [`NodeClock`](crate::NodeClock).
    pub fn timing(&self) -> Timing {
        self.data.timing()
    }

    /// Has `tell` called whenever an entry or a snapshot changes the [`timing`](Self::timing). It must not wait.
    pub fn on_timing(&mut self, tell: impl Fn(Timing) + Send + Sync + 'static) {
        self.observer = Some(Observer { told: self.timing(), tell: Box::new(tell) });
    }

    /// From here on `keep` says how many parts of the last snapshot the next one keeps, given their lengths, that
    /// of a part with what is new, and that of a snapshot with everything. For tests, whose states are small.
    #[doc(hidden)]
    pub fn set_keep(&mut self, keep: fn(&[u64], u64, u64) -> usize) {
        self.policy = keep;
    }

    /// The numbers to look at from outside.
    pub fn gauges(&self) -> Arc<Gauges> {
        Arc::clone(&self.gauges)
    }

    /// Executes the request of the entry at `index`, unless its session knows better.
    pub fn apply_at(&mut self, index: u64, request: Request) -> Outcome {
        self.apply_from(index, request, None)
    }

    /// [`apply_at`](Self::apply_at), for the request that is encoded as `entry`. Long keys and values are not copied, but
    /// stay in the entry.
    pub fn apply_entry_at(&mut self, index: u64, entry: &Payload) -> Result<Outcome, CodecError> {
        let request = decode(entry)?;
        Ok(self.apply_from(index, request, Some(&Arc::new(entry.clone()))))
    }

    fn apply_from<B: AsRef<[u8]>>(
        &mut self,
        index: u64,
        request: Request<B>,
        entry: Entry<'_>,
    ) -> Outcome {
        let (seq, behind) = (request.number(), request.behind());
        let Request { client, acked_below, mut ops, .. } = request;
        if let Some(Op::Stamp(stamp)) = ops.pop_if(|op| matches!(op, Op::Stamp(_))) {
            self.advance(&stamp, ops.len())?;
            if seq == 0 && ops.is_empty() {
                self.publish();
                return Ok(Vec::new().into());
            }
        }
        let outcome = match self.sessions.admit(index, client, seq, behind, acked_below) {
            Admission::Remembered(answers) => Ok(answers),
            Admission::Refused(reason) => Err(reason),
            Admission::Execute => {
                let answers = self.apply_at_gate(index, &ops).unwrap_or_else(|| {
                    commands::execute(Database::writing(&mut self.data, index, entry), &ops)
                });
                self.sessions.remember(client, seq, Some(answers.clone()));
                Ok(answers)
            }
        };
        self.publish();
        outcome
    }

    /// Moves the clock for an entry of so many operations, and removes some keys that have expired.
    fn advance(&mut self, stamp: &Stamp, ops: usize) -> Result<(), Refused> {
        // A time to live that began at the state's time could end early. The request comes again, with a new stamp.
        self.data.clock = self.data.clock.after(stamp).ok_or(Refused::TooEarly)?;
        let swept = self.data.sweep(SWEPT_KEYS + ops);
        self.key_counts.lock().expired += swept as u64;
        self.note_written();
        Ok(())
    }

    /// Answers operations that only read, all at this one point of the log.
    ///
    /// # Panics
    ///
    /// If one of them does not only read: that has no place outside the log.
    pub fn read(&self, ops: &[Op]) -> Answers {
        self.read_through_gate(ops, self.data.clock)
    }

    /// [`read`](Self::read) at a leader: times to live are counted from its `stamp`, not from the last one in the log.
    pub fn read_at(&self, ops: &[Op], stamp: &Stamp) -> Answers {
        let clock = self.data.clock.after(stamp).unwrap_or(self.data.clock);
        self.read_through_gate(ops, clock)
    }

    /// The whole state as bytes; equal states give equal bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        snapshot::encode(&self.sessions, &self.data, &self.current_annex())
    }

    /// Replaces the state by that of `bytes`. On an error, which says what is wrong with them, the state stays as it was.
    pub fn replace_by(&mut self, bytes: &[u8]) -> Result<(), String> {
        let content = Snapshot::new(SnapshotMeta::default(), Arc::new(bytes.to_vec()));
        self.replace(snapshot::decode(&content, self.limits)?)
    }

    /// [`replace_by`](Self::replace_by), for a snapshot that storage has verified: keys and values stay in it.
    pub fn replace_by_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        self.replace(snapshot::open(snapshot, self.limits)?)
    }

    fn replace(&mut self, mut state: snapshot::State) -> Result<(), String> {
        if let Some(gate) = &mut self.gate {
            gate.restore(&state.extension)?;
            state.keyspace.sharding = gate.sharding();
        }
        self.sessions = state.sessions;
        self.data = state.keyspace;
        self.annex = state.extension;
        self.has_frozen = false;
        self.publish();
        Ok(())
    }

    /// The state as it is now, to be written while this one goes on changing. Copies a pointer for
    /// each session, and the watches. `current` is the last snapshot, if the state may go on from it.
    pub fn freeze_state(&mut self, current: Option<&Snapshot>, room: Room) -> FrozenKv {
        self.has_frozen = true;
        let sessions_bytes = self.sessions.len_bytes() as u64;
        let policy = match room {
            Room::Enough => self.policy,
            Room::Short => |parts: &[u64], _, _| parts.len(),
        };
        let data = self.data.tree.freeze(current, sessions_bytes, policy);
        let totals = self.data.tree.totals();
        FrozenKv {
            head: Head::new(&self.sessions, &self.data, &self.current_annex()),
            len_hint: sessions_bytes + data.len_to_write(&totals),
            below: data.kept_parts(),
            data,
        }
    }

    /// Reads the state that was frozen last in `snapshot` from now on. Returns the memory that held it; to drop that may
    /// take long.
    pub fn rebase(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        if !std::mem::take(&mut self.has_frozen) {
            return None;
        }
        let last = snapshot.parts().last().expect("a snapshot has a part");
        Some(Box::new(self.data.tree.rebase(Section::of_whole(last))))
    }

    fn publish(&mut self) {
        if let Some(observer) = &mut self.observer {
            let timing = self.data.timing();
            if std::mem::replace(&mut observer.told, timing) != timing {
                (observer.tell)(timing);
            }
        }
        if self.data.tree.is_counted() {
            let (totals, mut counts) = (self.data.tree.counted(), self.key_counts.lock());
            counts.keys = std::array::from_fn(|db| totals[db as u8].len);
            counts.expiring = std::array::from_fn(|db| totals[DEADLINES + db as u8].len);
            counts.scripts = totals[SCRIPTS].len;
            let Total { len, bytes } = totals.sum(0..DATABASES);
            self.gauges.keys.store(len, Ordering::Relaxed);
            self.gauges.data_bytes.store(bytes, Ordering::Relaxed);
        }
        self.gauges.sessions.store(self.sessions.len() as u64, Ordering::Relaxed);
    }
}

/// The request of an entry, if this build can apply it.
fn decode(entry: &[u8]) -> Result<Request<&serde_bytes::Bytes>, CodecError> {
    let request: Request<_> = codec::decode_as::<Request, _>(entry)?;
    if !commands::is_executable(&request.ops) {
        return Err(CodecError::Malformed {
            type_name: "a script",
            reason: commands::NEEDS_SCRIPTS.to_owned(),
        });
    }
    Ok(request)
}

impl StateMachine for KvMachine {
    type Command = Request;
    type Output = Outcome;

    fn apply(&mut self, id: EntryId, command: Request) -> Outcome {
        self.apply_at(id.index, command)
    }

    fn apply_encoded(&mut self, id: EntryId, bytes: &Payload) -> Result<Outcome, CodecError> {
        self.apply_entry_at(id.index, bytes)
    }

    fn check_encoded(bytes: &[u8]) -> Result<(), CodecError> {
        decode(bytes).map(drop)
    }

    fn snapshot(&self) -> Vec<u8> {
        self.to_bytes()
    }

    fn unsaved_bytes(&self) -> u64 {
        self.data.tree.unsaved_bytes()
    }

    fn state_bytes(&self) -> Option<u64> {
        self.data.tree.is_counted().then(|| self.data.tree.counted().record_bytes())
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        self.replace_by(snapshot).map_err(RestoreError)
    }

    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        // A state that was frozen before could not be written.
        self.has_frozen = false;
        self.data.tree.set_counting(true);
        // A damaged state is not small: writing it tells which file is damaged.
        if self.sessions.len_bytes() as u64 <= SMALL_BYTES && self.data.tree.is_small(SMALL_BYTES) {
            // The caller drops the log up to here, but a key or value may lie in an entry that is much larger.
            self.data.tree.leave_entries();
            return None;
        }
        Some(Box::new(self.freeze_state(current, room)))
    }

    fn published(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        self.rebase(snapshot)
    }

    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        self.replace_by_snapshot(snapshot).map_err(RestoreError)
    }

    fn set_replaying(&mut self, replaying: bool) {
        self.data.tree.set_counting(!replaying);
        self.publish();
    }
}

/// The whole store at one moment.
#[derive(Debug)]
pub struct FrozenKv {
    head: Head,
    /// About how many bytes will be written.
    len_hint: u64,
    /// The parts of the last snapshot that the new one keeps.
    below: Vec<Part>,
    data: Immutable,
}

impl Frozen for FrozenKv {
    fn below(&self) -> &[Part] {
        &self.below
    }

    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let damage = OnceCell::new();
        let (cleared_spaces, records) = self.data.to_write(&damage);
        self.head.write_section(out, cleared_spaces, records)?;
        damage.into_inner().map_or(Ok(()), Err)
    }

    fn len_hint(&self) -> Option<u64> {
        Some(self.len_hint)
    }
}

#[cfg(test)]
mod tests;
