//! The controller's state machine: all configurations, and up to which one the moves are done.

use oarlock_raft::{EntryId, RestoreError, StateMachine};
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use crate::config::{Change, Config, GroupId, set_servers};
use crate::error::Error;
use crate::mistake::mistake;
use crate::placement::Placement;
use crate::service::Served;
use crate::sessions::{Refusal, RequestId, SESSIONS_MAX, Sessions};

/// A call to the controller, and an entry of its log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ControllerCommand {
    /// Makes the next configuration.
    Change(RequestId, Change),
    /// The migrator has done all moves of the configuration with this number.
    Settle(u64),
    /// Asks for the configuration with this number, or the newest if there is none.
    Query(u64),
    /// Asks where the shards are.
    Placement,
    /// Corrects the addresses of a group.
    SetServers(RequestId, GroupId, Vec<String>),
    /// The first entry: how many shards there are.
    Found(u16),
}

impl Wire for ControllerCommand {
    const MAX_BYTES: usize = Placement::MAX_BYTES;
}

/// The answer to a [`ControllerCommand`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ControllerOutput {
    /// The number of the newest configuration.
    Changed(Result<u64, Error>),
    /// The client's session does not let the change through.
    Refused(Refusal),
    /// To a query.
    Config(Config),
    /// Where the shards are now.
    Placement(Placement),
}

impl Wire for ControllerOutput {
    const MAX_BYTES: usize = Placement::MAX_BYTES;
}

/// The state of the controller. Its number of shards is fixed with its first change.
#[derive(Debug, Serialize, Deserialize)]
pub struct Controller {
    /// By number.
    configs: Vec<Config>,
    settled: usize,
    sessions: Sessions,
}

impl Wire for Controller {}

impl Controller {
    /// A controller without groups, of 1 to [`SLOTS`](crate::SLOTS) shards.
    pub fn new(shards: u16) -> Result<Self, Error> {
        let configs = vec![Config::new(shards)?];
        Ok(Self { configs, settled: 0, sessions: Sessions::new(SESSIONS_MAX) })
    }

    /// The configuration with this number, or the newest if there is none.
    pub fn query(&self, num: u64) -> &Config {
        &self.configs[num.min(self.configs.len() as u64 - 1) as usize]
    }

    /// Where the shards are.
    pub fn placement(&self) -> Placement {
        Placement { settled: self.configs[self.settled].clone(), next: self.next().cloned() }
    }

    /// A configuration without groups is passed over: the last owners serve the shards until a group joins.
    fn next(&self) -> Option<&Config> {
        self.configs[self.settled + 1..].iter().find(|config| !config.groups().is_empty())
    }
}

impl Served for Controller {
    const METHOD: &'static str = "Controller.Call";

    fn founding(&self) -> ControllerCommand {
        ControllerCommand::Found(self.configs[0].shards())
    }

    fn is_read(command: &ControllerCommand) -> bool {
        matches!(command, ControllerCommand::Query(_) | ControllerCommand::Placement)
    }

    fn read(&self, command: &ControllerCommand) -> ControllerOutput {
        match command {
            ControllerCommand::Query(num) => ControllerOutput::Config(self.query(*num).clone()),
            _ => ControllerOutput::Placement(self.placement()),
        }
    }
}

impl StateMachine for Controller {
    type Command = ControllerCommand;
    type Output = ControllerOutput;

    fn apply(&mut self, _: EntryId, command: ControllerCommand) -> ControllerOutput {
        match command {
            ControllerCommand::Change(id, change) => {
                let configs = &mut self.configs;
                let execute = || {
                    let num = configs.len();
                    let pushed = configs[num - 1].changed(&change).map(|next| configs.push(next));
                    ControllerOutput::Changed(pushed.map(|()| num as u64))
                };
                self.sessions.once(id, 0, execute).unwrap_or_else(ControllerOutput::Refused)
            }
            ControllerCommand::Settle(num) => {
                let next = self.next().map(Config::num);
                if let Some(next) = next.filter(|&next| next == num || mistake!(SettlesAnyConfig)) {
                    self.settled = next as usize;
                }
                ControllerOutput::Placement(self.placement())
            }
            ControllerCommand::SetServers(id, group, servers) => {
                let newest = self.query(u64::MAX).num();
                let configs = self.configs[self.settled..].iter_mut();
                let execute = || {
                    ControllerOutput::Changed(
                        set_servers(configs, group, &servers).map(|()| newest),
                    )
                };
                self.sessions.once(id, 0, execute).unwrap_or_else(ControllerOutput::Refused)
            }
            ControllerCommand::Found(shards) => {
                if let ([only], Ok(empty)) = (&mut self.configs[..], Config::new(shards)) {
                    *only = empty;
                }
                ControllerOutput::Placement(self.placement())
            }
            read => self.read(&read),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::of_state(|| codec::encode(self)).expect("a state has no limit")
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let found: Self = codec::of_state(|| codec::decode(snapshot))
            .map_err(|error| RestoreError(format!("it is not of a controller: {error}")))?;
        if found.settled >= found.configs.len() {
            return Err(RestoreError(format!("it lacks configuration {}", found.settled)));
        }
        *self = found;
        Ok(())
    }
}
