//! Parses the value of `--hold-level`.

use oarlock_kvserver::Level;

/// Parses a level that this build knows. A mistyped hold would let the level rise for good.
pub(crate) fn parse(text: &str) -> Result<u32, String> {
    let known = Level::ONE.number()..=Level::HIGHEST.number();
    let level = text.parse().ok().filter(|level| known.contains(level));
    level.ok_or_else(|| format!("the levels of this version are 1 to {}", Level::HIGHEST))
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn only_a_known_level_can_be_held() {
        assert_eq!(parse("1"), Ok(1));
        for wrong in ["0", "11", "one"] {
            assert!(parse(wrong).unwrap_err().contains("are 1 to"), "{wrong}");
        }
    }
}
