//! Parses the value of `--memory`.

/// Parses a size such as `256M`, `4G` or `512 MiB`. Units are powers of 1024, as in `sort -S`.
pub fn parse(text: &str) -> Result<usize, String> {
    let wrong = || "expected a whole number with a unit, such as `1500M` or `4G`".to_owned();
    let digits = text.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?;
    let (number, unit) = text.split_at(digits);

    let unit = unit.trim().to_ascii_lowercase();
    let unit = unit.strip_suffix("ib").or(unit.strip_suffix(['b', 'i'])).unwrap_or(&unit);
    let shift = match unit {
        "k" => 10,
        "m" => 20,
        "g" => 30,
        "t" => 40,
        _ => return Err(wrong()),
    };

    let number: usize = number.parse().map_err(|_| wrong())?;
    number.checked_mul(1 << shift).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn sizes_have_a_unit() {
        assert_eq!(parse("256M"), Ok(256 << 20));
        assert_eq!(parse("4 GiB"), parse("4g"));
        assert_eq!(parse("2Gi"), Ok(2 << 30));
        for wrong in ["", "256", "M", "-1M", "1.5G", "99999999999999T", "5 apples"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
