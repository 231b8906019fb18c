//! The controller as a library, which keeps the placement as one versioned value in a store.
//!
//! To make a change, a controller first saves the next configuration in that value. It then migrates the shards to
//! their new owners. Finally it saves the configuration as *settled*, which means that its migrations are complete.
//!
//! Any number of controllers may run at once, and each may crash at any moment. The value is written with a
//! compare-and-set on its version, so only one controller's proposal becomes the next configuration. All controllers
//! then migrate the shards for that configuration.

use std::sync::Arc;
use std::time::Instant;

use oarlock_rpc::{End, codec};

use crate::clerk::{Clerk, Directory};
use crate::config::{Config, GroupId, set_servers};
use crate::error::Error;
use crate::migrator::Migrator;
use crate::placement::Placement;
use crate::remote::{Connect, Remote, Retries};

/// The key under which the store holds the placement.
const KEY: &[u8] = b"placement";

/// A controller without servers of its own. Every call retries until its deadline.
pub struct StoredController {
    /// The connections to the servers of the store. Each migrator thread uses them to create its own `Clerk`.
    ends: Vec<Arc<dyn End>>,
    store: Clerk,
    connect: Connect,
    /// Configuration 0, which is in force as long as the store holds no placement.
    initial: Config,
}

/// A placement, and the version of [`KEY`] that holds it.
#[derive(Clone)]
struct StoredPlacement {
    placement: Placement,
    version: u64,
}

impl StoredController {
    /// A controller of `shards` shards. It keeps its state in the
    /// [standalone](crate::Group::standalone) group behind `ends`, and reaches the other groups
    /// through `connect`.
    pub fn new(shards: u16, ends: Vec<Arc<dyn End>>, connect: Connect) -> Result<Self, Error> {
        let store = Clerk::standalone(ends.clone());
        Ok(Self { ends, store, connect, initial: Config::new(shards)? })
    }

    /// The last configuration whose moves are all done.
    pub fn query(&mut self, deadline: Instant) -> Result<Config, Error> {
        Ok(self.placement(deadline)?.settled)
    }

    /// Finishes the change that another controller has begun, if there is one. The labs call this
    /// `InitController`.
    pub fn recover(&mut self, deadline: Instant) -> Result<(), Error> {
        let stored = self.load(deadline)?;
        self.finish_change(&stored, deadline)
    }

    /// Makes `next` the configuration, and returns when its moves are done. `next` must be the
    /// [current](Self::query) configuration with one [change](Config::changed).
    ///
    /// The error is [`Error::Superseded`] if another controller made a different change first.
    /// After [`Error::UnknownResult`], some shards may be unavailable until a controller
    /// [recovers](Self::recover).
    pub fn change_to(&mut self, next: &Config, deadline: Instant) -> Result<(), Error> {
        let mut stored = self.load(deadline)?;
        let settled = &stored.placement.settled;
        let shards = settled.shards();
        if next.groups().is_empty() || next.shards() != shards {
            let reason = format!("a configuration needs a group and {shards} shards");
            return Err(Error::Invalid(reason));
        }

        // Propose `next`, unless another change is under way or has been made.
        let mut may_have_won = false;
        let proposed = next.with_servers_of(settled);
        if stored.placement.begin(proposed).is_ok() {
            match self.save(&stored.placement, stored.version, deadline) {
                Ok(()) => {
                    stored.version += 1;
                    return self.finish_change(&stored, deadline);
                }
                Err(Error::UnknownResult) => may_have_won = true,
                Err(Error::WrongVersion) => {}
                Err(error) => return Err(error),
            }
            stored = self.load(deadline).map_err(|_| Error::timed_out(may_have_won))?;
        }

        // Another proposal may have been saved instead of this one. Help to finish whichever change was saved, and then
        // check whether it equals `next`.
        self.finish_change(&stored, deadline)?;
        match stored.placement.configs().find(|config| config.num() == next.num()) {
            Some(winner) if winner.has_same_assignment(next) => Ok(()),
            None if may_have_won => Err(Error::UnknownResult),
            _ => Err(Error::Superseded),
        }
    }

    /// Corrects the addresses of `group`, like
    /// [`ControllerClerk::set_servers`](crate::ControllerClerk::set_servers).
    pub fn set_servers(
        &mut self,
        group: GroupId,
        servers: &[String],
        deadline: Instant,
    ) -> Result<(), Error> {
        loop {
            let StoredPlacement { mut placement, version } = self.load(deadline)?;
            let configs = placement.next.iter_mut().chain([&mut placement.settled]);
            set_servers(configs, group, servers)?;

            match self.save(&placement, version, deadline) {
                Err(Error::WrongVersion) => {}
                result => return result,
            }
        }
    }

    /// Carries out the unfinished change in `begun`, if there is one. Returns when this controller
    /// or another has settled the change.
    fn finish_change(&mut self, begun: &StoredPlacement, deadline: Instant) -> Result<(), Error> {
        let mut stored = begun.clone();
        while let Some(next) = stored.placement.next.clone()
            && stored.placement.settled.num() == begun.placement.settled.num()
        {
            let mut finished = stored.placement.clone();
            finished.settle(next.num());
            if self.migrate(&stored, deadline)
                && self.save(&finished, stored.version, deadline).is_ok()
            {
                break;
            }

            // Another controller may have settled the change, or corrected an address.
            stored = self.load(deadline).map_err(|_| Error::UnknownResult)?;
        }
        Ok(())
    }

    /// Runs the migrator for `stored`. Returns whether all moves are done.
    fn migrate(&self, stored: &StoredPlacement, deadline: Instant) -> bool {
        let ends = &self.ends;
        let is_outdated = || {
            let current = Clerk::standalone(ends.clone()).get_versioned(KEY, deadline);
            matches!(current, Ok(Some((_, version))) if version != stored.version)
        };
        let connect = &self.connect;
        let migrator = Migrator {
            placement: &stored.placement,
            remote_of: &|group| Remote::for_group(connect, group, stored.placement.servers(group)),
            retries: Retries::until(deadline),
            is_outdated: &is_outdated,
            is_withdrawn: &|| false,
        };
        migrator.run()
    }

    fn load(&mut self, deadline: Instant) -> Result<StoredPlacement, Error> {
        let Some((bytes, version)) = self.store.get_versioned(KEY, deadline)? else {
            let placement = Placement { settled: self.initial.clone(), next: None };
            return Ok(StoredPlacement { placement, version: 0 });
        };

        let placement = codec::decode(&bytes).map_err(|error| {
            Error::Invalid(format!("the key `placement` is not a controller's: {error}"))
        })?;
        Ok(StoredPlacement { placement, version })
    }

    /// Saves `placement`, provided that the key still has `version`.
    fn save(
        &mut self,
        placement: &Placement,
        version: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let bytes = codec::encode(placement).map_err(|error| Error::Invalid(error.to_string()))?;
        self.store.put_versioned(KEY, &bytes, version, deadline)
    }
}

impl Directory for StoredController {
    fn placement(&mut self, deadline: Instant) -> Result<Placement, Error> {
        Ok(self.load(deadline)?.placement)
    }
}
