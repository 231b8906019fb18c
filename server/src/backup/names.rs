//! The names of backups that have their time in them. Some file systems allow no colon in a name.

use std::time::{Duration, UNIX_EPOCH};

/// Whether the schedule or `oarlock backup` has made a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Schedule,
    Hand,
}

impl Origin {
    fn prefix(self) -> &'static str {
        match self {
            Self::Schedule => "scheduled-",
            Self::Hand => "by-hand-",
        }
    }
}

/// The name of a backup that began at this Unix time.
pub(super) fn name_of(origin: Origin, seconds: u64) -> String {
    let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds));
    format!("{}{time}", origin.prefix()).replace(':', "-")
}

/// The inverse of [`name_of`].
pub(super) fn time_in(name: &str) -> Option<(Origin, u64)> {
    let after_prefix = |origin: Origin| Some((origin, name.strip_prefix(origin.prefix())?));
    let (origin, rest) = [Origin::Schedule, Origin::Hand].into_iter().find_map(after_prefix)?;
    let (day, time) = rest.split_once('T')?;
    let time = humantime::parse_rfc3339(&format!("{day}T{}", time.replace('-', ":"))).ok()?;
    Some((origin, time.duration_since(UNIX_EPOCH).ok()?.as_secs()))
}

/// The Unix time in the name of a scheduled backup.
pub(super) fn time_of(name: &str) -> Option<u64> {
    time_in(name).filter(|(origin, _)| *origin == Origin::Schedule).map(|(_, time)| time)
}
