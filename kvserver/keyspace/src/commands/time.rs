//! The four ways in which an argument gives the time at which a key expires.

use crate::commands::args::integer;
use crate::commands::error::CommandError;
use crate::operation::Expiry;

/// The longest time to live, in milliseconds. It is low enough that adding any Unix time of this century cannot
/// overflow an `i64`.
const TIME_TO_LIVE_MAX: i64 = i64::MAX - (1 << 42);

/// The unit of a time argument, and the moment from which it counts.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum TimeForm {
    Seconds,
    Millis,
    UnixSeconds,
    UnixMillis,
}

impl TimeForm {
    /// The form of the time that follows an `option` of `SET` or `GETEX`, such as `EX`. The option must be in upper
    /// case.
    pub(crate) fn from_option(option: &[u8]) -> Option<Self> {
        match option {
            b"EX" => Some(Self::Seconds),
            b"PX" => Some(Self::Millis),
            b"EXAT" => Some(Self::UnixSeconds),
            b"PXAT" => Some(Self::UnixMillis),
            _ => None,
        }
    }

    /// Converts `time` to an expiry. A time of 0 or less is already in the past. `command` is the name for the error
    /// message.
    pub(crate) fn expiry(self, time: i64, command: &str) -> Result<Expiry, CommandError> {
        let millis = match self {
            Self::Millis | Self::UnixMillis => Some(time),
            Self::Seconds | Self::UnixSeconds => time.checked_mul(1000),
        };
        let is_absolute = matches!(self, Self::UnixSeconds | Self::UnixMillis);
        match millis {
            Some(..=0) => Ok(Expiry::AfterMillis(0)),
            Some(millis) if is_absolute => Ok(Expiry::AtUnixMillis(millis.unsigned_abs())),
            Some(millis @ 1..=TIME_TO_LIVE_MAX) => Ok(Expiry::AfterMillis(millis.unsigned_abs())),
            _ => Err(invalid_time(command)),
        }
    }

    /// Parses an argument as an [`expiry`](Self::expiry), for commands that take no time below 1.
    pub(crate) fn parse_positive(self, time: &[u8], command: &str) -> Result<Expiry, CommandError> {
        match integer(time)? {
            time @ 1.. => self.expiry(time, command),
            _ => Err(invalid_time(command)),
        }
    }
}

pub(crate) fn invalid_time(command: &str) -> CommandError {
    CommandError::new(format!("invalid expire time in '{command}' command"))
}
