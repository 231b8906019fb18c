//! The migrator: carries out the moves of one configuration, with a thread for each pair of groups.

pub(crate) mod migration;

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use oarlock_rpc::Lane::Bulk;

use crate::error::Error;
use crate::group::machine::Group;
use crate::group::messages::Output;
use crate::migrator::migration::Migration;
use crate::placement::Placement;
use crate::remote::{Connect, Remote, Tries};

/// Requests wait while the last page travels, and while any page is applied. Pages of 256 KiB move slots in a
/// quarter of the time, and clients wait three times as long (`cargo bench --bench clusters -- groups`).
const PAGE_BYTES: u32 = 24 << 10;

/// A step that fails for so long is logged, and again each time the wait has doubled.
const WARN_AFTER: Duration = Duration::from_secs(2);
/// Each refused step is a log entry, and the cause is for an operator to remove.
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_secs(1);

pub(crate) struct Migrator<'a> {
    pub(crate) placement: &'a Placement,
    pub(crate) connect: &'a Connect,
    /// Says when to give up.
    pub(crate) tries: Tries,
    /// Whether the controller has another placement by now. Asked when a step fails: the group may have other addresses,
    /// or have left after another migrator finished.
    pub(crate) is_outdated: &'a (dyn Fn() -> bool + Sync),
}

impl Migrator<'_> {
    /// Returns whether all moves are done.
    pub(crate) fn run(&self) -> bool {
        thread::scope(|scope| {
            let spawn = |migration| {
                let thread = thread::Builder::new().name("oarlock-migration".to_owned());
                let spawned = thread.spawn_scoped(scope, || self.drive(migration));
                spawned.inspect_err(|error| log::warn!(target: "MOVE", "no thread: {error}"))
            };
            let migrations: Vec<_> =
                Migration::all(self.placement, PAGE_BYTES).into_iter().map(spawn).collect();
            migrations.into_iter().all(|migration| {
                migration.is_ok_and(|migration| matches!(migration.join(), Ok(Ok(()))))
            })
        })
    }

    fn drive(&self, mut migration: Migration) -> Result<(), Error> {
        let mut remotes = BTreeMap::new();
        while let Some((group, command)) = migration.call() {
            let servers = self.placement.servers(group);
            let connect = || Remote::of_group(self.connect, group, servers);
            let remote = remotes.entry(group).or_insert_with(connect);
            let (mut tries, mut warn_after) = (self.tries.afresh(), WARN_AFTER);
            loop {
                let refusal = match remote.ask::<Group>(&command, Bulk, &mut tries) {
                    Ok(Some(Output::Progress(progress))) => match migration.advance(progress) {
                        Ok(()) => break,
                        Err(why) => Some(why),
                    },
                    Ok(_) => None,
                    Err(Error::Invalid(why)) => Some(why),
                    Err(given_up) => return Err(given_up),
                };
                if tries.elapsed() >= warn_after {
                    warn_after *= 2;
                    let why = refusal.as_deref().unwrap_or("no leader answers");
                    log::warn!(target: "MOVE", "a move waits for {group} at {servers:?}: {why}");
                }
                if (self.is_outdated)() {
                    return Err(Error::Superseded);
                }
                match refusal {
                    Some(_) => tries.pause_for(PAUSE_AFTER_REFUSAL),
                    None => tries.pause(),
                }
            }
        }
        Ok(())
    }
}
