//! The traits that a user implements: a state machine and, for a large state, a frozen view that is
//! written while the state goes on changing.

use std::io::{self, Write};
use std::ops::Range;
use std::sync::Arc;

use oarlock_rpc_core::codec::{self, CodecError, Wire};
use oarlock_storage::{Compaction, Payload, Spill};

use crate::digest::StateView;
use crate::error::RestoreError;
use crate::types::{Entry, EntryId, Index, Snapshot, SnapshotFile};

/// The advice in the error for a command that serde can encode but not decode.
#[doc(hidden)]
pub const COMMAND_ADVICE: &str = "commands must not use serde's `skip_serializing_if`, `tag`, `untagged` or `flatten`, nor dynamically typed \
     values such as `serde_json::Value`";

/// The first bytes of every snapshot written by `Once`, in the crate `oarlock`.
#[doc(hidden)]
pub const ONCE_MAGIC: [u8; 8] = *b"OARONCE1";

/// The state that is replicated. Every peer applies the same commands in the same order, so `apply`
/// must depend only on the state and the command.
///
/// Most machines need only [`apply`](Self::apply), [`snapshot`](Self::snapshot) and [`restore`](Self::restore).
///
/// | for | also implement |
/// |---|---|
/// | peers that compare their states | [`view`](Self::view) |
/// | a state in a database of your own | [`applied_index`](Self::applied_index), [`restore_from`](Self::restore_from), [`applied_history_id`](Self::applied_history_id), [`set_history_id`](Self::set_history_id) |
/// | many callers that wait for different parts of the state | [`changed_keys`](Self::changed_keys) |
/// | a state that is too large to copy | [`unsaved_bytes`](Self::unsaved_bytes), [`freeze`](Self::freeze), [`published`](Self::published) |
pub trait StateMachine: Send + 'static {
    /// A command, which is stored in the log in encoded form.
    ///
    /// Each start applies the commands after the last snapshot again. If a build cannot decode one
    /// of them, or [`apply`](Self::apply) panics on it, every peer with that build stops at every
    /// start. So make this type an enum, add variants only at its end, submit them only once all
    /// peers know them, and never change an existing variant. All builds that share a log must give
    /// a command the same meaning: a new meaning needs a new variant.
    ///
    /// The encoding does not describe itself. Serde's `skip_serializing_if`, `tag` and `untagged`
    /// therefore do not work, nor do dynamically typed values such as `serde_json::Value`. A
    /// command that cannot be decoded is refused when it is submitted.
    type Command: Wire + Send + 'static;
    /// The result of `apply`, which goes to the caller that submitted the command.
    type Output: Send + 'static;

    /// Applies one command; `id` is its log entry.
    ///
    /// No other command is applied while this method runs. The callers of the preceding commands may also not be woken
    /// until it returns, even if their results are ready. So this method must not wait for those callers.
    fn apply(&mut self, id: EntryId, command: Self::Command) -> Self::Output;

    /// Applies the command that is encoded in `bytes`, or fails if it cannot be decoded.
    ///
    /// The default decodes the command and calls [`apply`](Self::apply). A machine that stores large parts of its
    /// commands can override this method, and keep a reference to `bytes` instead of copying them. The log holds those
    /// bytes in memory until the next snapshot anyway. Commands that arrived together may share one buffer, and a
    /// reference to one of them keeps the whole buffer alive.
    #[doc(hidden)]
    fn apply_encoded(&mut self, id: EntryId, bytes: &Payload) -> Result<Self::Output, CodecError> {
        Ok(self.apply(id, codec::decode(bytes)?))
    }

    /// Checks that [`apply_encoded`](Self::apply_encoded) can decode `bytes`.
    ///
    /// This is called before a command is appended, because an undecodable entry would stop every peer. It is also
    /// called at start-up, for the first command in the log. The default decodes the command. A machine that reads its
    /// commands directly from their encoded bytes should validate them here in the same way.
    #[doc(hidden)]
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

    /// Serialises the whole state. Equal states must give equal bytes.
    ///
    /// Snapshots are sent to other peers, so change the format only once all peers can read the new
    /// one. [`codec::encode`] encodes any [`Wire`] type; its size limit does not apply here, in
    /// [`restore`](Self::restore), or in [`Frozen::write_to`].
    ///
    /// If this method panics, the panic is logged and no snapshot is taken. The Raft log then grows
    /// until a later attempt succeeds.
    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the whole state with one that [`snapshot`](Self::snapshot) wrote at some peer. For
    /// an incremental snapshot ([`Frozen::below`]), the bytes are the contents of all its files, in order.
    ///
    /// On an error, which should say what is wrong with the bytes, the state must stay unchanged.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError>;

    /// Returns a view of the current state, so that the peers can [compare](crate::Replicated::verify)
    /// digests of their states. The default returns `None`, and the peer then takes no part.
    ///
    /// Commands and reads wait for this call. A small machine can return
    /// `Some(Box::new(self.snapshot()))`; a large one should share immutable data.
    ///
    /// It is first called on the initial state. If it returns `None` then, it is not called again.
    fn view(&mut self) -> Option<Box<dyn StateView>> {
        None
    }

    /// The index of the last entry that the state includes, for a machine that persists its own
    /// state, for example in a database.
    ///
    /// Such a machine returns 0 while its state is new. The default is `None`, for a machine that
    /// always starts empty.
    ///
    /// The method is called at start-up, and the peer then skips the entries and snapshots up to
    /// that index. So store `id.index` in the same transaction as each command's changes, and
    /// likewise a snapshot's index in [`restore_from`](Self::restore_from). A transaction need not
    /// be synced: if it is lost, the peer applies the command again.
    ///
    /// Equal states may have different indexes, so leave the index out of snapshots and views.
    fn applied_index(&self) -> Option<Index> {
        None
    }

    /// The [history id](Self::set_history_id) that was stored together with the
    /// [applied index](Self::applied_index), if any.
    ///
    /// An index alone does not show which log it refers to. A peer therefore refuses to start with
    /// a machine that returns another id than that of its log. The default is `None`, which every
    /// peer accepts.
    fn applied_history_id(&self) -> Option<u64> {
        None
    }

    /// Called with the id of the log's history, before the first command is applied or a snapshot is
    /// restored. The call may be repeated with the same id.
    ///
    /// The id is the same on all peers of a cluster. Every bootstrap, restore and recovery chooses a
    /// new random one. Clusters that began without storage ids have the id 0, which may be announced only
    /// after their older commands. There is no id, and no call, if the peers do not use storage ids: with
    /// a `Persister` that keeps the default `directory`, or if `Options::no_op_on_election` is false.
    ///
    /// A machine that persists its own state should remember the id, and store it in every
    /// transaction that stores the applied index. The default does nothing.
    fn set_history_id(&mut self, history_id: u64) {
        let _ = history_id;
    }

    /// The keys whose part of the state `command` may change. Only the callers of
    /// `Node::wait_for_key` that wait for one of these keys are woken. The default is `None`, which
    /// wakes all of them.
    ///
    /// A key is any byte string that the machine and its callers agree on, such as the name of an
    /// item, a queue or a topic. An additional key is harmless, but if a key is missing, its
    /// callers sleep through the change.
    ///
    /// The method is called just before the command is applied, and only while callers wait.
    fn changed_keys(&self, command: &Self::Command) -> Option<Vec<Vec<u8>>> {
        let _ = command;
        None
    }

    /// Like [`restore`](Self::restore), for a machine that keeps the snapshot and reads from it.
    /// The default calls `restore`.
    fn restore_from(&mut self, snapshot: &Snapshot) -> Result<(), RestoreError> {
        self.restore(&snapshot.bytes())
    }

    /// The approximate size of the state in a snapshot, if that is cheap to know. When most of the
    /// state has been deleted, the next snapshot is taken early to free disk space. The default is
    /// `None`.
    #[doc(hidden)]
    fn state_bytes(&self) -> Option<u64> {
        None
    }

    /// The approximate memory that the state machine holds for changes that are not in a snapshot yet, and that a
    /// snapshot would free. Include the memory of a frozen view, but not the encoded commands in the log. The default
    /// is 0.
    ///
    /// This is called after every command. When the value approaches this peer's share of the [memory](crate::memory),
    /// a snapshot begins. When it reaches that share, the applier waits for the snapshot to finish.
    fn unsaved_bytes(&self) -> u64 {
        0
    }

    /// Whether a snapshot of a large state usually writes little more than the changes
    /// ([`Frozen::below`]). The default is false.
    ///
    /// If this returns true, a snapshot is taken after three seconds of applying commands, so that a restart repeats at
    /// most five seconds of work. If it returns false, the three seconds are extended by one second for each 20 MB of
    /// the last snapshot.
    #[doc(hidden)]
    fn has_incremental_snapshots(&self) -> bool {
        false
    }

    /// Called once before the first command. If a single command can create more data than fits in
    /// memory, the machine can move that data to disk with `spill`. The default does nothing.
    #[doc(hidden)]
    fn set_spill(&mut self, spill: Arc<dyn Spill>) {
        let _ = spill;
    }

    /// Returns a view of the current state, which the snapshot thread writes while the applier goes
    /// on. Commands and reads wait for this call, so it should share immutable data and copy
    /// nothing large.
    ///
    /// The default returns `None`, and then [`snapshot`](Self::snapshot) is called instead.
    ///
    /// At most one frozen view exists at a time. When the view has been written and has become the current snapshot,
    /// [`published`](Self::published) is called. If `freeze` or `restore_from` is called before that happens, the view
    /// has been discarded.
    ///
    /// `current` is this peer's newest snapshot, which may consist of several files. If the machine knows
    /// what the leading files contain, it may reuse them in the new snapshot ([`Frozen::below`]), so that only the
    /// changes are written.
    fn freeze(&mut self, current: Option<&Snapshot>, room: Room) -> Option<Box<dyn Frozen>> {
        let _ = (current, room);
        None
    }

    /// Reports that the view from the last [`freeze`](Self::freeze) has become the current
    /// snapshot. It is also called for a result of [`snapshot`](Self::snapshot) that is larger than
    /// 64 KiB.
    ///
    /// With disk storage the snapshot is a memory-mapped file. The machine may keep it, which is
    /// cheap, and read from it instead of holding that state in its own memory.
    ///
    /// Returns any data that the machine no longer needs, to be dropped on another thread.
    fn published(&mut self, snapshot: &Snapshot) -> Option<Box<dyn Send>> {
        let _ = snapshot;
        None
    }

    /// Called with `true` before a starting peer replays its log, and with `false` afterwards.
    /// Clients wait during the replay, so the machine may put off work that only reads need.
    ///
    /// The machine can still be read, restored or frozen before the call with `false`, if a new
    /// leader truncates the log. The default does nothing.
    #[doc(hidden)]
    fn set_replaying(&mut self, replaying: bool) {
        let _ = replaying;
    }

    /// Called before each [`freeze`](Self::freeze) with the free disk space, if that is known, and
    /// with this peer's share of it. Under `ulimit -v`, only space that can also be mapped counts.
    #[doc(hidden)]
    fn set_free_disk_bytes(&mut self, free_bytes: u64, own_bytes: u64) {
        let _ = (free_bytes, own_bytes);
    }

    /// Called with the entries that were just applied, including those that are not commands.
    #[doc(hidden)]
    fn observe_applied_entries(&self, entries: &[Entry]) {
        let _ = entries;
    }

    /// Whether clients of other peers may be waiting for the effects of the commands that were applied since the last
    /// call. If so, a leader tells its followers at once that those commands are committed, without waiting for
    /// [`commit_news_delay`](crate::Options::commit_news_delay). The default returns false.
    #[doc(hidden)]
    fn take_events(&mut self) -> bool {
        false
    }

    /// Whether clients of this peer wait for the state to change. A follower then applies each entry
    /// as soon as it is committed, and not every few milliseconds. The default returns false.
    #[doc(hidden)]
    fn is_watched(&self) -> bool {
        false
    }
}

/// How much disk space is available for a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Room {
    /// There is enough space.
    Enough,
    /// The disk is full, and the snapshot's purpose is to free space. Write as little as possible.
    Short,
}

/// The whole state of a [`StateMachine`] at one moment.
pub trait Frozen: Send + 'static {
    /// The files that the new snapshot reuses. They must be the leading files of the current snapshot that
    /// was passed to [`StateMachine::freeze`]. They stay on disk and are not written again. By default, no file is
    /// reused.
    ///
    /// A peer that is sent this snapshot may receive the same bytes as a single file.
    fn below(&self) -> &[SnapshotFile] {
        &[]
    }

    /// Writes the part of the snapshot that follows the files [`below`](Self::below). Without such
    /// files, these are the bytes that [`StateMachine::snapshot`] would have returned. Writes may
    /// have any size.
    ///
    /// An error from `out` means that the snapshot has been cancelled or cannot be stored, and this method must return
    /// that error. If the method fails for a reason of its own, this snapshot is skipped. But if that error has the
    /// kind [`io::ErrorKind::InvalidData`], the state counts as damaged and the peer stops.
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()>;

    /// About how many bytes `write_to` will write, if that is known. It helps to spread the writing
    /// of a large state evenly. By default, the size of the last snapshot is assumed.
    fn len_hint(&self) -> Option<u64> {
        None
    }

    /// Chooses adjacent snapshot files among `files` to be compacted into one, if any should be. Returns their
    /// positions, and the compaction that combines them. The compacted file replaces them in a later snapshot.
    ///
    /// `files` is the list from [`below`](Self::below), in which the result of each finished compaction has replaced
    /// that compaction's inputs. `busy` has the positions of the files that are being compacted already. A running
    /// compaction is abandoned if its inputs overlap those of the new compaction.
    #[doc(hidden)]
    fn next_compaction(
        &self,
        files: &[SnapshotFile],
        busy: &[Range<usize>],
    ) -> Option<(Range<usize>, Box<dyn Compaction>)> {
        let _ = (files, busy);
        None
    }

    /// Called when the applier is blocked until this snapshot frees memory. Return true to abandon the snapshot. The
    /// machine must then make its next snapshot one that is quick to write.
    #[doc(hidden)]
    fn try_yield(&self) -> bool {
        false
    }
}

/// A state that is already serialised in memory.
impl Frozen for Vec<u8> {
    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(self)
    }

    fn len_hint(&self) -> Option<u64> {
        Some(self.len() as u64)
    }
}
