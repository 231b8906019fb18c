//! The recovery target: the point up to which a cluster is restored.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use jiff::Timestamp;
use oarlock_shards::GroupId;

use oarlock_sync::display::Utc;

const MICROS_PER_SECOND: i64 = 1_000_000;

/// Microseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub i64);

impl Moment {
    pub(super) fn from_seconds(seconds: u64) -> Self {
        Self(0).plus_seconds(seconds.cast_signed())
    }

    pub(super) fn plus_seconds(self, seconds: i64) -> Self {
        Self(self.0.saturating_add(seconds.saturating_mul(MICROS_PER_SECOND)))
    }

    /// The beginning of this moment's second.
    pub(super) fn second(self) -> Self {
        Self(self.0 - self.0 % MICROS_PER_SECOND)
    }

    pub(super) fn just_before(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = Utc(UNIX_EPOCH + Duration::from_micros(self.0.max(0).unsigned_abs()));
        let digits = if self.0 % MICROS_PER_SECOND == 0 { 0 } else { 6 };
        write!(f, "{time:.digits$}")
    }
}

/// A time without a time zone is rejected, because a wrong guess would restore to a different hour.
impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let micros = text.trim().parse().ok().map(Timestamp::as_microsecond);
        micros.filter(|micros| *micros >= 0).map(Self).ok_or_else(|| {
            "expected a time with its zone, such as 2027-01-04T13:20:05Z or 2027-01-04T14:20:05+01:00".to_owned()
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// The end of the sources, provided that nothing before it is missing.
    Latest,
    /// Each group as far as the sources have it without a gap.
    End,
    Time(Moment),
    /// Restore the given group up to this log index. The other groups are restored up to the time of the request that
    /// follows that index in the given group's log.
    Entry(GroupId, u64),
}

impl FromStr for Until {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        // `oarlock log dump` shows an entry's term after an `@`.
        let entry = text.split_once('@').map_or(text, |(entry, _)| entry);
        let (group, index) = entry.split_once(':').unwrap_or(("1", entry));
        match (group.parse(), index.parse()) {
            (Ok(group @ 1..), Ok(index @ 1..)) => Ok(Self::Entry(GroupId(group), index)),
            _ if text == "end" => Ok(Self::End),
            _ => text
                .parse()
                .map(Self::Time)
                .map_err(|why| format!("{why}; an entry, such as 4711 or 2:4711; or `end`")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn until_accepts_a_time_with_a_zone_or_an_index_with_an_optional_group() {
        let time = Ok(Until::Time(Moment(86_400_500_000)));
        for text in [
            "1970-01-02T00:00:00.5Z",
            "1970-01-02 00:00:00.5z",
            "1970-01-02T05:30:00,5+05:30",
            "1970-01-01 16:00:00.5-0800",
        ] {
            assert_eq!(text.parse(), time, "{text}");
        }
        assert_eq!("17@3".parse(), Ok(Until::Entry(GroupId(1), 17)));
        assert_eq!("2:17".parse(), Ok(Until::Entry(GroupId(2), 17)));
        for wrong in [
            "1970-01-02T00:00:00",
            "1970-01-02",
            "13:20:05",
            "1969-12-31T00:00:00Z",
            "0",
            "",
            "é-é",
        ] {
            assert!(wrong.parse::<Until>().is_err(), "{wrong}");
        }
    }
}
