//! Parses the value of `--hold-level`.

use oarlock_kvserver::Level;

/// Parses a feature level at which this build serves.
///
/// Other numbers are refused, because a mistyped `--hold-level` would let the cluster raise its level irreversibly.
pub(crate) fn parse(text: &str) -> Result<u32, String> {
    let number = text.parse().map_err(|_| format!("give a number, such as {}", Level::HIGHEST))?;
    Level::new(number).check_served().map(|()| number)
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn only_a_served_level_can_be_held() {
        assert_eq!(parse("5"), Ok(5));
        for (wrong, advice) in [("4", "remove this"), ("11", "levels up to"), ("one", "a number")] {
            assert!(parse(wrong).unwrap_err().contains(advice), "{wrong}");
        }
    }
}
