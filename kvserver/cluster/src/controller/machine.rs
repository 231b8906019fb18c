//! The controller's state machine. It holds the list of all configurations, and the number of the *settled* one: the
//! latest configuration whose shard migrations are all complete.

use oarlock_raft::{EntryId, RestoreError, StateMachine};
use oarlock_rpc::codec::{self, Wire};
use serde::{Deserialize, Serialize};

use crate::config::{Change, Config, GroupId, set_servers};
use crate::error::Error;
use crate::placement::Placement;
use crate::service::Served;
use crate::sessions::{Refusal, RequestId, SESSIONS_MAX, Sessions};

/// The slot under which the controller stores its client sessions. The session table needs a slot so that sessions can
/// migrate with their keys. The controller's sessions never migrate, so any slot will do.
const SESSION_SLOT: u16 = 0;

/// A call to the controller. The commands that change its state are also the entries of its log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ControllerCommand {
    /// Appends a new configuration.
    Change(RequestId, Change),
    /// Reports that the migrator has finished all moves of the configuration with this number.
    Settle(u64),
    /// Asks for the configuration with this number, or for the newest if the number is too high.
    Query(u64),
    /// Asks where the shards are.
    Placement,
    /// Corrects the addresses of a group.
    SetServers(RequestId, GroupId, Vec<String>),
    /// The bootstrap entry: the number of shards.
    Found(u16),
}

impl Wire for ControllerCommand {
    const MAX_BYTES: usize = Placement::MAX_BYTES;
}

/// The answer to a [`ControllerCommand`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ControllerOutput {
    /// The result of `Change` or `SetServers`: the number of the newest configuration, or an error.
    Changed(Result<u64, Error>),
    /// The session table rejected the request's id.
    Refused(Refusal),
    /// The answer to `Query`.
    Config(Config),
    /// The current placement, which answers all other commands.
    Placement(Placement),
}

impl Wire for ControllerOutput {
    const MAX_BYTES: usize = Placement::MAX_BYTES;
}

/// The state of the controller. Its first change fixes the number of shards for good.
#[derive(Debug, Serialize, Deserialize)]
pub struct Controller {
    /// All configurations, indexed by their number. Never empty.
    configs: Vec<Config>,
    /// The number of the last configuration whose moves are all done.
    settled: usize,
    sessions: Sessions,
}

impl Wire for Controller {}

impl Controller {
    /// A controller without groups. `shards` must be between 1 and [`SLOTS`](crate::SLOTS).
    pub fn new(shards: u16) -> Result<Self, Error> {
        let configs = vec![Config::new(shards)?];
        Ok(Self { configs, settled: 0, sessions: Sessions::new(SESSIONS_MAX) })
    }

    /// The configuration with number `num`, or the newest if `num` is higher than that.
    pub fn query(&self, num: u64) -> &Config {
        let newest = self.configs.len() as u64 - 1;
        &self.configs[num.min(newest) as usize]
    }

    /// Where the shards are.
    pub fn placement(&self) -> Placement {
        Placement { settled: self.configs[self.settled].clone(), next: self.next().cloned() }
    }

    /// The configuration to carry out next. A configuration without groups is skipped: the last
    /// owners keep serving the shards until another group joins.
    fn next(&self) -> Option<&Config> {
        self.configs[self.settled + 1..].iter().find(|config| !config.groups().is_empty())
    }

    /// Appends the configuration that `change` makes of the newest one.
    fn change(&mut self, id: RequestId, change: &Change) -> ControllerOutput {
        self.change_once(id, |configs| {
            let num = configs.len();
            let next = configs[num - 1].changed(change)?;
            configs.push(next);
            Ok(num as u64)
        })
    }

    /// Replaces the addresses of `group` in the settled configuration and in all later ones.
    fn set_servers(
        &mut self,
        id: RequestId,
        group: GroupId,
        servers: &[String],
    ) -> ControllerOutput {
        let settled = self.settled;
        let newest = self.query(u64::MAX).num();
        self.change_once(id, |configs| {
            set_servers(configs[settled..].iter_mut(), group, servers)?;
            Ok(newest)
        })
    }

    /// Runs `change` on the list of configurations, unless request `id` is a duplicate.
    fn change_once(
        &mut self,
        id: RequestId,
        change: impl FnOnce(&mut Vec<Config>) -> Result<u64, Error>,
    ) -> ControllerOutput {
        let execute = || ControllerOutput::Changed(change(&mut self.configs));
        self.sessions
            .execute_once(id, SESSION_SLOT, execute)
            .unwrap_or_else(ControllerOutput::Refused)
    }

    fn settle(&mut self, num: u64) {
        let mut placement = self.placement();
        placement.settle(num);
        self.settled = placement.settled.num() as usize;
    }

    /// Sets the number of shards, unless a change has already been made.
    fn bootstrap(&mut self, shards: u16) {
        if self.configs.len() == 1
            && let Ok(initial) = Config::new(shards)
        {
            self.configs[0] = initial;
        }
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
            ControllerCommand::Change(id, change) => self.change(id, &change),
            ControllerCommand::SetServers(id, group, servers) => {
                self.set_servers(id, group, &servers)
            }
            ControllerCommand::Settle(num) => {
                self.settle(num);
                ControllerOutput::Placement(self.placement())
            }
            ControllerCommand::Found(shards) => {
                self.bootstrap(shards);
                ControllerOutput::Placement(self.placement())
            }
            ControllerCommand::Query(_) | ControllerCommand::Placement => self.read(&command),
        }
    }

    fn snapshot(&self) -> Vec<u8> {
        codec::of_state(|| codec::encode(self)).expect("a state has no size limit")
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let restored: Self = codec::of_state(|| codec::decode(snapshot)).map_err(|error| {
            RestoreError(format!("it is not a snapshot of a controller: {error}"))
        })?;
        if restored.settled >= restored.configs.len() {
            return Err(RestoreError(format!("it lacks configuration {}", restored.settled)));
        }

        *self = restored;
        Ok(())
    }
}
