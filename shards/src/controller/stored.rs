//! The controller as a library. The placement is one versioned value in a store; a controller writes the next
//! configuration there, runs the migrator, and writes that the configuration is settled.
//!
//! Any number of controllers may run at once, and each may die at any moment. The version lets one of them choose the
//! next configuration, and all of them then carry out that one.

use std::sync::Arc;
use std::time::Instant;

use oarlock_rpc::{End, codec};

use crate::clerk::{Clerk, Directory};
use crate::config::{Config, GroupId, set_servers};
use crate::error::Error;
use crate::migrator::Migrator;
use crate::placement::Placement;
use crate::remote::{Connect, Tries};

const KEY: &[u8] = b"placement";

/// A controller without servers of its own. Each call tries until its deadline.
pub struct StoredController {
    ends: Vec<Arc<dyn End>>,
    store: Clerk,
    connect: Connect,
    /// Configuration 0.
    empty: Config,
}

impl StoredController {
    /// A controller of so many `shards`, whose state lies in the [standalone](crate::Group::standalone) group behind
    /// `ends`. It reaches the other groups by `connect`.
    pub fn new(shards: u16, ends: Vec<Arc<dyn End>>, connect: Connect) -> Result<Self, Error> {
        let store = Clerk::standalone(ends.clone());
        Ok(Self { ends, store, connect, empty: Config::new(shards)? })
    }

    /// The last configuration whose moves are all done.
    pub fn query(&mut self, deadline: Instant) -> Result<Config, Error> {
        Ok(self.placement(deadline)?.settled)
    }

    /// Finishes the change that another controller has begun, if there is one: the labs' `InitController`.
    pub fn recover(&mut self, deadline: Instant) -> Result<(), Error> {
        let (placement, version) = self.load(deadline)?;
        self.finish(&placement, version, deadline)
    }

    /// Puts `next` in force, and returns when its moves are done. `next` is a [change](Config::changed) of the
    /// [current](Self::query) configuration; if another controller was quicker, the error is [`Error::Superseded`].
    /// After [`Error::UnknownResult`] some shards may be unavailable until a controller [recovers](Self::recover).
    pub fn change_to(&mut self, next: &Config, deadline: Instant) -> Result<(), Error> {
        let (mut placement, mut version) = self.load(deadline)?;
        let shards = placement.settled.shards();
        if next.groups().is_empty() || next.shards() != shards {
            return Err(Error::Invalid(format!(
                "a configuration needs a group and {shards} shards"
            )));
        }
        let mut may_have_won = false;
        if placement.next.is_none() && next.num() == placement.settled.num() + 1 {
            placement.next = Some(next.with_servers_of(&placement.settled));
            match self.save(&placement, version, deadline) {
                Ok(()) => return self.finish(&placement, version + 1, deadline),
                Err(Error::UnknownResult) => may_have_won = true,
                Err(Error::WrongVersion) => {}
                Err(error) => return Err(error),
            }
            (placement, version) =
                self.load(deadline).map_err(|_| Error::timed_out(may_have_won))?;
        }
        self.finish(&placement, version, deadline)?;
        match placement.next.iter().chain([&placement.settled]).find(|c| c.num() == next.num()) {
            Some(chosen) if chosen.assigns_like(next) => Ok(()),
            None if may_have_won => Err(Error::UnknownResult),
            _ => Err(Error::Superseded),
        }
    }

    /// See [`ControllerClerk::set_servers`](crate::ControllerClerk::set_servers).
    pub fn set_servers(
        &mut self,
        group: GroupId,
        servers: &[String],
        deadline: Instant,
    ) -> Result<(), Error> {
        loop {
            let (mut placement, version) = self.load(deadline)?;
            set_servers(placement.next.iter_mut().chain([&mut placement.settled]), group, servers)?;
            match self.save(&placement, version, deadline) {
                Err(Error::WrongVersion) => {}
                outcome => return outcome,
            }
        }
    }

    /// Returns when the next configuration of `begun`, which the store holds at `version`, is settled by any controller.
    fn finish(
        &mut self,
        begun: &Placement,
        mut version: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let mut placement = begun.clone();
        while let Some(next) = placement.next.clone()
            && placement.settled.num() == begun.settled.num()
        {
            let ends = &self.ends;
            let is_outdated = &|| {
                let stored = Clerk::standalone(ends.clone()).get_versioned(KEY, deadline);
                matches!(stored, Ok(Some((_, now))) if now != version)
            };
            let (connect, tries) = (&self.connect, Tries::until(deadline));
            let is_moved = Migrator { placement: &placement, connect, tries, is_outdated }.run();
            if is_moved
                && self.save(&Placement { settled: next, next: None }, version, deadline).is_ok()
            {
                break;
            }
            (placement, version) = self.load(deadline).map_err(|_| Error::UnknownResult)?;
        }
        Ok(())
    }

    fn load(&mut self, deadline: Instant) -> Result<(Placement, u64), Error> {
        let Some((bytes, version)) = self.store.get_versioned(KEY, deadline)? else {
            return Ok((Placement { settled: self.empty.clone(), next: None }, 0));
        };
        let foreign =
            |error| Error::Invalid(format!("the key `placement` is not a controller's: {error}"));
        Ok((codec::decode(&bytes).map_err(foreign)?, version))
    }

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
        Ok(self.load(deadline)?.0)
    }
}
