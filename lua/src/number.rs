//! Numbers as text.

/// What it costs to print a number.
pub(crate) const PRINT_STEPS: usize = 30;

/// `number` with at most `digits` significant digits, as C's `%g` prints it.
pub(crate) fn print(number: f64, digits: i32) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }
    if number != 0.0 && number.fract() == 0.0 && number.abs() < 10_i64.pow(digits as u32) as f64 {
        return (number as i64).to_string();
    }
    let scientific = format!("{number:.*e}", (digits - 1) as usize);
    let (mantissa, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is a number");
    if (-4..digits).contains(&exponent) {
        trim_zeros(&format!("{number:.*}", (digits - 1 - exponent) as usize)).to_owned()
    } else {
        format!("{}e{exponent:+03}", trim_zeros(mantissa))
    }
}

fn trim_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}
