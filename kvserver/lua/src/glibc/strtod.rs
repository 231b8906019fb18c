//! Reads numbers from text: `strtod` and `strtoul`.
//!
//! Each function advances `text` past the bytes that it has parsed. After a failure, the position
//! of `text` is unspecified.

use std::cmp::Ordering;

use super::decimal::{Binary, Decimal, EXPONENT_MIN, RoundAt};
use crate::nan;

/// Rust's standard library parses a number quickly if it has at most this many digits. Longer numbers are handled by
/// `round_long`.
const QUICK_DIGITS_MAX: usize = 19;

/// A parsed exponent is capped at this value, to avoid overflow. The cap cannot change a result: no input has enough
/// digits to bring a number with such an exponent back into the range of a double.
const EXPONENT_MAX: u64 = 1 << 40;

/// Reads a decimal or hexadecimal number, an infinity or a NaN, after any blanks.
pub(crate) fn strtod(text: &mut &[u8]) -> Option<f64> {
    take_while(text, is_blank);
    let is_negative = take_sign(text);

    let size = if take_word(text, "infinity") || take_word(text, "inf") {
        f64::INFINITY
    } else if take_word(text, "nan") {
        nan::with_payload(take_payload(text).unwrap_or(0))
    } else {
        take_hexadecimal(text).or_else(|| take_decimal(text))?
    };
    Some(if is_negative { -size } else { size })
}

/// Parses an integer in `base`, after any whitespace. A negative value wraps around, and an
/// overflow gives `u64::MAX`.
pub(crate) fn strtoul(text: &mut &[u8], base: u32) -> Option<u64> {
    take_while(text, is_blank);
    let is_negative = take_sign(text);
    if base == 16 && text.get(2).is_some_and(u8::is_ascii_hexdigit) {
        take_word(text, "0x");
    }

    let digits = take_digits(text, base);
    let size = value_of(digits, base);
    let integer = size.map(|size| if is_negative { size.wrapping_neg() } else { size });
    (!digits.is_empty()).then_some(integer.unwrap_or(u64::MAX))
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

fn take_while<'a>(text: &mut &'a [u8], is_wanted: impl Fn(u8) -> bool) -> &'a [u8] {
    let (taken, rest) = text.split_at(text.iter().take_while(|byte| is_wanted(**byte)).count());
    *text = rest;
    taken
}

fn take_digits<'a>(text: &mut &'a [u8], base: u32) -> &'a [u8] {
    take_while(text, |byte| char::from(byte).is_digit(base))
}

/// Consumes `word`, ignoring case. Returns whether it was there.
fn take_word(text: &mut &[u8], word: &str) -> bool {
    let start = text.get(..word.len());
    let is_there = start.is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()));
    if is_there {
        *text = &text[word.len()..];
    }
    is_there
}

/// Takes a sign, if there is one. Returns whether it was a minus.
fn take_sign(text: &mut &[u8]) -> bool {
    !take_word(text, "+") && take_word(text, "-")
}

/// The value of `digits`, or `None` if it overflows or a digit is invalid in `base`.
fn value_of(digits: &[u8], base: u32) -> Option<u64> {
    digits.iter().try_fold(0_u64, |value, digit| {
        value.checked_mul(base.into())?.checked_add(char::from(*digit).to_digit(base)?.into())
    })
}

/// Consumes the parentheses of `nan(…)`, and returns their content if it is a C integer literal.
fn take_payload(text: &mut &[u8]) -> Option<u64> {
    let mut rest = text.strip_prefix(b"(")?;
    let mut content = take_while(&mut rest, |byte| byte.is_ascii_alphanumeric() || byte == b'_');
    *text = rest.strip_prefix(b")")?;

    let base = match content {
        [b'0', b'x' | b'X', ..] => 16,
        [b'0', ..] => 8,
        _ => 10,
    };
    strtoul(&mut content, base).filter(|_| content.is_empty())
}

/// The parts of a number's text.
struct Numeral<'a> {
    whole: &'a [u8],
    fraction: &'a [u8],
    exponent: i64,
}

impl<'a> Numeral<'a> {
    /// Takes digits of `base` with an optional point, and an optional exponent after its `letter`.
    fn take(text: &mut &'a [u8], base: u32, letter: &str) -> Option<Self> {
        let whole = take_digits(text, base);
        let fraction = if take_word(text, ".") { take_digits(text, base) } else { &[] };
        let exponent = take_exponent(text, letter).unwrap_or(0);
        (whole.len() + fraction.len() > 0).then_some(Self { whole, fraction, exponent })
    }

    fn digits(&self) -> impl Iterator<Item = u8> {
        self.whole.iter().chain(self.fraction).copied()
    }
}

/// Takes an exponent, or nothing if `letter` and digits do not follow.
fn take_exponent(text: &mut &[u8], letter: &str) -> Option<i64> {
    let mut rest = *text;
    take_word(&mut rest, letter).then_some(())?;
    let is_negative = take_sign(&mut rest);
    let digits = Some(take_digits(&mut rest, 10)).filter(|digits| !digits.is_empty())?;
    *text = rest;

    let size = value_of(digits, 10).unwrap_or(u64::MAX).min(EXPONENT_MAX) as i64;
    Some(if is_negative { -size } else { size })
}

/// Takes a number such as `0x1.8p3`, or nothing.
fn take_hexadecimal(text: &mut &[u8]) -> Option<f64> {
    let mut rest = *text;
    take_word(&mut rest, "0x").then_some(())?;
    let numeral = Numeral::take(&mut rest, 16, "p")?;
    *text = rest;

    let mut mantissa = 0_u64;
    let mut exponent = numeral.exponent - 4 * numeral.fraction.len() as i64;
    for digit in numeral.digits().filter_map(|digit| char::from(digit).to_digit(16)) {
        if mantissa.leading_zeros() >= 4 {
            mantissa = mantissa << 4 | u64::from(digit);
        } else {
            // For rounding, it only matters whether any of the remaining digits is non-zero.
            mantissa |= u64::from(digit != 0);
            exponent += 4;
        }
    }
    Some(nearest_double(mantissa, exponent))
}

/// Rounds `mantissa` × 2^`exponent`.
fn nearest_double(mantissa: u64, exponent: i64) -> f64 {
    let len = i64::from(mantissa.bit_width());
    let excess = (len - i64::from(f64::MANTISSA_DIGITS)).max(i64::from(EXPONENT_MIN) - exponent);
    let dropped_bits = excess.clamp(0, len + 1);

    let unit = 1_u128 << dropped_bits;
    let kept = u128::from(mantissa) / unit;
    let is_up = 2 * (u128::from(mantissa) % unit) + kept % 2 > unit;
    let twos = (exponent + dropped_bits).clamp(i32::MIN.into(), i32::MAX.into());
    libm::scalbn((kept + u128::from(is_up)) as f64, twos as i32)
}

fn take_decimal(text: &mut &[u8]) -> Option<f64> {
    let start = *text;
    let numeral = Numeral::take(text, 10, "e")?;
    if numeral.whole.len() + numeral.fraction.len() <= QUICK_DIGITS_MAX {
        return Some(parse(&start[..start.len() - text.len()]));
    }

    let zeros = numeral.digits().take_while(|digit| *digit == b'0').count();
    let point = numeral.exponent + numeral.whole.len() as i64 - zeros as i64;
    let mut decimal =
        Decimal { digits: numeral.digits().skip(zeros).collect(), point, has_more: false };
    decimal.trim();
    Some(round_long(&decimal))
}

/// The double that is nearest to a number of any length.
fn round_long(decimal: &Decimal) -> f64 {
    let head = &decimal.digits[..decimal.digits.len().min(QUICK_DIGITS_MAX)];
    let lower = parse(&[b"0.", head, format!("e{}", decimal.point).as_bytes()].concat());
    if head.len() == decimal.digits.len() || lower.is_infinite() {
        return lower;
    }

    // The remaining digits only decide between this double and the next. Compare the number with
    // their midpoint.
    let Binary { mantissa, exponent } = Binary::of(lower);
    let middle = Binary { mantissa: 2 * mantissa + 1, exponent: exponent - 1 };
    let middle = Decimal::expand(middle, RoundAt::Significant(decimal.digits.len()));
    let is_up = match decimal.point.cmp(&middle.point).then(decimal.digits.cmp(&middle.digits)) {
        Ordering::Equal => !middle.has_more && mantissa % 2 == 1,
        order => order.is_gt(),
    };
    if is_up { lower.next_up() } else { lower }
}

fn parse(numeral: &[u8]) -> f64 {
    let number = str::from_utf8(numeral).ok().and_then(|numeral| numeral.parse().ok());
    number.expect("digits, a point and an exponent are a number")
}
