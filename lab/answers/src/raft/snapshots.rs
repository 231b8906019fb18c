//! Log compaction (2D; section 7 and Figure 13).

use oarlock_lab::{Index, Role, Term, trace};

use super::messages::{InstallSnapshot, InstallSnapshotReply};
use super::state::State;

impl State {
    /// Replaces the log up to `index` with the service's snapshot.
    pub(super) fn compact(&mut self, index: Index, snapshot: Vec<u8>) {
        // Ignore the snapshot if the log no longer has `index`. A newer snapshot from the leader
        // may have arrived while the service was creating this one.
        if let Some(term) = self.log.term_at(index) {
            self.save_snapshot(index, term, snapshot);
        }
    }

    pub(super) fn install_snapshot(&mut self, args: InstallSnapshot) -> InstallSnapshotReply {
        let index = args.last_included_index;
        // An old snapshot would take the service back in time.
        if self.accept_leader(args.term) && index > self.commit_index {
            self.save_snapshot(index, args.last_included_term, args.data);
            // The applier thread will notice that the log now begins after its last applied entry,
            // and will send the snapshot to the service.
            self.commit_index = index;
        }
        InstallSnapshotReply { term: self.current_term }
    }

    pub(super) fn on_snapshot_reply(
        &mut self,
        peer: usize,
        args: &InstallSnapshot,
        reply: &InstallSnapshotReply,
    ) {
        if self.accept_reply(Role::Leader, args.term, reply.term) {
            self.note_match(peer, args.last_included_index);
        }
    }

    /// Saves the shorter log and the snapshot in one step, so that a crash cannot leave one without
    /// the other.
    fn save_snapshot(&mut self, index: Index, term: Term, snapshot: Vec<u8>) {
        self.log.rebase(index, term);
        self.persister.save(self.encode(), snapshot);
        trace!("SNAP", "S{} T{} snapshot at {index}@{term}", self.me, self.current_term);
    }
}
