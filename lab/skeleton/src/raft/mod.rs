//! Your Raft. The tasks are in `tasks/2A.md` to `tasks/2D.md`.
//!
//! Replace each `panic!` with your code when you reach its part.

mod messages;

use std::sync::Arc;

use oarlock_lab::{ApplyMsg, End, Handlers, Index, Inspection, LabRaft, Persister, Term, rt};

use messages::{AppendEntries, AppendEntriesReply, RequestVote, RequestVoteReply};

/// A handle on one peer. Its clones are the same peer, so each of your threads can own one.
#[derive(Clone)]
pub struct Raft {
    /// `peers[i]` leads to peer `i`. All peers have the same order.
    peers: Arc<Vec<End>>,
    /// This peer's own place in `peers`.
    me: usize,
    persister: Persister,
    state: Arc<rt::Mutex<State>>,
}

/// All that the peer's threads share and change. Add the state of the paper's Figure 2.
struct State {}

impl LabRaft for Raft {
    /// Starts a peer, for the first time or after a crash. It must return at once, so long work
    /// goes into threads. A crash ends those threads for you: they may simply `loop`.
    fn make(peers: Vec<End>, me: usize, persister: Persister, apply: rt::Sender<ApplyMsg>) -> Self {
        // 2C: restore the state from `persister.raft_state()`, unless that is empty.
        let state = Arc::new(rt::Mutex::new(State {}));
        let raft = Self { peers: Arc::new(peers), me, persister, state };

        let ticker = raft.clone();
        rt::spawn(move || ticker.tick());
        // 2B: start a thread that sends committed entries on `apply`.
        raft
    }

    /// Names the methods that answer other peers. Each request runs on a thread of its own.
    fn serve(&self, handlers: &mut Handlers) {
        handlers.add(self, Self::request_vote);
        handlers.add(self, Self::append_entries);
        // 2D: add the handler of InstallSnapshot.
    }

    /// The current term, and whether this peer believes that it leads.
    fn get_state(&self) -> (Term, bool) {
        panic!("2A: write Raft::get_state, which returns the term and whether this peer leads")
    }

    /// Copies the state for the checks and for the page of a run. Take the lock, fill in the fields
    /// that you have so far, and leave the others to `..Inspection::default()`.
    fn inspect(&self) -> Inspection {
        panic!("2A: write Raft::inspect, which reports the term, the vote and the role")
    }

    /// If this peer leads, appends `command` to its log, and returns the new entry's index and
    /// term. It does not wait for the entry to be committed.
    fn start(&self, command: Vec<u8>) -> Option<(Index, Term)> {
        panic!("2B: write Raft::start, which appends a command to the leader's log")
    }

    /// The service has put all commands up to `index` into `snapshot`, so their entries can go.
    fn snapshot(&self, index: Index, snapshot: Vec<u8>) {
        panic!("2D: write Raft::snapshot, which saves the snapshot and shortens the log")
    }
}

impl Raft {
    /// Runs as long as the peer does.
    fn tick(&self) {
        panic!("2A: write Raft::tick, which begins an election when no leader has been heard")
    }

    fn request_vote(&self, args: RequestVote) -> RequestVoteReply {
        panic!("2A: write Raft::request_vote, which grants or refuses a vote")
    }

    fn append_entries(&self, args: AppendEntries) -> AppendEntriesReply {
        panic!("2A: write Raft::append_entries, which accepts a leader's heartbeat")
    }
}
