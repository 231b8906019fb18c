//! The labs' apply channel.

use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, SendTimeoutError, Sender, select};

use crate::peer::Shared;
use crate::peer::applier::{ServiceGone, Sink, Taken};
use crate::rules::ApplyWork;
use crate::types::{Entry, EntryId, EntryKind, Index, Snapshot, Term};

/// A message on the labs' apply channel.
#[derive(Clone, Debug)]
pub enum ApplyMsg {
    /// A committed command. Indexes come in order, without a gap.
    Command {
        /// The command's index in the log.
        index: Index,
        /// The term of the leader that appended it.
        term: Term,
        /// The bytes that [`Raft::start`](crate::Raft::start) was given.
        command: Arc<[u8]>,
    },
    /// The state up to and including `last_included`, which replaces the commands up to there.
    Snapshot {
        /// The last entry it covers.
        last_included: EntryId,
        /// The bytes that [`Raft::snapshot`](crate::Raft::snapshot) was given, at some peer.
        snapshot: Snapshot,
    },
}

/// How long the applier blocks in a plain send on the apply channel. After this time it switches to
/// a `select!` that also ends when the peer stops.
const PLAIN_SEND_TIMEOUT: Duration = Duration::from_millis(20);

/// The labs' apply channel, which may be unbuffered, and whose reader may call into the peer.
pub(crate) struct ChannelSink {
    pub(crate) apply_ch: Sender<ApplyMsg>,
    pub(crate) stop_signal: Receiver<()>,
}

impl ChannelSink {
    /// Sends one message, or fails when the reader is gone or the peer stops.
    ///
    /// A plain send comes first because it is much cheaper than `select!`. With `select!`, the
    /// reader has to spin until this thread runs again, which is slow on a busy machine.
    fn deliver(&self, message: ApplyMsg) -> Result<(), ServiceGone> {
        match self.apply_ch.send_timeout(message, PLAIN_SEND_TIMEOUT) {
            Ok(()) => Ok(()),
            Err(SendTimeoutError::Disconnected(_)) => Err(ServiceGone),
            Err(SendTimeoutError::Timeout(message)) => select! {
                send(self.apply_ch, message) -> sent => sent.map_err(|_| ServiceGone),
                recv(self.stop_signal) -> _ => Err(ServiceGone),
            },
        }
    }
}

impl Sink for ChannelSink {
    fn take(&mut self, work: ApplyWork, _shared: &Shared) -> Result<Taken, ServiceGone> {
        let delivered = match work {
            ApplyWork::Entries(entries) => {
                let is_command = |entry: &Entry| entry.tag == EntryKind::Command.tag();
                entries.into_iter().filter(is_command).try_for_each(|Entry { id, data, .. }| {
                    let EntryId { index, term } = id;
                    self.deliver(ApplyMsg::Command { index, term, command: data.into() })
                })
            }
            ApplyWork::Restore(snapshot) => {
                let last_included = snapshot.meta.last_included;
                self.deliver(ApplyMsg::Snapshot { last_included, snapshot })
            }
            // The labs' interface has no reads, and the service decides when to take snapshots.
            _ => Ok(()),
        };
        delivered.map(|()| Taken::All)
    }

    fn end(&mut self, _shared: &Shared) {}
}
