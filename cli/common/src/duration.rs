//! Parses the value of a flag that takes a length of time.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// Parses a length of time such as `500ms`, `90s`, `1h 30m` or `7d`. A day has 24 hours. Months and years are refused,
/// because their lengths vary.
pub fn parse(text: &str) -> Result<Duration, String> {
    let convert = |span: Span| span.to_duration(SpanRelativeTo::days_are_24_hours())?.try_into();
    text.trim().parse().and_then(convert).map_err(|_| {
        "expected a time with units from w down to ms, such as `90s`, `1h 30m` or `7d`".to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_units_of_a_fixed_length() {
        for (text, seconds) in [
            ("0s", 0),
            ("2000ms", 2),
            ("5m", 300),
            ("10 min ", 600),
            ("1h30m", 5400),
            ("1h 30m", 5400),
            ("1.5h", 5400),
            ("1day", 86_400),
            ("2w", 14 * 86_400),
            ("365d", 365 * 86_400),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        for wrong in ["", "5", "-1s", "1s ago", "1M", "1month", "1y", "never"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
