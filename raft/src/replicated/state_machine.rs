//! What a user writes: a state machine, and, if its state is large, how it is written down while it
//! goes on changing.

use std::io::{self, Write};

use oarlock_rpc::codec::{self, CodecError, Wire};
use oarlock_storage::Payload;

use crate::error::RestoreError;
use crate::types::{EntryId, Part, Snapshot};

/// What to do about a command that serde writes but cannot read.
#[doc(hidden)]
pub const COMMAND_ADVICE: &str = "commands must not have `skip_serializing_if`, `tag`, `untagged` or `flatten` of \
     serde's, nor values of any type, as `serde_json` has";

/// Every snapshot of the crate `oarlock`'s `Once` begins with this.
#[doc(hidden)]
pub const ONCE_MAGIC: [u8; 8] = *b"OARONCE1";

/// What is replicated. Every peer applies the same commands in the same order, so `apply` must
/// depend on nothing but the state and the command.
///
/// A machine of moderate size needs [`apply`](Self::apply), [`snapshot`](Self::snapshot) and
/// [`restore`](Self::restore). The other methods are for one whose state is too large to be copied,
/// or to be read as a whole at each start.
pub trait StateMachine: Send + 'static {
    /// What changes the state; travels through the log in its encoded form.
    ///
    /// At each start the commands behind the last snapshot are applied again. If a build cannot decode one, or
    /// [`apply`](Self::apply) panics at it, the peer stops: every peer, each time, until it runs a build that can apply it. So
    /// begin with an enum, add variants only at its end, submit those once all peers know them, and leave the others as they are.
    ///
    /// A command must be readable as it is written, without a description: no `skip_serializing_if`, `tag` or `untagged` of
    /// serde's, and no value of any type, as `serde_json` has. One that is not is refused when it is submitted. And all
    /// builds that run together, or apply the same log, must do the same with a command: a new meaning is a new variant.
    type Command: Wire + Send + 'static;
    /// What `apply` answers to the caller that submitted the command.
    type Output: Send + 'static;

    /// Takes one command. `id` is its place in the log. Nothing else is applied meanwhile, and callers
    /// that were answered just before may sleep on until this returns: it must not wait for them.
    fn apply(&mut self, id: EntryId, command: Self::Command) -> Self::Output;

    /// [`apply`](Self::apply), of the command that is encoded as `bytes`; an error if none is.
    ///
    /// The default decodes it. A machine that keeps large parts of commands may keep `bytes` instead,
    /// and look at the parts in there: the log has them in memory anyway until the next snapshot. They
    /// may lie beside those of commands that came together with this one, which are kept with them.
    fn apply_encoded(&mut self, id: EntryId, bytes: &Payload) -> Result<Self::Output, CodecError> {
        Ok(self.apply(id, codec::decode(bytes)?))
    }

    /// Whether [`apply_encoded`](Self::apply_encoded) can read the command that is encoded as `bytes`. This is asked
    /// before a command gets into the log, where one that cannot be read would stop every peer; and of the first
    /// command in the log when a peer starts.
    ///
    /// The default decodes it. A machine that reads commands in place should do the same here.
    fn check_encoded(bytes: &[u8]) -> Result<(), CodecError>
    where
        Self: Sized,
    {
        codec::decode::<Self::Command>(bytes).map(drop)
    }

    /// Whether this is `Once` of the crate `oarlock`, whose snapshots begin with [`ONCE_MAGIC`].
    #[doc(hidden)]
    fn is_once() -> bool
    where
        Self: Sized,
    {
        false
    }

    /// Without effect: the thread that applies commands applies every one.
    #[deprecated(note = "has no effect: the thread that applies commands applies every one")]
    fn is_quick(&self, bytes: &Payload) -> bool {
        let _ = bytes;
        false
    }

    /// The whole state as bytes: equal states must give equal bytes. Other peers get them: write them in a new way only once
    /// all of them can read it. [`codec::encode`] writes any [`Wire`] type, and has no limit here, in
    /// [`restore`](Self::restore), and in [`Frozen::write_to`].
    ///
    /// If this panics, there is no snapshot this time: the log says why, and grows until there is one.
    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the whole state by what [`snapshot`](Self::snapshot) wrote at some peer, or, if the machine has
    /// states that go on from others, by what those wrote, one behind the other. On an
    /// error, which says what is wrong with the bytes, the state stays as it was.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError>;

    /// About how many bytes the state takes in a snapshot, if that is known at once. Once most of the state was
    /// deleted, the next snapshot is taken early, so that the disk gets the space back. Default: not known.
    fn state_bytes(&self) -> Option<u64> {
        None
    }

    /// About how many bytes of memory the next snapshot would free. If short commands have made that much more than the log
    /// may hold, the snapshot is taken early. Default: none.
    fn unsaved_bytes(&self) -> u64 {
        0
    }

    /// The state as it is now, to be written by another thread while commands go on being applied
    /// here. No command is applied and no read served meanwhile, so this should not take longer than
    /// they do: what never changes is shared, and nothing large copied.
    ///
    /// `None`, the default, if it is not worth the trouble: then [`snapshot`](Self::snapshot) is
    /// called instead. There is at most one such view at a time; what became of the last one is
    /// known from [`published`](Self::published), or, if that was not called before the next
    /// `freeze` or `restore_from`, it was of no use.
    ///
    /// `current` is this peer's newest snapshot. The state may go on from its first parts
    /// ([`Frozen::below`]), if the machine knows what they hold: then only the rest is written.
    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        let _ = (current, room);
        None
    }

    /// What the last [`freeze`](Self::freeze) gave has become this peer's current snapshot; or, if it gave `None`, what
    /// [`snapshot`](Self::snapshot) did, where that is more than 64 KiB. It is in
    /// a memory-mapped file, if the storage has those, so the machine may keep it (that is cheap) and
    /// look at the state of that moment there instead of in memory of its own.
    ///
    /// Returns what it has no more use for, to be dropped on a thread of its own.
    fn published(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        let _ = snapshot;
        None
    }

    /// [`restore`](Self::restore), for a machine that keeps the snapshot. The default does not.
    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        self.restore(&snapshot.bytes())
    }

    /// A peer that starts applies the log behind its last snapshot, and clients wait for that. The machine is told `true`
    /// before, and `false` after. Meanwhile it may put off work that only reads need. It may be read, restored or frozen
    /// before it is told `false` all the same, if a new leader cuts the end of that log off. The default does nothing.
    fn set_replaying(&mut self, replaying: bool) {
        let _ = replaying;
    }
}

/// How much room a snapshot may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// As much as is good.
    Enough,
    /// The disk is full, and the snapshot is to give room back: the less is written now, the better.
    Short,
}

/// The whole state of a [`StateMachine`] at one moment.
pub trait Frozen: Send + 'static {
    /// The first parts of the snapshot that [`StateMachine::freeze`] was given, if this state goes on from
    /// them. They are not written again, but stay where they are. Default: none.
    ///
    /// Elsewhere the same bytes may come as one part: to a peer that this snapshot is sent to.
    fn below(&self) -> &[Part] {
        &[]
    }

    /// Writes what, behind the parts [`below`](Self::below), makes a snapshot of that moment: without any, the
    /// bytes that [`StateMachine::snapshot`] would have given. In pieces of any size. An error of `out` is to be
    /// returned: it says that the rest is not wanted. One of the machine's own means that there is no snapshot this
    /// time; of the kind [`io::ErrorKind::InvalidData`], that the state itself is damaged, so that the peer stops.
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()>;

    /// About how many bytes that will be, if it is known: a large state is written as evenly as this
    /// allows. Default: as many as the last snapshot has.
    fn len_hint(&self) -> Option<u64> {
        None
    }
}

/// A state that was written down in memory already.
impl Frozen for Vec<u8> {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self)
    }

    fn len_hint(&self) -> Option<u64> {
        Some(self.len() as u64)
    }
}
