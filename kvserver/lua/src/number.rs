//! Writes numbers as Lua and Redis do, without depending on the C library.

use crate::glibc::printf::Conversion;

/// The cost of formatting one number.
pub(crate) const PRINT_STEPS: usize = 30;

/// The significant digits with which Lua's `tostring` formats a number.
pub(crate) const LUA_DIGITS: i32 = 14;

/// Redis formats integers up to this magnitude without an exponent.
const WHOLE_MAX: f64 = (1_u64 << 62) as f64;

/// Formats a number that a script passes to `redis.call`. A whole number is written with all its digits. Any other
/// number is written in the shortest form that parses back to the same number.
pub(crate) fn argument_text(number: f64) -> String {
    if !number.is_finite() {
        return lua_text(number);
    }
    if number.fract() == 0.0 && number.abs() <= WHOLE_MAX {
        return (number as i64).to_string();
    }

    let sign = if number < 0.0 { "-" } else { "" };
    let (digits, scale) = shortest_digits(number.abs());
    let len = digits.len() as i32;
    let exponent = scale + len - 1;

    // These are the bounds within which Redis writes no exponent.
    if scale >= 0 && exponent < len + 7 {
        format!("{sign}{digits}{}", "0".repeat(scale as usize))
    } else if scale >= 0 || (scale <= -7 && exponent.abs() >= 4) {
        let (first, rest) = digits.split_at(1);
        let point = if rest.is_empty() { "" } else { "." };
        format!("{sign}{first}{point}{rest}e{exponent:+}")
    } else if exponent < 0 {
        format!("{sign}0.{}{digits}", "0".repeat((-exponent - 1) as usize))
    } else {
        let (whole, fraction) = digits.split_at(exponent as usize + 1);
        format!("{sign}{whole}.{fraction}")
    }
}

/// Formats the number in a script's `{double = ...}` reply. Unlike in `argument_text`, negative zero keeps its sign,
/// and NaN never has a sign.
pub(crate) fn reply_text(number: f64) -> String {
    if number == 0.0 || number.is_nan() { print(number, 1) } else { argument_text(number) }
}

/// The text that Lua makes of a number. As in the GNU C library, NaN has its sign.
pub(crate) fn lua_text(number: f64) -> String {
    let is_negative_nan = number.is_nan() && number.is_sign_negative();
    if is_negative_nan { "-nan".to_owned() } else { print(number, LUA_DIGITS) }
}

/// The significant digits of a positive number, and the power of ten that they are multiplied by.
///
/// Among the shortest digit strings that parse back to the number, `ryu` picks the closest, with
/// ties to even. Rust's own formatting does not guarantee which one it picks.
fn shortest_digits(number: f64) -> (String, i32) {
    let mut buffer = ryu::Buffer::new();
    let text = buffer.format_finite(number);
    let (mantissa, exponent) = text.split_once('e').unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent: i32 = exponent.parse().expect("an exponent is a number");

    let padded = [whole, fraction].concat();
    let digits = padded.trim_end_matches('0');
    let scale = exponent + whole.len() as i32 - digits.len() as i32;
    (digits.trim_start_matches('0').to_owned(), scale)
}

/// Formats `number` with at most `digits` significant digits, as C's `%g` does.
pub(crate) fn print(number: f64, digits: i32) -> String {
    if !number.is_finite() {
        return number.to_string().to_lowercase();
    }

    // Zero takes the general path, which keeps the sign of -0.
    let is_integer = number != 0.0 && number.fract() == 0.0;
    if is_integer && number.abs() < 10_i64.pow(digits as u32) as f64 {
        return (number as i64).to_string();
    }

    let text = Conversion::general(digits as usize).number(number);
    String::from_utf8(text).expect("a number is written in ASCII")
}
