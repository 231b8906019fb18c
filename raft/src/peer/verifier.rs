//! The verifier thread, which does a peer's part in a comparison of the replicas' states. It computes the digest of a
//! read-only view of the state, which the applier has provided. It then verifies the checksums of the peer's files
//! (*scrubbing*). `rules/verification.rs` describes the protocol.
//!
//! The thread works in short bursts with pauses between them, to limit the effect on clients. At the leader, it also
//! polls the members for their results. Polling continues during the pauses.

use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use oarlock_rpc_core::Completion;
use oarlock_rpc_core::codec::{self, Wire};
use oarlock_storage::Scrubber;
use oarlock_sync::simulated_process::ProcessLocal;

use super::jobs::TakenView;
use super::{Shared, State};
use crate::comparison::{Comparison, Examination, Outcome, Round, Verdict};
use crate::digest::{Digest, StateView};
use crate::error;
use crate::message::{COMPARISON, DIGEST};
use crate::peer_header::PeerHeader;
use crate::rules::{Due, VerifierTask};
use crate::types::PeerId;

/// The thread works for this long at a time.
const BURST: Duration = Duration::from_millis(2);
/// Throttles the digests of a periodic comparison: all verifier threads of a process together compute digests for at
/// most a tenth of the time.
const DIGEST_SHARE: u32 = 10;
/// Scrubbing may take a quarter of the time, because it mostly waits for the disk.
const SCRUB_SHARE: u32 = 4;
/// If a caller is waiting for the result of the comparison, digests and scrubbing may take half of the time.
const ASKED_SHARE: u32 = 2;
/// The longest pause between two bursts. A peer reports no progress during a pause, and the leader stops waiting for a
/// member that reports no progress for too long.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How many verifier threads of this process are currently computing a digest or scrubbing files.
static EXAMINING: ProcessLocal<AtomicU32> = ProcessLocal::new(AtomicU32::default);

enum Work {
    Task(VerifierTask),
    Examine(TakenView),
}

/// The state of the verifier thread.
pub(crate) struct Verifier<'a> {
    pub(crate) shared: &'a Arc<Shared>,
    /// `None` if the peer has no files.
    pub(crate) scrubber: Option<Arc<dyn Scrubber>>,
}

impl Verifier<'_> {
    /// The thread's body.
    pub(crate) fn run(&self) {
        let due = |state: &mut State, now| match state.rules.verifier_task_due(now) {
            Due::Now(task) => Due::Now(Work::Task(task)),
            later => {
                state.view.take().map_or(later.map(Work::Task), |it| Due::Now(Work::Examine(it)))
            }
        };
        while let Ok(work) = self.shared.wait(&self.shared.verifier, due) {
            match work {
                Work::Task(task) => self.perform(task),
                Work::Examine(TakenView { round, view }) => self.examine(round, view),
            }
        }
    }

    fn perform(&self, task: VerifierTask) {
        match task {
            VerifierTask::Ask(round, members) => {
                for member in members {
                    self.ask(member, round);
                }
            }
            VerifierTask::Announce(comparison) => self.announce(&comparison),
            VerifierTask::Record { is_diverged } => self.record(is_diverged),
        }
    }

    fn ask(&self, member: PeerId, round: Round) {
        let shared = Arc::clone(self.shared);
        let done = Completion::new(move |reply| {
            let reply = reply.and_then(|bytes| codec::decode(&bytes).ok());
            // A stopped peer ignores replies.
            drop(shared.step(|rules, now| rules.on_digest_reply(member, round.id, reply, now)));
        });
        match self.shared.ends().get(&member) {
            Some(end) => end.start_inquiry(DIGEST, request(&round), done),
            None => done.complete(None),
        }
    }

    /// Logs any inconsistency, and sends the result to all other members. The calls are not
    /// retried: a member that misses one gets the result of the next round.
    fn announce(&self, comparison: &Comparison) {
        let index = comparison.index;
        for replica in &comparison.replicas {
            let node = replica.id.node();
            match replica.verdict {
                Verdict::Diverged => {
                    log::error!(target: "SNAP", "the state of node {node} is wrong at entry {index}");
                }
                Verdict::Disputed => log::error!(
                    target: "SNAP",
                    "the state of node {node} differs from another replica's at entry {index}, and no majority agrees"
                ),
                Verdict::Agrees | Verdict::Unknown => {}
            }
        }
        for end in self.shared.ends().values() {
            end.start_inquiry(COMPARISON, request(comparison), Completion::new(drop));
        }
    }

    fn record(&self, is_diverged: bool) {
        if is_diverged {
            log::error!(target: "SNAP", "this node's state has diverged, so it does not lead; replace it");
        } else {
            log::info!(target: "SNAP", "this node's state agrees with the others' again");
        }
        if let Some(Err(error)) = self.scrubber.as_ref().map(|it| it.set_diverged(is_diverged)) {
            log::error!(target: "PERS", "cannot save whether this node's state has diverged, so a restart loses that result until the \
                 next comparison: {error}");
        }
    }

    fn examine(&self, round: Round, view: Box<dyn StateView>) {
        let mut pace = Pace::begin(self, round);
        // `digest` runs the embedding program's code, which may panic. It only reads the view, so the panic can be
        // caught and reported as a failed check.
        let mut goes_on = |bytes| pace.throttle(bytes, DIGEST_SHARE);
        let digest = || codec::of_state(|| Digest::paced(view, &mut goes_on));
        let digested = catch_unwind(AssertUnwindSafe(digest));

        let mut goes_on = |bytes| pace.throttle(bytes, SCRUB_SHARE);
        let scrubbed = self.scrubber.as_ref().map(|scrubber| scrubber.scrub(&mut goes_on));
        if !pace.is_wanted {
            return;
        }

        let (mut damaged_files, scrub_error) = match scrubbed.transpose() {
            Ok(found) => (found.unwrap_or_default(), None),
            Err(error) => (Vec::new(), Some(error)),
        };
        let outcome = match digested {
            Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => {
                if damaged_files.is_empty() {
                    damaged_files.push(error.to_string());
                }
                Outcome::Damaged
            }
            Ok(Ok(digest)) => {
                scrub_error.map_or(Outcome::Digest(digest), |it| Outcome::Failed(it.to_string()))
            }
            Ok(Err(error)) => Outcome::Failed(error.to_string()),
            Err(panic) => Outcome::Failed(error::text_of(&*panic).to_owned()),
        };

        for damage in &damaged_files {
            log::error!(target: "PERS", "{damage}");
        }
        if let Outcome::Failed(why) = &outcome {
            log::warn!(target: "SNAP", "cannot verify this node's state and files: {why}");
        }
        let examination = Examination { damaged_files, ..outcome.into() };
        drop(self.shared.step(|rules, _| rules.on_examined(round, examination)));
    }
}

/// Encodes a request. Its peer header is empty, since it concerns neither votes nor the log.
fn request(args: &impl Wire) -> Vec<u8> {
    let mut bytes = codec::of_state(|| codec::encode(args)).expect("it has no limit of its length");
    PeerHeader::default().append_to(&mut bytes);
    bytes
}

/// Throttles one examination, that is, the digest and the scrubbing for one round. The examination is counted in
/// [`EXAMINING`] for as long as this value exists.
struct Pace<'a> {
    verifier: &'a Verifier<'a>,
    round: Round,
    /// The bytes that were read so far.
    bytes: u64,
    /// When the last pause ended.
    resumed_at: Instant,
    is_wanted: bool,
}

impl<'a> Pace<'a> {
    fn begin(verifier: &'a Verifier<'a>, round: Round) -> Self {
        EXAMINING.fetch_add(1, Ordering::Relaxed);
        Self { verifier, round, bytes: 0, resumed_at: Shared::now(), is_wanted: true }
    }

    /// Records that `bytes` more bytes were read, and pauses if the current burst is over. The pause is long enough for
    /// all verifiers of the process together to work `1 / share` of the time. Returns false if the examination has been
    /// cancelled.
    fn throttle(&mut self, bytes: u64, share: u32) -> bool {
        self.bytes += bytes;
        let now = Shared::now();
        let worked = now.saturating_duration_since(self.resumed_at);
        if self.is_wanted && worked >= BURST {
            let share = if self.round.is_asked { ASKED_SHARE } else { share };
            let pause = worked * (EXAMINING.load(Ordering::Relaxed) * share - 1);
            self.is_wanted = self.pause_until(now + pause.min(PAUSE_MAX));
            self.resumed_at = Shared::now();
        }
        self.is_wanted
    }

    /// Pauses until `end`. During the pause, the thread still runs its `VerifierTask`s, such as polling the members.
    /// Returns false as soon as the examination is cancelled.
    fn pause_until(&self, end: Instant) -> bool {
        let Self { verifier, round, bytes, .. } = *self;
        let shared = verifier.shared;
        loop {
            let found = shared.take(&shared.verifier, |rules, now| {
                rules.on_examined(round, Outcome::Working { bytes }.into());
                match rules.verifier_task_due(now) {
                    Due::Now(task) => Due::Now(Some(task)),
                    _ if now >= end || !rules.is_examining(round) => Due::Now(None),
                    later => later.map(Some).or_at(Some(end)),
                }
            });
            match found {
                Ok(Some(task)) => verifier.perform(task),
                Ok(None) => return shared.look(|rules, _| rules.is_examining(round)),
                Err(_) => return false,
            }
        }
    }
}

impl Drop for Pace<'_> {
    fn drop(&mut self) {
        EXAMINING.fetch_sub(1, Ordering::Relaxed);
    }
}
