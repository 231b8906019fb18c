//! The client side of a backup, used by `oarlock backup` and by the scheduler. It fetches one group's snapshot and log
//! from a node, and writes them to a target. If that node has no replica of the group, the node relays the calls to
//! another node that has one, the *donor*.

use std::cell::{Cell, RefCell};

use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, TryRecvError, never};
use oarlock_rpc::codec::{self, Wire};
use oarlock_rpc::{Call, End, Method};
use oarlock_shards::GroupId;
use oarlock_shards::node::{FIRST, GROUPS_CALL, GroupsCall, GroupsReply, Report};

use super::coverage::{Obstacle, donors, has_leader, needed_index};
use super::error::Error;
use super::incomplete::{Incomplete, note_pinned};
use super::message::{
    BEGIN, Begin, BeginGroup, BeginPart, BeginReply, Contents, DonorCall, Piece, Pin, Position,
    encode,
};
use super::target::Target;
use oarlock_shards::admin::messages::{Ask, AskGroup, CLUSTER, ClusterStatus, GROUP, ask_overview};
use oarlock_shards::admin::retry::Retry;
use oarlock_sync::display::format_duration;

/// How long a node may take to report its status.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the node may lag behind the others, or fail to answer.
const LAG_MAX: Duration = Duration::from_secs(20);
/// How long one piece may take, perhaps over a slow link.
pub const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a donor may fail to reply before the copy of its group is restarted.
const DONOR_SILENCE_MAX: Duration = Duration::from_secs(10);
/// How often a keep-alive request is sent for a pinned state that is waiting to be copied. Without requests, the node
/// would release the state after a minute.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// How many times an interrupted copy is restarted.
pub(super) const BREAKS_MAX: usize = 5;
/// The pause before a request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long a backup may take, unless the operator says otherwise.
pub const TIME_LIMIT: Duration = Duration::from_secs(3600);
/// How often the node is asked whether slots still move.
const MOVES_INTERVAL: Duration = Duration::from_millis(200);
/// A change counts as stuck when no slot has arrived for this long.
const STUCK_AFTER: Duration = Duration::from_secs(5);

/// The prefix of the progress message while slots are being migrated.
pub(super) const WAITING_FOR_MOVE: &str = "waiting for a move";

/// Lets a node release the state that it has pinned. If this request is lost, the node does so after a
/// minute.
pub fn release(end: &dyn End, pin: Pin) {
    let (method, args) = pin.call_for(Position::End);
    drop(end.call(method, args).reply_until(Instant::now() + STATUS_TIMEOUT));
}

/// The node that is copied.
pub struct Source<'a> {
    end: Arc<dyn End>,
    time_limit: Duration,
    deadline: Instant,
    /// The backup is aborted once this channel is disconnected.
    stopped: Receiver<()>,
    /// The progress callback. It may be called many times per second.
    tell: &'a dyn Fn(&str),
    /// The last progress message.
    doing: RefCell<String>,
    /// The pinned states that are waiting to be copied, and when their last keep-alive was sent.
    kept: RefCell<Vec<Pin>>,
    kept_at: Cell<Instant>,
}

impl<'a> Source<'a> {
    pub fn new(end: Arc<dyn End>, time_limit: Duration, tell: &'a dyn Fn(&str)) -> Self {
        let doing = RefCell::new("waiting for the node's answer".to_owned());
        let deadline = oarlock_sync::deadline_in(time_limit);
        let kept = RefCell::default();
        let kept_at = Cell::new(Instant::now());
        Self { end, time_limit, deadline, stopped: never(), tell, doing, kept, kept_at }
    }

    /// Aborts the backup at its next call after `stopped` is disconnected.
    #[must_use]
    pub fn until(self, stopped: Receiver<()>) -> Self {
        Self { stopped, ..self }
    }

    /// Fails if the backup has been aborted.
    pub(super) fn check_not_stopped(&self) -> Result<(), Error> {
        match self.stopped.try_recv() {
            Err(TryRecvError::Disconnected) => Err(Error::Stopped),
            _ => Ok(()),
        }
    }

    /// Waits until no slots move, and returns the report of the groups.
    pub(super) fn groups_at_rest(&self) -> Result<Report, Error> {
        let mut retry = Retry::new(LAG_MAX).with_pause(MOVES_INTERVAL);
        let mut progress = (0, Instant::now());
        loop {
            let call = (GROUPS_CALL, encode(&GroupsCall(None)));
            if let Some(GroupsReply(Ok(report))) = self.ask(call)? {
                let Some((arrived, total)) = report.moving else { return Ok(report) };
                if arrived != progress.0 {
                    progress = (arrived, Instant::now());
                }
                let waits = self.waits_of_change(progress.1.elapsed() >= STUCK_AFTER);
                self.report(format!(
                    "{WAITING_FOR_MOVE}: {arrived} of {total} slots have arrived{waits}"
                ));
                retry.note_progress(Instant::now());
            } else {
                self.report("waiting for the node to reach a leader");
            }
            if !retry.wait_for_next() {
                let why = "the node cannot reach a leader; see `oarlock status`";
                return Err(Error::NoAnswer(why.to_owned()));
            }
        }
    }

    /// Like [`groups_at_rest`](Self::groups_at_rest), but only if the assignment of slots to groups has changed.
    /// `settled` is the number of the last assignment that was known to be fully in effect. Returns `None` unless the
    /// node promptly reports a higher number.
    pub(super) fn groups_after_change(&self, settled: u64) -> Option<Report> {
        let overview =
            ask_overview(&*self.end, self.deadline.min(Instant::now() + STATUS_TIMEOUT))?;
        (overview.settled > settled).then(|| self.groups_at_rest().ok())?
    }

    /// Describes what a slot migration is waiting for and how to cancel it, as a suffix for the progress message.
    fn waits_of_change(&self, is_stuck: bool) -> String {
        match ask_overview(&*self.end, Instant::now() + STATUS_TIMEOUT) {
            Some(mut overview) if is_stuck || !overview.waits.is_empty() => {
                let way_out = "`oarlock group cancel` withdraws the change";
                overview.waits.extend((!overview.is_withdrawing).then(|| way_out.to_owned()));
                format!("; {}", overview.waits.join("; "))
            }
            _ => String::new(),
        }
    }

    /// See [`release`].
    pub(super) fn release(&self, pin: Pin) {
        release(&*self.end, pin);
    }

    /// Replaces the set of pins that this source keeps alive. Keep-alives are sent only while the source makes other
    /// calls.
    pub(super) fn keep_pinned(&self, pins: impl Iterator<Item = Pin>) {
        self.kept.replace(pins.collect());
    }

    fn ask_for_kept_pins(&self) {
        if self.kept_at.get().elapsed() >= KEEP_ALIVE_INTERVAL {
            self.kept_at.set(Instant::now());
            for pin in &*self.kept.borrow() {
                // The reply is an empty piece, and is ignored. If the pin was lost, copying it will fail later.
                let (method, args) = pin.call_for(Position::Log(u64::MAX));
                drop(self.end.call(method, args));
            }
        }
    }

    /// Copies into `target` every write that `group` has acknowledged so far.
    ///
    /// Without a `group`, it copies the node's only group, and returns `None` if the node has several.
    pub(super) fn copy(
        &self,
        group: Option<GroupId>,
        target: &dyn Target,
        pins: Option<&Incomplete>,
    ) -> Result<Option<Contents>, Error> {
        let mut failed = Vec::new();
        loop {
            let Some((pin, contents)) = self.begin(None, group, &failed)? else { return Ok(None) };
            let noted = note_pinned(pins, &[pin]);
            let copied = noted.and_then(|()| self.copy_pieces(pin, &contents, group, target));
            self.release(pin);

            let may_repeat = further(group).is_some() && failed.len() < BREAKS_MAX;
            match copied {
                Err(Error::BrokenOff(_)) if may_repeat => failed.push(pin.donor),
                copied => return copied.map(|()| Some(contents)),
            }
        }
    }

    /// Has a node pin the state of `group`, as soon as that node has committed every acknowledged write. The nodes
    /// in `failed`, from which an earlier copy has failed, are tried last.
    ///
    /// If `backup` is `Some`, the group is one of several that this backup pins at the same time. If the node is
    /// serving another backup, the call then fails with [`Error::Busy`] instead of waiting. Waiting could deadlock,
    /// because the other backup may be waiting for a group that this one has already pinned.
    pub(super) fn begin(
        &self,
        backup: Option<u64>,
        group: Option<GroupId>,
        failed: &[Option<u64>],
    ) -> Result<Option<(Pin, Contents)>, Error> {
        let mut retry = Retry::new(LAG_MAX).with_pause(RETRY_PAUSE);
        loop {
            let cluster = self.status(group)?;
            self.report_wait(&cluster, group);
            // `needed` is the index that the copy must reach. It may be the index of an uncommitted entry that is later
            // discarded, in which case no replica may ever reach it. So wait only briefly for it, and then compute it
            // again.
            let needed = needed_index(&cluster);
            let recompute_in =
                retry.end().saturating_duration_since(Instant::now()).min(LAG_MAX / 10);
            let mut candidates = candidates(&cluster, group);
            candidates.sort_by_key(|donor| failed.contains(donor));

            let is_passing = needed == Err(Obstacle::Changing) && has_leader(&cluster);
            let mut is_busy = false;
            for (nth, &donor) in candidates.iter().enumerate() {
                let Ok(at_least) = needed else { break };
                // The other candidates had time to catch up during the wait for the first.
                let time_max = if nth == 0 { recompute_in } else { Duration::ZERO };
                match self.begin_at(donor, backup, group, at_least, time_max)? {
                    Some(BeginReply::Ready(contents)) => {
                        return Ok(Some((Pin { donor, number: contents.number }, contents)));
                    }
                    Some(BeginReply::SeveralGroups) => return Ok(None),
                    Some(BeginReply::Busy) if further(group).is_some() => {
                        self.report(format!("waiting for another backup{}", in_group(group)));
                        is_busy = true;
                    }
                    Some(BeginReply::Busy) => return Err(Error::Busy),
                    // A node without a leader may be unable to check the caller's ACL permissions, and then does not
                    // reply. So a missing reply is an error only if there is a leader.
                    None if donor.is_none() && has_leader(&cluster) => {
                        return Err(Error::Failed("no answer; has the node stopped?".to_owned()));
                    }
                    None | Some(BeginReply::Behind) => {}
                }
            }

            if is_busy && backup.is_some() {
                return Err(Error::Busy);
            }
            if is_passing || is_busy {
                retry.note_progress(Instant::now());
            }
            if !retry.wait_for_next() {
                return Err(why_not_begun(&cluster, group));
            }
        }
    }

    /// Asks one node to begin, and asks again for at most `time_max` while it is behind.
    fn begin_at(
        &self,
        donor: Option<u64>,
        backup: Option<u64>,
        group: Option<GroupId>,
        at_least: u64,
        time_max: Duration,
    ) -> Result<Option<BeginReply>, Error> {
        let retry = Retry::new(time_max).with_pause(RETRY_PAUSE);
        loop {
            let call = match (group, backup) {
                (None, _) => (BEGIN, encode(&Begin { at_least })),
                (Some(group), None) => {
                    DonorCall::Begin(BeginGroup { group, at_least }).encode_for(donor)
                }
                (Some(group), Some(backup)) => {
                    DonorCall::Part(BeginPart { backup, group, at_least }).encode_for(donor)
                }
            };
            let reply = self.call(call)?;
            // Return a pinned state even if the backup has been aborted, so that the caller releases it.
            if !matches!(reply, Some(BeginReply::Ready(_))) {
                self.check_may_go_on()?;
            }
            if !matches!(reply, Some(BeginReply::Behind)) || !retry.wait_for_next() {
                return Ok(reply);
            }
        }
    }

    /// Reports what the backup is waiting for, given the node's status `cluster` for `group`.
    pub fn report_wait(&self, cluster: &ClusterStatus, group: Option<GroupId>) {
        let waiting = match needed_index(cluster) {
            Err(obstacle) => format!("waiting, because {}", obstacle.cause()),
            Ok(_) if has_leader(cluster) => {
                "waiting for the node to have all answered writes".into()
            }
            Ok(_) => "waiting for the node to reach a leader".into(),
        };
        self.report(waiting + &in_group(further(group)));
    }

    fn status(&self, group: Option<GroupId>) -> Result<ClusterStatus, Error> {
        let Some(group) = group else {
            return self
                .ask((CLUSTER, encode(&Ask)))?
                .ok_or_else(|| Error::NoAnswer("no answer; is a node running there?".to_owned()));
        };
        self.ask((GROUP, encode(&AskGroup(group))))?.ok_or_else(|| {
            Error::Failed(format!("no answer about {group}; ask another node, with --addr"))
        })
    }

    /// Makes one call; `None` if no answer comes. Fails once the backup is stopped, or its time is over.
    fn ask<A: Wire>(&self, call: (Method, Vec<u8>)) -> Result<Option<A>, Error> {
        let answer = self.call(call)?;
        self.check_may_go_on().map(|()| answer)
    }

    fn call<A: Wire>(&self, (method, args): (Method, Vec<u8>)) -> Result<Option<A>, Error> {
        self.ask_for_kept_pins();
        self.answer_to(self.end.call(method, args), Instant::now() + PIECE_TIMEOUT)
    }

    /// Makes all `calls` at once. An answer that has not come by `deadline` is `None`.
    pub(super) fn call_all<A: Wire>(
        &self,
        calls: impl Iterator<Item = (Method, Vec<u8>)>,
        deadline: Instant,
    ) -> Result<Vec<Option<A>>, Error> {
        let calls: Vec<Call> = calls.map(|(method, args)| self.end.call(method, args)).collect();
        calls.into_iter().map(|call| self.answer_to(call, deadline)).collect()
    }

    fn answer_to<A: Wire>(&self, call: Call, deadline: Instant) -> Result<Option<A>, Error> {
        let bytes = call.reply_until(deadline.min(self.deadline))?;
        Ok(bytes.and_then(|bytes| codec::decode(&bytes).ok()))
    }

    pub(super) fn check_may_go_on(&self) -> Result<(), Error> {
        self.check_not_stopped()?;
        if Instant::now() >= self.deadline {
            return Err(Error::Failed(format!(
                "it has not ended within its time limit of {}, and was {}",
                format_duration(self.time_limit),
                self.doing.borrow()
            )));
        }
        Ok(())
    }

    pub(super) fn report(&self, doing: impl Into<String>) {
        let doing = doing.into();
        (self.tell)(&doing);
        self.doing.replace(doing);
    }

    /// Copies the pinned state into `target`, up to the last index of `contents`.
    pub(super) fn copy_pieces(
        &self,
        pin: Pin,
        contents: &Contents,
        group: Option<GroupId>,
        target: &dyn Target,
    ) -> Result<(), Error> {
        let group_suffix = group.map_or_else(String::new, |group| format!(" of {group}"));
        let mut writer = target.begin(group.unwrap_or(FIRST), contents)?;
        let mut last = 0;
        if let Some(head) = &contents.snapshot {
            let mut copied_bytes = 0;
            while copied_bytes < head.bytes {
                let [done, all] = [copied_bytes, head.bytes].map(|bytes| bytes.div_ceil(1 << 20));
                self.report(format!("copying the snapshot{group_suffix}: {done} of {all} MiB"));
                match self.piece(pin, Position::Snapshot(copied_bytes))? {
                    Piece::Content(content) if !content.is_empty() => {
                        writer.add_to_snapshot(&content)?;
                        copied_bytes += content.len() as u64;
                    }
                    other => {
                        return Err(Error::Failed(format!(
                            "expected more of the snapshot, got {other:?}"
                        )));
                    }
                }
            }
            last = head.last_included.index;
        }

        while last < contents.last_index {
            self.report(format!(
                "copying the log{group_suffix}: entry {last} of {}",
                contents.last_index
            ));
            match self.piece(pin, Position::Log(last + 1))? {
                Piece::Entries(mut entries)
                    if entries.first().is_some_and(|first| first.id.index == last + 1) =>
                {
                    entries.retain(|entry| entry.id.index <= contents.last_index);
                    writer.append(&entries)?;
                    last += entries.len() as u64;
                }
                other => {
                    return Err(Error::Failed(format!(
                        "expected entry {}, got {other:?}",
                        last + 1
                    )));
                }
            }
        }
        writer.finish()
    }

    /// Fetches a piece, and repeats the request if no answer comes.
    fn piece(&self, pin: Pin, position: Position) -> Result<Piece, Error> {
        // Long enough for one more attempt after a lost answer.
        let timeout = pin.donor.map_or(PIECE_TIMEOUT + LAG_MAX, |_| DONOR_SILENCE_MAX);
        let retry = Retry::new(timeout).with_pause(RETRY_PAUSE);
        let broken_off = |why: &str| match pin.donor {
            Some(donor) => {
                Error::BrokenOff(format!("the copy from node {donor} has broken off: {why}"))
            }
            None => Error::BrokenOff(why.to_owned()),
        };
        loop {
            match self.ask(pin.call_for(position))? {
                Some(Piece::Refused(why)) => return Err(broken_off(&why)),
                Some(piece) => return Ok(piece),
                None if retry.wait_for_next() => {}
                None => return Err(broken_off("the node has stopped answering")),
            }
        }
    }
}

/// `group`, unless it is the first, of which every node has a replica.
fn further(group: Option<GroupId>) -> Option<GroupId> {
    group.filter(|group| *group != FIRST)
}

/// Names `group` at the end of a report.
fn in_group(group: Option<GroupId>) -> String {
    group.map_or_else(String::new, |group| format!(" ({group})"))
}

/// The nodes that may be copied, the best first. `None` stands for the node that is asked.
fn candidates(cluster: &ClusterStatus, group: Option<GroupId>) -> Vec<Option<u64>> {
    if further(group).is_none() {
        return vec![None];
    }
    donors(cluster).into_iter().map(|node| (node != cluster.asked).then_some(node)).collect()
}

fn why_not_begun(cluster: &ClusterStatus, group: Option<GroupId>) -> Error {
    let needed = needed_index(cluster);
    let why = match (needed, further(group)) {
        (Err(obstacle), None) => format!("{}; {}", obstacle.cause(), obstacle.advice()),
        (Err(obstacle), Some(group)) => {
            format!("{group}: {}; see `oarlock health`", obstacle.cause())
        }
        (Ok(_), None) if has_leader(cluster) => {
            "the node is behind the others; ask another, with --addr".to_owned()
        }
        (Ok(_), None) => "the node cannot reach a leader; see `oarlock health`".to_owned(),
        (Ok(_), Some(group)) => {
            format!("no replica of {group} has all answered writes; see `oarlock health`")
        }
    };
    if needed == Err(Obstacle::NoMajority) || !has_leader(cluster) {
        Error::NoAnswer(why)
    } else {
        Error::Failed(why)
    }
}
