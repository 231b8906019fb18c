//! The client of the replicated controller.

use std::sync::Arc;
use std::time::Instant;

use oarlock_rpc::{End, Lane};

use crate::clerk::Directory;
use crate::config::{Change, Config, GroupId};
use crate::controller::machine::{Controller, ControllerCommand, ControllerOutput};
use crate::error::Error;
use crate::placement::Placement;
use crate::remote::{Remote, Tries, new_identity, now_micros};
use crate::sessions::{Numbering, RequestId};

/// A client of a [`ControllerServer`](crate::ControllerServer). Each call tries until its deadline.
pub struct ControllerClerk {
    remote: Remote,
    numbering: Numbering,
}

impl ControllerClerk {
    /// A clerk of the members behind `ends`, in any order.
    pub fn new(ends: Vec<Arc<dyn End>>) -> Self {
        Self { remote: Remote::new(ends), numbering: Numbering::new(new_identity()) }
    }

    /// Makes the next configuration, once, and returns its number. The shards move afterwards:
    /// [`placement`](Directory::placement) tells when they have.
    pub fn change(&mut self, change: Change, deadline: Instant) -> Result<u64, Error> {
        self.once(|id| ControllerCommand::Change(id, change.clone()), deadline)
    }

    /// Says where the servers of `group` are, after it has joined with wrong addresses or has changed its members. Takes
    /// effect at once, in the settled configuration and all later ones.
    pub fn set_servers(
        &mut self,
        group: GroupId,
        servers: &[String],
        deadline: Instant,
    ) -> Result<(), Error> {
        self.once(|id| ControllerCommand::SetServers(id, group, servers.to_vec()), deadline)
            .map(drop)
    }

    fn once(
        &mut self,
        command: impl Fn(RequestId) -> ControllerCommand,
        deadline: Instant,
    ) -> Result<u64, Error> {
        let (mut id, mut tries) = (self.numbering.next(now_micros()), Tries::until(deadline));
        loop {
            match self.call(&command(id), &mut tries)? {
                ControllerOutput::Changed(num) => return num,
                ControllerOutput::Refused(refusal) => {
                    id = self.numbering.renew(refusal, tries.may_have_taken_effect)?;
                }
                _ => return Err(Error::UnknownResult),
            }
        }
    }

    /// The configuration with number `num`; the newest for `None`, or for a number beyond it.
    pub fn query(&mut self, num: Option<u64>, deadline: Instant) -> Result<Config, Error> {
        let command = ControllerCommand::Query(num.unwrap_or(u64::MAX));
        match self.call(&command, &mut Tries::until(deadline))? {
            ControllerOutput::Config(config) => Ok(config),
            _ => Err(Error::NotExecuted),
        }
    }

    fn call(
        &mut self,
        command: &ControllerCommand,
        tries: &mut Tries,
    ) -> Result<ControllerOutput, Error> {
        loop {
            match self.remote.ask::<Controller>(command, Lane::Urgent, tries)? {
                Some(output) => return Ok(output),
                None => tries.pause(),
            }
        }
    }
}

impl Directory for ControllerClerk {
    fn placement(&mut self, deadline: Instant) -> Result<Placement, Error> {
        match self.call(&ControllerCommand::Placement, &mut Tries::until(deadline))? {
            ControllerOutput::Placement(placement) => Ok(placement),
            _ => Err(Error::NotExecuted),
        }
    }
}
