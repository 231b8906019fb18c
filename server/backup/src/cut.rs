//! Makes a backup consistent across groups, by pinning the state of every group as of one point in time. Such a set of
//! states is called a *cut*. To *pin* a state means that a replica keeps its snapshot and log from being deleted until
//! they have been copied.
//!
//! The process that makes the backup asks each group's leader for its commit index. Let T be the time at which all
//! leaders have replied. The process then asks the leaders a second time, and each one first confirms with a majority
//! that it is still the leader. Commit indexes never decrease. So if both rounds return the same indexes, those were
//! the groups' commit indexes at T. The backup therefore contains every write that was acknowledged before T, and no
//! write that began after T.
//!
//! Under load, the indexes would always change between the two calls. So the first call also makes each leader freeze
//! its commit index until the second call. This interval is called the *hold*. Correctness does not depend on the hold.
//! If the hold ends early, a leader changes or a clock is wrong, the attempt merely fails and is repeated.
//!
//! The replica from which a group is copied is its *donor*. To keep the hold short, the donors pin their final states
//! only after the hold, and their logs are then copied up to the recorded commit indexes. This fails if a donor has
//! meanwhile taken a snapshot beyond its group's recorded index. In that case, the next attempt pins the states during
//! the hold. That does not lengthen the hold much: a group that takes snapshots so often has a short log, which is
//! quick to pin.

use std::thread;
use std::time::{Duration, Instant};

use oarlock_shards::GroupId;

use super::error::Error;
use super::incomplete::{Incomplete, note_pinned};
use super::message::{
    BeginPart, BeginReply, CommitIndex, CommitsCall, CommitsStep, Contents, DonorCall, HOLD_MAX,
    Pin,
};
use super::source::Source;
use super::target::Target;

/// After this many failed attempts, the groups are copied one after another, without a common point in time.
const ATTEMPTS_MAX: usize = 10;
/// The pause between attempts is random, between half of this value and this value, so that two concurrent backups do
/// not keep colliding.
const ATTEMPT_PAUSE_MAX: Duration = Duration::from_millis(600);
/// How long a leader or a donor may take to answer while no commits are held.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause before a donor that is behind is asked again.
const BEHIND_PAUSE: Duration = Duration::from_millis(2);

/// Why a backup could not capture all groups at the same point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NoCut {
    /// The group has no leader, or none that answers in time.
    #[error("no leader of {0} has answered in time; see `oarlock health`")]
    NoLeader(GroupId),
    /// The group has committed an entry between the two calls.
    #[error("{0} has gone on before all groups had paused; make the backup nearer to the nodes")]
    WentOn(GroupId),
    /// The replica that is being copied did not commit the chosen index in time.
    #[error("the copied replica of {0} lags; ask another node, with --addr")]
    Behind(GroupId),
    /// The replica that is being copied has a snapshot beyond the chosen index.
    #[error("a snapshot of {0} has passed the chosen moment; try again under less load")]
    Overtaken(GroupId),
}

impl NoCut {
    /// The warning to show to the operator.
    pub fn warning(self) -> String {
        format!(
            "each group in this backup is of a moment of its own, so it may have a write and lack an \
             earlier one to another group, because {self}"
        )
    }
}

/// When an attempt pins the states.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pinning {
    AfterHold,
    DuringHold,
}

/// The pinned state of one group.
struct Part {
    group: GroupId,
    pin: Pin,
    contents: Contents,
}

/// The pinned states of all groups. Dropping this value releases them.
pub(super) struct Cut<'a> {
    source: &'a Source<'a>,
    /// The id by which the donors know the parts of this backup.
    backup: u64,
    /// For each donor, one handle that stands for all the groups that the donor has pinned for this backup. Releasing
    /// that handle releases all of them.
    donors: Vec<Pin>,
    parts: Vec<Part>,
}

impl<'a> Cut<'a> {
    /// Pins `groups` at a single point in time. The donors in `failed` are tried last.
    pub(super) fn make(
        source: &'a Source<'a>,
        groups: &[GroupId],
        pins: Option<&Incomplete>,
        failed: &mut Vec<Option<u64>>,
    ) -> Result<Result<Self, NoCut>, Error> {
        // All attempts use the same backup id. A node serves only one backup at a time, so with a new id, a pin request
        // that arrives late from one attempt would block the next attempt.
        let backup = fastrand::u64(..);
        let mut pinning = Pinning::AfterHold;
        let mut attempts = 0;
        loop {
            match Self::reserve(source, backup, groups, pins, failed) {
                Err(Error::Busy) => source.report("waiting for another backup"),
                reserved => {
                    let mut cut = reserved?;
                    let Err(miss) = cut.align(pinning)? else { return Ok(Ok(cut)) };
                    source.check_may_go_on()?;
                    attempts += 1;
                    if attempts == ATTEMPTS_MAX {
                        return Ok(Err(miss));
                    }

                    failed.extend(cut.suspects(miss));
                    let is_overtaken = matches!(miss, NoCut::Overtaken(_));
                    pinning = if is_overtaken { Pinning::DuringHold } else { Pinning::AfterHold };
                }
            }
            thread::sleep(ATTEMPT_PAUSE_MAX.mul_f64(f64::midpoint(1.0, fastrand::f64())));
        }
    }

    /// Chooses a donor for each group, and pins the group's current state there. This happens before the leaders freeze
    /// their commit indexes, so that clients are not stalled while the backup waits for a donor.
    fn reserve(
        source: &'a Source<'a>,
        backup: u64,
        groups: &[GroupId],
        pins: Option<&Incomplete>,
        failed: &[Option<u64>],
    ) -> Result<Self, Error> {
        let mut cut = Self { source, backup, donors: Vec::new(), parts: Vec::new() };
        for &group in groups {
            let begun = source.begin(Some(backup), Some(group), failed)?;
            let (pin, contents) =
                begun.ok_or_else(|| Error::Failed(format!("the node has not pinned {group}")))?;
            cut.parts.push(Part { group, pin, contents });
            cut.keep_parts();

            let all_parts = Pin { number: backup, ..pin };
            if !cut.donors.contains(&all_parts) {
                cut.donors.push(all_parts);
                note_pinned(pins, &cut.donors)?;
            }
        }
        Ok(cut)
    }

    /// Returns the donors that may have caused `miss`.
    ///
    /// The donor is also a suspect if no leader replied, because calls reach the leader through the donor. A donor that
    /// is disconnected from the leader cannot forward them, and yet it does not appear to lag as long as its group is
    /// idle.
    fn suspects(&self, miss: NoCut) -> Vec<Option<u64>> {
        let (NoCut::Behind(group) | NoCut::NoLeader(group)) = miss else { return Vec::new() };
        let group_parts = self.parts.iter().filter(|part| part.group == group);
        group_parts.map(|part| part.pin.donor).collect()
    }

    fn keep_parts(&self) {
        self.source.keep_pinned(self.parts.iter().map(|part| part.pin));
    }

    /// Makes one attempt to bring all pinned states to the same point in time.
    fn align(&mut self, pinning: Pinning) -> Result<Result<(), NoCut>, Error> {
        // Check that every group has a leader before any leader freezes its commit index. Otherwise the healthy groups
        // would stall their clients while the backup waits for the missing leader.
        self.source.report("waiting for the leaders of all groups");
        if let Err(miss) = self.step(CommitsStep::Release, Instant::now() + ANSWER_TIMEOUT)? {
            return Ok(Err(miss));
        }

        let hold_ends = Instant::now() + HOLD_MAX;
        let mut held = self.step(CommitsStep::Hold, hold_ends)?;
        if let (Ok(indexes), Pinning::DuringHold) = (&held, pinning)
            && let Err(miss) = self.pin_through(indexes, hold_ends)?
        {
            held = Err(miss);
        }
        let released = self.step(CommitsStep::Release, Instant::now() + ANSWER_TIMEOUT)?;

        let (held, released) = match (held, released) {
            (Ok(held), Ok(released)) => (held, released),
            (Err(miss), _) | (_, Err(miss)) => return Ok(Err(miss)),
        };
        if let Some(changed) =
            held.iter().zip(&released).position(|(first, second)| first != second)
        {
            return Ok(Err(NoCut::WentOn(self.parts[changed].group)));
        }
        self.pin_through(&held, Instant::now() + ANSWER_TIMEOUT)
    }

    /// Sends `step` to all leaders in parallel, and returns their commit indexes in the order of `parts`.
    fn step(&self, step: CommitsStep, deadline: Instant) -> Result<Result<Vec<u64>, NoCut>, Error> {
        let call = |part: &Part| {
            let call = CommitsCall { group: part.group, step, is_forwarded: false };
            DonorCall::Commits(call).encode_for(part.pin.donor)
        };
        let answers = self.source.call_all(self.parts.iter().map(call), deadline)?;
        let index = |(part, answer): (&Part, Option<CommitIndex>)| {
            answer.map(|CommitIndex(index)| index).ok_or(NoCut::NoLeader(part.group))
        };
        Ok(self.parts.iter().zip(answers).map(index).collect())
    }

    /// Makes each group's pinned log end at the corresponding index in `indexes`. A group whose pinned log ends earlier
    /// is pinned again.
    fn pin_through(
        &mut self,
        indexes: &[u64],
        deadline: Instant,
    ) -> Result<Result<(), NoCut>, Error> {
        let backup = self.backup;
        loop {
            let parts = self.parts.iter_mut().zip(indexes);
            let behind: Vec<_> =
                parts.filter(|(part, index)| part.contents.last_index < **index).collect();
            let Some((first, _)) = behind.first() else { break };
            if Instant::now() >= deadline {
                return Ok(Err(NoCut::Behind(first.group)));
            }

            let calls = behind.iter().map(|(part, at_least)| {
                let begin = BeginPart { backup, group: part.group, at_least: **at_least };
                DonorCall::Part(begin).encode_for(part.pin.donor)
            });
            let answers = self.source.call_all(calls, deadline)?;
            let mut are_all_ready = true;
            for ((part, _), answer) in behind.into_iter().zip(answers) {
                if let Some(BeginReply::Ready(contents)) = answer {
                    part.pin.number = contents.number;
                    part.contents = contents;
                } else {
                    are_all_ready = false;
                }
            }
            if !are_all_ready {
                thread::sleep(BEHIND_PAUSE);
            }
        }

        for (part, &index) in self.parts.iter_mut().zip(indexes) {
            if part.contents.snapshot.as_ref().is_some_and(|it| it.last_included.index > index) {
                return Ok(Err(NoCut::Overtaken(part.group)));
            }
            part.contents.last_index = index;
        }
        Ok(Ok(()))
    }

    /// Copies each group into `target`, and releases its pin. If a copy is interrupted, its donor is added to `failed`.
    pub(super) fn copy(
        mut self,
        target: &dyn Target,
        failed: &mut Vec<Option<u64>>,
    ) -> Result<(), Error> {
        while !self.parts.is_empty() {
            let Part { group, pin, contents } = self.parts.remove(0);
            self.keep_parts();
            let copied = self.source.copy_pieces(pin, &contents, Some(group), target);
            if matches!(copied, Err(Error::BrokenOff(_))) {
                failed.push(pin.donor);
            }
            copied?;
            self.source.release(pin);
        }
        Ok(())
    }
}

impl Drop for Cut<'_> {
    fn drop(&mut self) {
        self.source.keep_pinned(std::iter::empty());
        self.donors.iter().for_each(|&all_parts| self.source.release(all_parts));
    }
}

#[cfg(test)]
mod tests;
