//! Parses the value of `--hold-level`.

use oarlock_kvserver::Level;

/// Parses a feature level that this build knows.
///
/// Other numbers are refused, because a mistyped `--hold-level` would let the cluster raise its level irreversibly.
pub(crate) fn parse(text: &str) -> Result<u32, String> {
    let known = Level::ONE.number()..=Level::HIGHEST.number();
    let level = text.parse().ok().filter(|level| known.contains(level));
    level.ok_or_else(|| format!("this version supports feature levels 1 to {}", Level::HIGHEST))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn only_a_known_level_can_be_held() {
        assert_eq!(parse("1"), Ok(1));
        for wrong in ["0", "11", "one"] {
            assert!(parse(wrong).unwrap_err().contains("levels 1 to"), "{wrong}");
        }
    }
}
