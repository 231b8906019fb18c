//! Parses the value of `--memory`.

/// Parses a size such as `256M`, `1.5G` or `512 MiB`. Units are powers of 1024, as in `sort -S`.
///
/// The unit is required, because `--memory 512` is unlikely to mean 512 bytes.
pub fn parse(text: &str) -> Result<usize, String> {
    let compact = text.to_ascii_lowercase().replace(char::is_whitespace, "");
    let bytes = parse_size::Config::new().with_binary().parse_size(&compact).ok();
    let has_unit = compact.contains(['k', 'm', 'g', 't']);
    (bytes.filter(|_| has_unit).and_then(|bytes| bytes.try_into().ok()))
        .ok_or_else(|| "expected a number with a unit, such as `512M` or `1.5G`".to_owned())
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn sizes_have_a_unit() {
        assert_eq!(parse("256M"), Ok(256 << 20));
        assert_eq!(parse("4 GiB"), parse("4g"));
        assert_eq!(parse("2Gi"), Ok(2 << 30));
        assert_eq!(parse("3 KB "), Ok(3 << 10));
        assert_eq!(parse("1.5G"), Ok(1536 << 20));
        for wrong in ["", "256", "M", "-1M", "1,5G", "256B", "99999999999999T", "5 apples"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
