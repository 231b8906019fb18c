//! Type-erased wrappers for the user's state machine, commands and checks. All calls into the user's code go through
//! here.

use std::fmt::{self, Debug, Display};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use fastrand::Rng;
use oarlock_raft::{
    Digest, EntryId, Frozen, Index, Room, Snapshot, SnapshotFile, SnapshotMeta, StateMachine,
};
use oarlock_rpc::codec::{self, CodecError, Wire};
use oarlock_storage::{Payload, Spill};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::clock::Clock;
use crate::difference::{contrast, excerpt};
use crate::finding::{Problem, found, guard};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Command {
    /// As `Debug` shows it.
    pub(crate) text: String,
    #[serde(with = "hex")]
    pub(crate) bytes: Vec<u8>,
}

impl Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&excerpt(&self.text, 0))
    }
}

/// The value by which two states are compared. If the state machine implements `view`, this is the digest of that view.
/// Otherwise it is the bytes of a snapshot.
pub(crate) struct Fingerprint {
    pub(crate) snapshot: Vec<u8>,
    pub(crate) digest: Option<Digest>,
}

impl Fingerprint {
    pub(crate) fn name(&self) -> &'static str {
        if self.digest.is_some() { "`view`" } else { "snapshot" }
    }
}

impl PartialEq for Fingerprint {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest && (self.digest.is_some() || self.snapshot == other.snapshot)
    }
}

/// The temporary directory of one copy of the state machine, or `None` if the state machine keeps no files. The
/// directory is removed when the last reference to it is dropped.
pub(crate) type MachineDir = Option<Arc<TempDir>>;

pub(crate) trait Subject: Send + Sync {
    fn new_dir(&self) -> MachineDir;
    fn open(self: Arc<Self>, machine_dir: MachineDir, clock: Clock) -> Box<dyn Machine>;
    fn draw(&self, random: &mut Rng) -> Command;
    /// The text of the command that is encoded in `bytes`.
    fn decode(&self, bytes: &[u8]) -> Result<String, CodecError>;
    fn has_query(&self) -> bool;
}

/// A copy of the machine that has applied nothing.
pub(crate) fn new_machine(subject: &Arc<dyn Subject>) -> Box<dyn Machine> {
    Arc::clone(subject).open(subject.new_dir(), Clock::Real)
}

/// A copy of the machine that has restored a `snapshot` of the entries up to `last_included`.
pub(crate) fn restored_machine(
    subject: &Arc<dyn Subject>,
    clock: Clock,
    last_included: EntryId,
    snapshot: Vec<u8>,
) -> Box<dyn Machine> {
    let mut machine = Arc::clone(subject).open(subject.new_dir(), clock);
    let meta = SnapshotMeta { last_included, ..SnapshotMeta::default() };
    machine.restore(Source::Snapshot(&Snapshot::new(meta, Arc::new(snapshot))));
    machine
}

/// The bytes that a node would write.
pub(crate) fn stored_snapshot(machine: &mut dyn Machine) -> Vec<u8> {
    let Some(frozen) = machine.freeze(None, Room::Enough) else { return machine.snapshot() };
    let mut bytes = Vec::new();
    codec::of_state(|| frozen.write_to(&mut bytes)).expect("a vector takes all bytes");
    bytes
}

/// One copy of the user's state machine. Its results are formatted with `Debug`.
pub(crate) trait Machine: Send {
    fn apply(&mut self, id: EntryId, command: &Command) -> String;
    /// The encoded output of the last command. It is empty unless the test has enabled `Tester::encoded_outputs`.
    fn encoded_answer(&self) -> &[u8];
    fn query(&self) -> Option<String>;
    fn invariant(&self) -> Result<(), String>;
    fn describe(&self) -> String;
    fn fingerprint(&mut self) -> Fingerprint;
    fn snapshot(&self) -> Vec<u8>;
    fn restore(&mut self, snapshot: Source<'_>);
    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>>;
    fn published(&mut self, snapshot: &Snapshot);
    fn set_replaying(&mut self, replaying: bool);
    fn set_history_id(&mut self, history_id: u64);
    fn applied_index(&self) -> Option<Index>;
}

/// The argument of `restore`, or that of `restore_from`.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    Bytes(&'a [u8]),
    Snapshot(&'a Snapshot),
}

type Function<A, R> = Arc<dyn Fn(&A) -> R + Send + Sync>;
type Generator<C> = Arc<dyn Fn(&mut Rng) -> C + Send + Sync>;

/// The functions that the user has given.
pub(crate) struct Functions<M: StateMachine> {
    pub(crate) open: Function<Path, M>,
    pub(crate) is_on_disk: bool,
    pub(crate) draw: Generator<M::Command>,
    pub(crate) encode_output: fn(&M::Output) -> Vec<u8>,
    pub(crate) query: Option<Function<M, String>>,
    pub(crate) invariants: Vec<Function<M, Result<(), String>>>,
}

impl<M: StateMachine> Clone for Functions<M> {
    fn clone(&self) -> Self {
        Self {
            open: Arc::clone(&self.open),
            is_on_disk: self.is_on_disk,
            draw: Arc::clone(&self.draw),
            encode_output: self.encode_output,
            query: self.query.clone(),
            invariants: self.invariants.clone(),
        }
    }
}

impl<M: StateMachine<Command: Debug, Output: Debug> + Debug> Subject for Functions<M> {
    fn new_dir(&self) -> MachineDir {
        self.is_on_disk.then(|| Arc::new(TempDir::new().expect("TMPDIR has room for a directory")))
    }

    fn open(self: Arc<Self>, machine_dir: MachineDir, clock: Clock) -> Box<dyn Machine> {
        let dir = machine_dir.as_deref().map_or(Path::new(""), TempDir::path);
        let mut machine = guard("Opening the machine", || clock.during(|| (self.open)(dir)));
        guard("`set_spill`", || machine.set_spill(Arc::new(AmpleMemory)));
        Box::new(Instance {
            machine,
            functions: self,
            clock,
            encoded_answer: Vec::new(),
            _machine_dir: machine_dir,
        })
    }

    fn draw(&self, random: &mut Rng) -> Command {
        let command = guard("The source of commands", || (self.draw)(random));
        let bytes = encode_checked("command", &command, |bytes| self.decode(bytes));
        Command { text: format!("{command:?}"), bytes }
    }

    fn decode(&self, bytes: &[u8]) -> Result<String, CodecError> {
        M::check_encoded(bytes)?;
        text_of::<M::Command>(bytes)
    }

    fn has_query(&self) -> bool {
        self.query.is_some()
    }
}

/// Encodes a command or an output, and checks that decoding the bytes gives the same value again.
fn encode_checked<T: Wire + Debug>(
    what: &str,
    value: &T,
    decode: impl Fn(&[u8]) -> Result<String, CodecError>,
) -> Vec<u8> {
    let text = format!("{value:?}");
    let why = match codec::encode(value).and_then(|bytes| Ok((decode(&bytes)?, bytes))) {
        Ok((decoded, bytes)) if decoded == text => return bytes,
        Ok((decoded, _)) => format!("decodes as another.{}", contrast(&decoded, &text)),
        Err(error) => format!("cannot be encoded and decoded: {error}."),
    };
    found(
        Problem::WrongEncoding,
        format!(
            "The {what} {} {why}\nLook for a `HashMap` or a `HashSet`, and for serde's `skip`, `skip_serializing_if`, \
         `flatten`, `tag` or `untagged`.",
            excerpt(&text, 0)
        ),
    )
}

pub(crate) fn encode_output<T: Wire + Debug>(output: &T) -> Vec<u8> {
    // An output may be longer than its type's limit.
    codec::of_state(|| encode_checked("output", output, text_of::<T>))
}

fn text_of<T: Wire + Debug>(bytes: &[u8]) -> Result<String, CodecError> {
    codec::decode::<T>(bytes).map(|value| format!("{value:?}"))
}

struct Instance<M: StateMachine> {
    machine: M,
    functions: Arc<Functions<M>>,
    /// The clock, real or fake, that the state machine sees while it changes or saves its state. The user's query and
    /// invariant always see the real time.
    clock: Clock,
    encoded_answer: Vec<u8>,
    _machine_dir: MachineDir,
}

impl<M: StateMachine<Output: Debug> + Debug> Machine for Instance<M> {
    fn apply(&mut self, id: EntryId, command: &Command) -> String {
        guard(format_args!("`apply` of {command}"), || {
            let output =
                self.clock.during(|| self.machine.apply_encoded(id, &command.bytes.clone().into()));
            let output = output.expect("`check_encoded` has accepted the command");
            self.encoded_answer = (self.functions.encode_output)(&output);
            format!("{output:?}")
        })
    }

    fn encoded_answer(&self) -> &[u8] {
        &self.encoded_answer
    }

    fn query(&self) -> Option<String> {
        self.functions.query.as_ref().map(|query| guard("The query", || query(&self.machine)))
    }

    fn invariant(&self) -> Result<(), String> {
        guard("The invariant", || {
            self.functions.invariants.iter().try_for_each(|holds| holds(&self.machine))
        })
    }

    fn describe(&self) -> String {
        format!("{:?}", self.machine)
    }

    fn fingerprint(&mut self) -> Fingerprint {
        let digest =
            || self.machine.view().map(|view| Digest::of(view).expect("a view can be digested"));
        let digest = guard("`view`", || self.clock.during(|| codec::of_state(digest)));
        Fingerprint { snapshot: self.snapshot(), digest }
    }

    fn snapshot(&self) -> Vec<u8> {
        guard("`snapshot`", || self.clock.during(|| codec::of_state(|| self.machine.snapshot())))
    }

    fn restore(&mut self, snapshot: Source<'_>) {
        let restore = || match snapshot {
            Source::Bytes(bytes) => self.machine.restore(bytes),
            Source::Snapshot(snapshot) => self.machine.restore_from(snapshot),
        };
        if let Err(error) = guard("`restore`", || self.clock.during(|| codec::of_state(restore))) {
            found(
                Problem::WrongSnapshot,
                format!("`restore` refuses a snapshot of this machine: {error}."),
            );
        }
    }

    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        let frozen =
            guard("`freeze`", || self.clock.during(|| self.machine.freeze(current, room)))?;
        Some(Box::new(GuardedFrozen(frozen, self.clock)))
    }

    fn published(&mut self, snapshot: &Snapshot) {
        guard("`published`", || drop(self.machine.published(snapshot)));
    }

    fn set_replaying(&mut self, replaying: bool) {
        guard("`set_replaying`", || self.machine.set_replaying(replaying));
    }

    fn set_history_id(&mut self, history_id: u64) {
        guard("`set_history_id`", || self.machine.set_history_id(history_id));
    }

    fn applied_index(&self) -> Option<Index> {
        guard("`applied_index`", || self.machine.applied_index())
    }
}

struct AmpleMemory;

impl Spill for AmpleMemory {
    fn spill_if_short(&self, _: u64, _: &[u8]) -> Option<Payload> {
        None
    }
}

struct GuardedFrozen(Box<dyn Frozen>, Clock);

impl Frozen for GuardedFrozen {
    fn below(&self) -> &[SnapshotFile] {
        self.0.below()
    }

    /// Writes into a buffer first, to distinguish the state machine's errors from those of the disk.
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut content = Vec::new();
        if let Err(error) =
            guard("`Frozen::write_to`", || self.1.during(|| self.0.write_to(&mut content)))
        {
            found(Problem::WrongSnapshot, format!("`Frozen::write_to` fails: {error}."));
        }
        out.write_all(&content)
    }
}
