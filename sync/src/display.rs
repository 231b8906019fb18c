//! Formats times, durations and lists for messages, logs and the names of backups.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::civil::DateTime;
use jiff::fmt::friendly::SpanPrinter;

/// Displays a time in RFC 3339, as in `2027-01-04T13:20:05Z`. A precision, as in `{:.3}`, adds that many digits of the
/// second. A time before 1970 or after 9999 is shown as the nearest time within those years.
#[derive(Clone, Copy)]
pub struct Utc(pub SystemTime);

impl Utc {
    /// The time that is `seconds` after the start of 1970.
    pub fn from_unix(seconds: u64) -> Self {
        const AFTER_9999: u64 = 1 << 38;
        Self(UNIX_EPOCH + Duration::from_secs(seconds.min(AFTER_9999)))
    }
}

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `jiff::Timestamp` ends a day before 9999-12-31T23:59:59Z, the expiry of a certificate that never expires.
        let elapsed = self.0.duration_since(UNIX_EPOCH).unwrap_or_default();
        let time = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0).checked_add(elapsed);
        write!(f, "{:.*}Z", f.precision().unwrap_or(0), time.unwrap_or(DateTime::MAX))
    }
}

/// Formats `duration` as a flag accepts it, as in `1h 30m`.
pub fn format_duration(duration: Duration) -> String {
    SpanPrinter::new().unsigned_duration_to_string(&duration)
}

/// Formats a list of numbers for a sentence: `node 1`, `nodes 1 and 2`, `nodes 1, 2 and 3`.
pub fn listed(noun: &str, numbers: &[u64]) -> String {
    let texts: Vec<String> = numbers.iter().map(u64::to_string).collect();
    match texts.split_last() {
        None => format!("no {noun}"),
        Some((only, [])) => format!("{noun} {only}"),
        Some((last, others)) => format!("{noun}s {} and {last}", others.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_truncated_to_its_precision_and_to_the_years_that_can_be_shown() {
        let time = Utc(UNIX_EPOCH + Duration::new(86_399, 999_999_900));
        assert_eq!(time.to_string(), "1970-01-01T23:59:59Z");
        assert_eq!(format!("{time:.3}"), "1970-01-01T23:59:59.999Z");
        assert_eq!(
            format!("{:.6}", Utc(UNIX_EPOCH - Duration::from_secs(1))),
            "1970-01-01T00:00:00.000000Z"
        );
        assert_eq!(Utc::from_unix(u64::MAX).to_string(), "9999-12-31T23:59:59Z");
    }
}
