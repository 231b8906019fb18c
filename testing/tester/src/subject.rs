//! The user's machine, commands and checks, without their types. All calls of the user's code pass through here.

use std::fmt::{self, Debug, Display};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

use fastrand::Rng;
use oarlock_raft::{
    COMMAND_ADVICE, Digest, EntryId, Frozen, Index, Part, Room, Snapshot, StateMachine,
};
use oarlock_rpc::codec::{self, CodecError};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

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

/// What must be equal in equal states.
#[derive(PartialEq, Eq)]
pub(crate) struct Fingerprint {
    pub(crate) snapshot: Vec<u8>,
    digest: Option<Digest>,
}

/// The directory of one copy of the machine, if it is on disk. It is removed with its last user.
pub(crate) type Home = Option<Arc<TempDir>>;

pub(crate) trait Subject: Send + Sync {
    fn new_home(&self) -> Home;
    fn open(self: Arc<Self>, home: Home) -> Box<dyn Machine>;
    fn draw(&self, random: &mut Rng) -> Command;
    /// The text of the command that is encoded in `bytes`.
    fn decode(&self, bytes: &[u8]) -> Result<String, CodecError>;
    fn has_query(&self) -> bool;
}

/// A copy of the machine that has applied nothing.
pub(crate) fn new_machine(subject: &Arc<dyn Subject>) -> Box<dyn Machine> {
    Arc::clone(subject).open(subject.new_home())
}

/// One copy of the user's machine. Its answers are texts.
pub(crate) trait Machine: Send {
    fn apply(&mut self, id: EntryId, command: &Command) -> String;
    fn query(&self) -> Option<String>;
    fn invariant(&self) -> Result<(), String>;
    fn describe(&self) -> String;
    fn fingerprint(&mut self) -> Fingerprint;
    fn snapshot(&self) -> Vec<u8>;
    fn restore(&mut self, snapshot: Source<'_>);
    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>>;
    fn published(&mut self, snapshot: &Snapshot);
    fn set_replaying(&mut self, replaying: bool);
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
    pub(crate) query: Option<Function<M, String>>,
    pub(crate) invariants: Vec<Function<M, Result<(), String>>>,
}

impl<M: StateMachine> Clone for Functions<M> {
    fn clone(&self) -> Self {
        Self {
            open: Arc::clone(&self.open),
            is_on_disk: self.is_on_disk,
            draw: Arc::clone(&self.draw),
            query: self.query.clone(),
            invariants: self.invariants.clone(),
        }
    }
}

impl<M: StateMachine<Command: Debug, Output: Debug> + Debug> Subject for Functions<M> {
    fn new_home(&self) -> Home {
        self.is_on_disk.then(|| Arc::new(TempDir::new().expect("TMPDIR has room for a directory")))
    }

    fn open(self: Arc<Self>, home: Home) -> Box<dyn Machine> {
        let dir = home.as_deref().map_or(Path::new(""), TempDir::path);
        let machine = guard("Opening the machine", || (self.open)(dir));
        Box::new(Instance { machine, functions: self, _home: home })
    }

    fn draw(&self, random: &mut Rng) -> Command {
        let command = guard("The source of commands", || (self.draw)(random));
        let text = format!("{command:?}");
        let refuse = |why: String| -> ! {
            found(Problem::WrongEncoding, format!("The command {} {why}", excerpt(&text, 0)))
        };

        let bytes = codec::encode(&command)
            .unwrap_or_else(|error| refuse(format!("cannot be encoded: {error}.")));
        match self.decode(&bytes) {
            Ok(decoded) if decoded == text => Command { text, bytes },
            Ok(decoded) => refuse(format!(
                "comes out of the log as another.{}\nA command must have no skipped field, and no `HashMap` or `HashSet`.",
                contrast(&decoded, &text)
            )),
            Err(error) => refuse(format!("cannot be decoded: {error}; {COMMAND_ADVICE}.")),
        }
    }

    fn decode(&self, bytes: &[u8]) -> Result<String, CodecError> {
        M::check_encoded(bytes)?;
        codec::decode::<M::Command>(bytes).map(|command| format!("{command:?}"))
    }

    fn has_query(&self) -> bool {
        self.query.is_some()
    }
}

struct Instance<M: StateMachine> {
    machine: M,
    functions: Arc<Functions<M>>,
    _home: Home,
}

impl<M: StateMachine<Output: Debug> + Debug> Machine for Instance<M> {
    fn apply(&mut self, id: EntryId, command: &Command) -> String {
        guard(format_args!("`apply` of {command}"), || {
            let output = self.machine.apply_encoded(id, &command.bytes.clone().into());
            format!("{:?}", output.expect("`check_encoded` has accepted the command"))
        })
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
        let digest = guard("`view`", || codec::of_state(digest));
        Fingerprint { snapshot: self.snapshot(), digest }
    }

    fn snapshot(&self) -> Vec<u8> {
        guard("`snapshot`", || codec::of_state(|| self.machine.snapshot()))
    }

    fn restore(&mut self, snapshot: Source<'_>) {
        let restore = || match snapshot {
            Source::Bytes(bytes) => self.machine.restore(bytes),
            Source::Snapshot(snapshot) => self.machine.restore_from(snapshot),
        };
        if let Err(error) = guard("`restore`", || codec::of_state(restore)) {
            found(
                Problem::WrongSnapshot,
                format!("`restore` refuses a snapshot of this machine: {error}."),
            );
        }
    }

    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        let frozen = guard("`freeze`", || self.machine.freeze(current, room))?;
        Some(Box::new(GuardedFrozen(frozen)))
    }

    fn published(&mut self, snapshot: &Snapshot) {
        guard("`published`", || drop(self.machine.published(snapshot)));
    }

    fn set_replaying(&mut self, replaying: bool) {
        guard("`set_replaying`", || self.machine.set_replaying(replaying));
    }

    fn applied_index(&self) -> Option<Index> {
        guard("`applied_index`", || self.machine.applied_index())
    }
}

struct GuardedFrozen(Box<dyn Frozen>);

impl Frozen for GuardedFrozen {
    fn below(&self) -> &[Part] {
        self.0.below()
    }

    /// The buffer tells the machine's errors from those of the disk.
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut content = Vec::new();
        if let Err(error) = guard("`Frozen::write_to`", || self.0.write_to(&mut content)) {
            found(Problem::WrongSnapshot, format!("`Frozen::write_to` fails: {error}."));
        }
        out.write_all(&content)
    }
}
