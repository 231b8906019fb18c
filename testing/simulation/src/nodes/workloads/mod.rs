//! The clients of a run. Each file has one kind, and checks the promises that were made to it.

mod backups;
mod ballast;
mod expiry;
mod jobs;
mod messages;
mod probes;
mod registers;
mod settings;
mod subscriber;
mod users;

use crate::nodes::theme::Theme;
use crate::nodes::world::World;

/// The name of a thread, and its body. That returns after its last checks in the healed cluster.
type Workload = (&'static str, fn(&'static World));

const BACKUPS: Workload = ("backups", backups::run);
const BALLAST: Workload = ("ballast", ballast::run);
const EXPIRY: Workload = ("expiry", expiry::run);
const JOBS: Workload = ("jobs", jobs::run);
const MESSAGES: Workload = ("messages", messages::run);
const PROBES: Workload = ("probes", probes::run);
const REGISTERS: Workload = ("registers", registers::run);
const SETTINGS: Workload = ("settings", settings::run);
const USERS: Workload = ("users", users::run);

pub(super) fn of(theme: Theme) -> &'static [Workload] {
    match theme {
        Theme::Jobs => &[BALLAST, JOBS, PROBES],
        Theme::Users => &[BALLAST, USERS, SETTINGS],
        Theme::Messages => &[BALLAST, MESSAGES],
        Theme::Expiry => &[BALLAST, EXPIRY],
        Theme::Groups => &[BALLAST, REGISTERS],
        Theme::Operators => &[BALLAST, BACKUPS],
        Theme::Everything => &[BALLAST, JOBS, PROBES, USERS, MESSAGES, EXPIRY, REGISTERS, BACKUPS],
    }
}
