//! The migrator moves slots between groups to reach a new configuration, with one thread for each pair of groups.
//!
//! A command such as `oarlock group add` appends an entry to the controller's log, and the controller computes the next
//! configuration with the fewest moves. In a cluster of nodes, the leader of group 1 runs the migrator once all
//! replicas of the new group are voters.
//!
//! Up to 256 slots move together, in five steps. Each step consists of entries in the log of the old or the new group:
//!
//! 1. **Copy.** The old group exports its keys in pages of 24 KiB, and the new group installs them. The old group keeps
//!    serving the slots, and records which keys change (the *dirty keys*).
//! 2. **Catch up.** Additional pages carry the dirty keys and the clerks' sessions. The pages grow if clients write
//!    faster than the migrator copies.
//! 3. **Release.** When the remainder fits into one page, or after eight pages without progress, the entry that exports
//!    the remainder also ends the old group's ownership.
//! 4. **Take over.** The entry that installs the last page makes the new group the owner. Between steps 3 and 4 neither
//!    group serves the slots, and a node's router tries both in turn.
//! 5. **Delete.** The old group deletes the keys, one page at a time.
//!
//! Until step 3 a move can be withdrawn: the old group keeps the slots, and the new group discards its copy. Slots that
//! have already arrived return in an additional configuration. `kvserver/cluster/src/group/ownership.rs` explains why these steps
//! are safe.
//!
//! The migrator only carries pages between the groups, and stores nothing. So it may crash or be replaced at any
//! moment, and its successor continues where it stopped. `migration` chooses the steps; this file sends and retries
//! them.

pub(crate) mod migration;

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_rpc::Lane;
use oarlock_sync::threads::Thread;

use crate::config::GroupId;
use crate::error::Error;
use crate::group::machine::Group;
use crate::group::messages::{Command, Output};
use crate::migrator::migration::{Goal, Migration};
use crate::placement::{Move, Placement};
use crate::remote::{Remote, Retries};

/// The initial size of a page, the batch of records that one migration step copies. Clients wait while any page is
/// applied, and while the last page is on its way to the new group. With pages of 256 KiB a move takes a quarter of the
/// time, but clients wait three times as long (`cargo bench --bench clusters -- groups`).
const PAGE_BYTES: u32 = 24 << 10;

/// A step that keeps failing is logged after this time, and again whenever the time has doubled.
const WARN_AFTER: Duration = Duration::from_secs(2);
/// The delay before a refused step is retried. It is long because each refused step costs a log entry, and the cause
/// may need an operator.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(1);

/// Carries out the moves from `placement.settled` to `placement.next`.
pub(crate) struct Migrator<'a> {
    pub(crate) placement: &'a Placement,
    /// Creates the routes to a group.
    pub(crate) remote_of: &'a (dyn Fn(GroupId) -> Remote + Sync),
    /// The deadline or stop signal at which the migrator gives up.
    pub(crate) retries: Retries,
    /// Tells whether the controller has a newer placement than `placement`. The migrator calls this whenever a step
    /// fails, because retrying may be pointless. The step's group may have new addresses, or another migrator may have
    /// finished the move, after which the group has left.
    pub(crate) is_outdated: &'a (dyn Fn() -> bool + Sync),
    /// Tells whether the change has been withdrawn since the migrator began. It is asked after each
    /// step, so it must be quick.
    pub(crate) is_withdrawn: &'a (dyn Fn() -> bool + Sync),
}

impl Migrator<'_> {
    /// Runs all migrations in parallel. Returns whether all of them finished.
    pub(crate) fn run(&self) -> bool {
        self.run_all(self.placement.moves(), Goal::Finish).is_some()
    }

    /// Withdraws all moves that can still be withdrawn, and finishes the others. Returns the withdrawn moves, or `None`
    /// if the migrator gave up.
    pub(crate) fn withdraw(&self) -> Option<Vec<Move>> {
        let kept = self.run_all(self.placement.moves(), Goal::Withdraw)?;
        self.run_all(self.placement.to_discard(&kept), Goal::Discard)?;
        Some(kept)
    }

    /// Brings `moves` to their `goal`, and returns those that were withdrawn.
    fn run_all(&self, moves: Vec<Move>, goal: Goal) -> Option<Vec<Move>> {
        Thread::scope(|scope| {
            let spawn = |migration| {
                Thread::needed("oarlock-migration")
                    .spawn_scoped(scope, || self.run_migration(migration))
                    .inspect_err(|error| {
                        log::warn!(target: "MOVE", "cannot start a migration's thread: {error}");
                    })
            };
            let migrations = Migration::of(moves, goal, PAGE_BYTES);
            let threads: Vec<_> = migrations.into_iter().map(spawn).collect();

            let mut kept = Vec::new();
            for thread in threads {
                kept.extend(thread.ok()?.join().ok()?.ok()?);
            }
            Some(kept)
        })
    }

    fn run_migration(&self, mut migration: Migration) -> Result<Vec<Move>, Error> {
        Thread::checkpoint();
        let mut remotes = BTreeMap::new();
        while let Some((group, command)) = migration.call() {
            let remote = remotes.entry(group).or_insert_with(|| (self.remote_of)(group));
            self.send_step(&mut migration, group, remote, &command)?;

            // An operator can cancel the change at any time. This migrator then exits, so that a new one can start and
            // roll the moves back.
            if (self.is_withdrawn)() {
                return Err(Error::Superseded);
            }
        }
        Ok(migration.kept().to_vec())
    }

    /// Sends `command` until `group` accepts it, and advances `migration` by the answer. Fails if
    /// the migrator has to give up, or if its placement is outdated.
    fn send_step(
        &self,
        migration: &mut Migration,
        group: GroupId,
        remote: &mut Remote,
        command: &Command,
    ) -> Result<(), Error> {
        let mut retries = self.retries.for_next_request();
        let mut warn_after = WARN_AFTER;
        loop {
            let refusal = match remote.ask::<Group>(command, Lane::Bulk, &mut retries) {
                Ok(Some(Output::Progress(progress))) => match migration.advance(progress) {
                    Ok(()) => return Ok(()),
                    Err(reason) => Some(reason),
                },
                Ok(_) => None,
                Err(Error::Invalid(reason)) => Some(reason),
                Err(timed_out) => return Err(timed_out),
            };

            if retries.elapsed() >= warn_after {
                warn_after *= 2;
                let reason = refusal.as_deref().unwrap_or("no leader answers");
                log::warn!(target: "MOVE", "a slot migration is waiting for {group}: {reason}");
            }
            if (self.is_outdated)() {
                return Err(Error::Superseded);
            }

            match refusal {
                Some(_) => retries.pause_for(PAUSE_AFTER_REFUSAL),
                None => retries.pause(),
            }
        }
    }
}
