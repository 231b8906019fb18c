//! What the seed chooses before a run starts: the shape of the cluster, its clients and its faults.

use std::time::Duration;

use oarlock_kernel::Host;
use oarlock_sync::random::SplitMix64;

use super::theme::Theme;
use crate::engine::random::{Draw, secs};

const BACKUP_PERIOD: Duration = secs(15);

/// The host of the gateway that acts as a restricted user. The other one acts as the default user.
pub(super) const RESTRICTED_GATEWAY: Host = Host::new(11);
const GATEWAYS: [Host; 2] = [RESTRICTED_GATEWAY, Host::new(12)];

pub(super) fn is_gateway(host: Host) -> bool {
    GATEWAYS.contains(&host)
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) theme: Theme,
    pub(super) nodes: Vec<Host>,
    pub(super) gateways: Vec<Host>,
    /// The nodes and gateways to which Redis clients connect.
    pub(super) fronts: Vec<Host>,
    /// How many groups there are at the start.
    pub(super) groups: u16,
    /// How many replicas each further group has; `None` for one on every node.
    pub(super) replicas: Option<u8>,
    /// Whether the nodes find each other, as with `--members`.
    pub(super) is_listed: bool,
    /// Whether the operator adds and removes groups, and moves slots, during the faults.
    pub(super) changes_groups: bool,
    /// The one node whose wall clock is ever wrong.
    pub(super) has_wrong_clock: Host,
    pub(super) begins_with_wrong_clock: bool,
    /// How often the nodes make backups, if they do. They then archive their logs too, in a directory that they share.
    pub(super) backups_every: Option<Duration>,
}

impl Plan {
    pub(super) fn draw(theme: Theme, random: &mut SplitMix64) -> Self {
        let nodes: Vec<Host> = (1..=random.pick(&[3, 3, 3, 4, 5])).map(Host::new).collect();
        let groups = match theme {
            Theme::Groups | Theme::Operators => random.pick(&[2, 3]),
            _ => random.pick(&[1, 1, 2, 3]),
        };
        let changes_groups = match theme {
            Theme::Expiry | Theme::Messages => random.permille(800),
            Theme::Groups | Theme::LongCommands => false,
            _ => groups > 1 && random.permille(600),
        };
        let is_placed = nodes.len() > 3 && groups > 1 && random.permille(700);

        let (gateways, fronts) = match theme {
            Theme::Gateways => (GATEWAYS.to_vec(), GATEWAYS.to_vec()),
            Theme::Everything => (GATEWAYS[1..].to_vec(), [&nodes, &GATEWAYS[1..]].concat()),
            _ => (Vec::new(), nodes.clone()),
        };

        Self {
            theme,
            gateways,
            fronts,
            groups,
            replicas: is_placed.then_some(3),
            is_listed: theme != Theme::Groups && random.permille(700),
            changes_groups,
            has_wrong_clock: random.pick(&nodes),
            begins_with_wrong_clock: random.permille(if theme == Theme::Expiry {
                800
            } else {
                200
            }),
            backups_every: match theme {
                Theme::Everything => Some(BACKUP_PERIOD),
                Theme::Operators => random.permille(500).then_some(BACKUP_PERIOD),
                _ => None,
            },
            nodes,
        }
    }
}
