//! The names of backups that have their time in them. Some file systems allow no colon in a name.

use jiff::Timestamp;

use oarlock_sync::display::Utc;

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
    format!("{}{}", origin.prefix(), Utc::from_unix(seconds)).replace(':', "-")
}

/// The inverse of [`name_of`].
pub(super) fn time_in(name: &str) -> Option<(Origin, u64)> {
    let after_prefix = |origin: Origin| Some((origin, name.strip_prefix(origin.prefix())?));
    let (origin, rest) = [Origin::Schedule, Origin::Hand].into_iter().find_map(after_prefix)?;
    let (day, time) = rest.split_once('T')?;
    let time: Timestamp = format!("{day}T{}", time.replace('-', ":")).parse().ok()?;
    let seconds = time.as_second().try_into().ok()?;
    // Old backups are deleted by their names, so a directory whose name is merely similar must not count.
    (name_of(origin, seconds) == name).then_some((origin, seconds))
}

/// The Unix time in the name of a scheduled backup.
pub(super) fn time_of(name: &str) -> Option<u64> {
    time_in(name).filter(|(origin, _)| *origin == Origin::Schedule).map(|(_, time)| time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_name_of_a_backup_has_a_time() {
        let name = "scheduled-2027-01-04T13-20-05Z";
        assert_eq!(name_of(Origin::Schedule, 1_799_068_805), name);
        assert_eq!(time_of(name), Some(1_799_068_805));
        for similar in ["scheduled-2027-01-04T13-20Z", "scheduled-2027-01-04T13-20-05Z.kept"] {
            assert_eq!(time_in(similar), None, "{similar}");
        }
    }
}
