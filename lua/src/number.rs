//! Formats numbers as C's `%g` does, without depending on the C library.

/// The price of formatting one number.
pub(crate) const PRINT_STEPS: usize = 30;

/// The significant digits with which Lua's `tostring` formats a number.
pub(crate) const LUA_DIGITS: i32 = 14;

/// Enough significant digits to tell any two doubles apart.
pub(crate) const EXACT_DIGITS: i32 = 17;

/// Formats `number` with at most `digits` significant digits.
pub(crate) fn print(number: f64, digits: i32) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }

    // Zero takes the general path, which keeps the sign of -0.
    let is_integer = number != 0.0 && number.fract() == 0.0;
    if is_integer && number.abs() < 10_i64.pow(digits as u32) as f64 {
        return (number as i64).to_string();
    }

    // `%g` chooses between plain and scientific notation by the exponent after rounding.
    let scientific = format!("{number:.*e}", (digits - 1) as usize);
    let (mantissa, exponent) = scientific.split_once('e').expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is a number");
    if (-4..digits).contains(&exponent) {
        let decimals = (digits - 1 - exponent) as usize;
        trim_zeros(&format!("{number:.decimals$}")).to_owned()
    } else {
        format!("{}e{exponent:+03}", trim_zeros(mantissa))
    }
}

/// Removes the trailing zeros of a fraction, and the decimal point if no digit follows it.
fn trim_zeros(text: &str) -> &str {
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
}
