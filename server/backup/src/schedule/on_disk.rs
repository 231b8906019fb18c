//! Scheduled backups to a directory.
//!
//! Time is divided into periods of one backup interval. For each period, two nodes should have a backup in their backup
//! directories, so that no machine holds the only copy. If the nodes share one directory, both see the same backup, so
//! a single one is enough.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use oarlock_shards::node::ShardedNode;

use super::archive_maintenance::ArchiveMaintenance;
use super::contents::DestinationContents;
use super::destination::{CheckContext, Destination, Policy};
use super::directory::BackupDirectory;
use super::mounts;
use super::turn::{Activity, ScheduleState, falls_to, is_due};
use crate::copy::{Summary, copy, verify};
use crate::error::Error;
use crate::incomplete::Incomplete;
use crate::ownership::Ownership;
use crate::readers::Readers;
use crate::source::Source;

const COPIES: usize = 2;

pub(super) struct OnDisk {
    directory: BackupDirectory,
    ownership: Arc<Ownership>,
    /// Whether the last check found the history of another cluster with the same id.
    is_foreign: bool,
    /// The size of the old backups on the disk of the node's data.
    reclaimable_bytes: u64,
    /// The node's own directory.
    data: PathBuf,
    policy: Policy,
    verifier: Option<PathBuf>,
    archive: Option<ArchiveMaintenance>,
    contents: DestinationContents,
    /// The Unix group that may read the backups, as of the last check.
    admitted: Option<Readers>,
    /// Whether any node's archive cannot continue from the newest backup, for example because of a gap or a rollback.
    has_gap: bool,
    /// The Unix time of the last unscheduled backup that this node made because of a gap in the archive. It makes at
    /// most one per backup interval, because every backup counts towards the retention limit and so causes an older one
    /// to be deleted.
    extra_backup: Option<u64>,
}

impl OnDisk {
    pub(super) fn new(
        directory: BackupDirectory,
        data: PathBuf,
        policy: Policy,
        verifier: Option<PathBuf>,
        archive: Option<ArchiveMaintenance>,
        ownership: Arc<Ownership>,
    ) -> Self {
        let path = std::path::absolute(&directory.dir).unwrap_or_else(|_| directory.dir.clone());
        let contents = DestinationContents {
            place: path.display().to_string(),
            ..DestinationContents::default()
        };
        Self {
            directory,
            ownership,
            is_foreign: false,
            reclaimable_bytes: 0,
            data,
            policy,
            verifier,
            archive,
            contents,
            admitted: None,
            has_gap: false,
            extra_backup: None,
        }
    }

    /// The latest plausible backup time. A later backup was made with a wrong clock, and must not delay the next ones.
    fn latest(&self, context: &CheckContext<'_>) -> u64 {
        context.now + self.policy.every.as_secs()
    }

    fn is_recent(&self, contents: &DestinationContents, context: &CheckContext<'_>) -> bool {
        let newest = contents.backups.iter().rfind(|time| **time <= self.latest(context));
        !is_due(newest.copied(), context.now, self.policy.every.as_secs())
    }

    /// Whether the backups of the `other` node count towards the copies that this node wants to exist. They do not
    /// count if they go to a bucket. Nor do they count if that node's clock differs too much from this node's, because
    /// the two nodes then disagree about which period is the current one.
    fn can_serve(&self, other: &ScheduleState, context: &CheckContext<'_>) -> bool {
        let tolerance = self.policy.clock_tolerance();
        let looked_at = other.archive.contents.as_ref().and_then(|it| it.looked_at);
        !has_bucket(other) && looked_at.is_none_or(|at| at.abs_diff(context.now) <= tolerance)
    }

    fn list_backups(&mut self, latest: u64) {
        let mut times: Vec<_> = self.directory.times(latest).collect();
        times.reverse();
        self.contents.set_backups(&times);
    }

    /// Removes old backups if the node's data needs their space. The store's disk limit relies on this, because it
    /// counts them as free space.
    ///
    /// The threshold is the one at which the archive would pause, since the latest writes are worth more than an old
    /// backup. It is above the free space that the next backup needs, so old backups never prevent a new one.
    fn give_way_to_data(&mut self, context: &CheckContext<'_>) -> Result<(), Error> {
        if self.contents.is_beside_data && self.contents.backup_count > 1 {
            let latest = self.latest(context);
            let reserve_bytes =
                self.directory.reserve_bytes(&self.data, times_larger(context.node));
            self.reclaimable_bytes = self.directory.give_way(latest, reserve_bytes)?;
            self.list_backups(latest);
        }
        Ok(())
    }
}

impl Destination for OnDisk {
    fn look_time_max(&self) -> Duration {
        Duration::ZERO
    }

    fn look(&mut self, context: &CheckContext<'_>) -> Result<(), Error> {
        // Older backups may be private, and the directory may get another group while the node runs.
        let readers = Readers::of(&self.directory.dir);
        if let Some(new) = readers.filter(|_| readers != self.admitted) {
            self.directory.admit_to_all(new);
        }
        self.admitted = readers;

        let latest = self.latest(context);
        self.list_backups(latest);
        self.contents.looked_at = Some(context.now);
        self.contents.is_beside_data = self.directory.is_beside(&self.data);
        self.reclaimable_bytes = 0;

        let claimed = self.directory.claim(self.ownership.bootstrap());
        self.is_foreign = claimed.is_err();
        if self.is_foreign {
            self.contents.set_backups(&[]);
            self.contents.logs.clear();
        }
        if !claimed? {
            return mounts::check(&self.directory.dir, &self.data).map_err(Error::Unavailable);
        }

        let heard = context
            .others
            .values()
            .filter(|it| !has_bucket(it))
            .filter_map(ScheduleState::own_newest);
        let newest = heard.chain(self.contents.newest()).filter(|time| *time <= latest).max();

        if let Some(archive) = &mut self.archive {
            self.has_gap =
                newest.is_some_and(|newest| archive.needs_backup(newest, latest, context.others));
            let reserve_bytes =
                || self.directory.reserve_bytes(&self.data, times_larger(context.node));
            archive.prune(&self.directory, newest.unwrap_or(0), self.policy, reserve_bytes);
            self.contents.logs = archive.spans(context);
        } else if newest.is_some() {
            self.directory.leave_trace();
        }
        self.give_way_to_data(context)?;
        mounts::check(&self.directory.dir, &self.data).map_err(Error::Unavailable)
    }

    /// True even if a network share is not mounted, because a backup on the underlying disk is better than none.
    fn is_usable(&self) -> bool {
        !self.is_foreign
    }

    fn reclaimable_bytes(&self) -> u64 {
        self.reclaimable_bytes
    }

    fn contents(&self) -> DestinationContents {
        self.contents.clone()
    }

    fn is_own_turn(&self, context: &CheckContext<'_>) -> bool {
        let others = context
            .others
            .iter()
            .filter(|(_, it)| self.can_serve(it, context) || it.activity == Activity::Working);
        // A time in the future means that the clock was set back.
        let last_extra = self.extra_backup.filter(|time| *time <= context.now);
        let is_extra_due =
            self.has_gap && is_due(last_extra, context.now, self.policy.every.as_secs());
        if is_extra_due
            && falls_to(context.me, others.clone().map(|(node, it)| (*node, it.activity)))
        {
            return true;
        }

        let has_copy = |it: &ScheduleState| {
            it.archive.contents.as_ref().is_some_and(|it| self.is_recent(it, context))
        };
        // A node that has not listed its destination makes no second copy. Once it knows of a backup for the current
        // period, this node must not expect it to make another.
        let is_content = |it: &ScheduleState| {
            it.archive.contents.is_none()
                && !is_due(it.newest, context.now, self.policy.every.as_secs())
        };
        let candidates = others.clone().filter(|(_, it)| {
            !(has_copy(it) || is_content(it)) || it.activity == Activity::Working
        });
        !self.is_recent(&self.contents, context)
            && others.filter(|(_, it)| has_copy(it)).count() < COPIES
            && falls_to(context.me, candidates.map(|(node, it)| (*node, it.activity)))
    }

    fn back_up(
        &mut self,
        source: &Source<'_>,
        context: &CheckContext<'_>,
    ) -> Result<(String, Summary), Error> {
        if !self.directory.claim(self.ownership.bootstrap())? {
            // The backup stays due, and is tried again at the next check.
            return Err(Error::Busy);
        }
        let path = self.directory.path_at(context.now);
        self.directory.prepare(&self.data, times_larger(context.node))?;
        source.check_not_stopped()?;
        let incomplete = Incomplete::begin(&path)?;
        let copied = copy(source, &incomplete)?;
        match &self.verifier {
            Some(program) => verify_apart(program, &copied.dir)?,
            None => verify(&copied.dir)?,
        }
        source.check_not_stopped()?;
        self.directory.admit_readers_to(&copied.dir);
        incomplete.put_in_place(&copied.dir)?;

        if self.is_recent(&self.contents, context) {
            self.extra_backup = Some(context.now);
        }
        self.has_gap = false;
        self.list_backups(context.now);
        Ok((path.display().to_string(), copied.summary))
    }

    fn remove_old(&mut self, newest: u64) -> Result<(), Error> {
        self.directory.claim(self.ownership.bootstrap())?;
        self.directory.remove_old(newest, self.policy.keep as usize)
    }
}

fn has_bucket(schedule_state: &ScheduleState) -> bool {
    schedule_state.archive.contents.as_ref().is_some_and(|contents| contents.is_bucket)
}

/// Verifies a backup in a separate process. Verification memory-maps the files, and a mapped file on a failing disk
/// crashes its process.
fn verify_apart(program: &Path, dir: &Path) -> Result<(), Error> {
    let mut command = Command::new(program);
    command.args(["log", "verify", "--only-files", "--"]).arg(dir).stdin(Stdio::null());

    let output = command.output().map_err(|reason| {
        Error::io("cannot start the process that verifies it".to_owned(), reason)
    })?;
    let said = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        return Err(Error::Failed(format!(
            "it does not pass `log verify` ({}): {}",
            output.status,
            said.trim()
        )));
    }
    Ok(())
}

/// Estimates the ratio between the size of the whole data set and the size of this `node`'s share of it, from the
/// number of groups that the node hosts.
fn times_larger(node: &ShardedNode) -> u64 {
    let groups = node.slot_counts();
    let with_slots = groups.iter().filter(|(_, slots)| **slots > 0);
    let here = with_slots.clone().filter(|(it, _)| node.member_of(**it).is_some());
    with_slots.count().div_ceil(here.count().max(1)).max(1) as u64
}
