//! The client of the replicated controller.

use std::sync::Arc;
use std::time::Instant;

use oarlock_rpc::{End, Lane};

use crate::clerk::Directory;
use crate::config::{Change, Config, GroupId};
use crate::controller::machine::{Controller, ControllerCommand, ControllerOutput};
use crate::error::Error;
use crate::placement::Placement;
use crate::remote::{Remote, Retries, new_identity, now_micros};
use crate::sessions::{Numbering, RequestId};

/// A client of a [`ControllerServer`](crate::ControllerServer). Every call retries until its
/// deadline.
pub struct ControllerClerk {
    remote: Remote,
    numbering: Numbering,
}

impl ControllerClerk {
    /// A clerk of the controller whose members are behind `ends`, in any order.
    pub fn new(ends: Vec<Arc<dyn End>>) -> Self {
        Self { remote: Remote::new(ends), numbering: Numbering::new(new_identity()) }
    }

    /// Applies `change` exactly once, and returns the number of the new configuration.
    ///
    /// The shards migrate in the background. The migration is complete when [`placement`](Directory::placement) reports
    /// the new configuration, or a later one, in its field `settled`.
    pub fn change(&mut self, change: Change, deadline: Instant) -> Result<u64, Error> {
        self.write(|id| ControllerCommand::Change(id, change.clone()), deadline)
    }

    /// Corrects the addresses of `group`, after it has joined with wrong ones or has changed its members. This takes
    /// effect at once, in the last configuration whose migrations are complete and in all later ones.
    pub fn set_servers(
        &mut self,
        group: GroupId,
        servers: &[String],
        deadline: Instant,
    ) -> Result<(), Error> {
        let command = |id| ControllerCommand::SetServers(id, group, servers.to_vec());
        self.write(command, deadline).map(drop)
    }

    /// Sends the `command` with a new request id, and returns the newest configuration's number.
    fn write(
        &mut self,
        command: impl Fn(RequestId) -> ControllerCommand,
        deadline: Instant,
    ) -> Result<u64, Error> {
        let mut id = self.numbering.next(now_micros());
        let mut retries = Retries::until(deadline);
        loop {
            match self.call(&command(id), &mut retries)? {
                ControllerOutput::Changed(result) => return result,
                ControllerOutput::Refused(refusal) => {
                    id = self.numbering.renew(refusal, retries.may_have_taken_effect)?;
                }
                _ => return Err(Error::UnknownResult),
            }
        }
    }

    /// The configuration with number `num`. Returns the newest if `num` is `None` or too high.
    pub fn query(&mut self, num: Option<u64>, deadline: Instant) -> Result<Config, Error> {
        let command = ControllerCommand::Query(num.unwrap_or(u64::MAX));
        match self.call(&command, &mut Retries::until(deadline))? {
            ControllerOutput::Config(config) => Ok(config),
            _ => Err(Error::NotExecuted),
        }
    }

    /// Sends `command` until a member answers, or until `retries` gives up.
    fn call(
        &mut self,
        command: &ControllerCommand,
        retries: &mut Retries,
    ) -> Result<ControllerOutput, Error> {
        loop {
            match self.remote.ask::<Controller>(command, Lane::Urgent, retries)? {
                Some(output) => return Ok(output),
                None => retries.pause(),
            }
        }
    }
}

impl Directory for ControllerClerk {
    fn placement(&mut self, deadline: Instant) -> Result<Placement, Error> {
        match self.call(&ControllerCommand::Placement, &mut Retries::until(deadline))? {
            ControllerOutput::Placement(placement) => Ok(placement),
            _ => Err(Error::NotExecuted),
        }
    }
}
