//! The clients of a run. Each file has one kind, and checks the promises that were made to it.

mod archive;
mod backups;
mod ballast;
mod caches;
mod chain;
mod eviction;
mod expiry;
mod gateway_rights;
mod jobs;
mod kills;
mod late_writes;
mod locks;
mod long_replies;
mod messages;
mod probes;
mod reconnects;
mod registers;
mod settings;
mod subscriber;
mod unnoticed;
mod users;

use crate::nodes::theme::Theme;
use crate::nodes::world::World;

/// The name of a thread, and its body. That returns after its last checks in the healed cluster.
type Workload = (&'static str, fn(&'static World));

const BACKUPS: Workload = ("backups", backups::run);
const BALLAST: Workload = ("ballast", ballast::run);
const CACHES: Workload = ("caches", caches::run);
const EVICTION: Workload = ("eviction", eviction::run);
const EXPIRY: Workload = ("expiry", expiry::run);
const GATEWAY_RIGHTS: Workload = ("gateway-rights", gateway_rights::run);
const JOBS: Workload = ("jobs", jobs::run);
const KILLS: Workload = ("kills", kills::run);
const LATE_WRITES: Workload = ("late-writes", late_writes::run);
const LOCKS: Workload = ("locks", locks::run);
const LONG_REPLIES: Workload = ("long-replies", long_replies::run);
const MESSAGES: Workload = ("messages", messages::run);
const PROBES: Workload = ("probes", probes::run);
const RECONNECTS: Workload = ("reconnects", reconnects::run);
const REGISTERS: Workload = ("registers", registers::run);
const SETTINGS: Workload = ("settings", settings::run);
const UNNOTICED: Workload = ("unnoticed", unnoticed::run);
const USERS: Workload = ("users", users::run);

pub(super) fn of(theme: Theme) -> &'static [Workload] {
    match theme {
        Theme::Jobs => &[BALLAST, JOBS, PROBES],
        Theme::Users => &[BALLAST, USERS, SETTINGS],
        Theme::Messages => &[BALLAST, MESSAGES],
        Theme::Expiry => &[BALLAST, EXPIRY],
        Theme::Groups => &[BALLAST, REGISTERS],
        Theme::Operators => &[BALLAST, BACKUPS],
        Theme::Everything => &[
            BALLAST,
            JOBS,
            PROBES,
            USERS,
            MESSAGES,
            EXPIRY,
            REGISTERS,
            BACKUPS,
            CACHES,
            EVICTION,
            LATE_WRITES,
            KILLS,
            LOCKS,
            LONG_REPLIES,
        ],
        Theme::Caches => &[BALLAST, CACHES, EVICTION, RECONNECTS],
        Theme::LateWrites => &[BALLAST, LATE_WRITES, KILLS],
        Theme::LongCommands => &[BALLAST, LOCKS, LONG_REPLIES],
        Theme::Gateways => {
            &[BALLAST, UNNOTICED, GATEWAY_RIGHTS, JOBS, MESSAGES, CACHES, REGISTERS, LATE_WRITES]
        }
    }
}
