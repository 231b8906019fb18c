//! One conversion of `printf`, such as `%-8.3f`, for the letters that `string.format` allows.
//!
//! If a number is out of range for an integer conversion, the result is the same as on x86-64.

use std::iter;
use std::ops::Range;

use super::decimal::{Binary, Decimal, RoundAt};

const FLAGS: &[u8] = b"-+ #0";

const DEFAULT_PRECISION: usize = 6;

/// `%g` uses scientific notation if the decimal exponent is below this value.
const PLAIN_EXPONENT_MIN: i64 = -4;

/// The lowest number that is too large for an `i64`.
const SIGNED_END: f64 = (1_u64 << 63) as f64;

/// A parsed conversion.
pub(crate) struct Conversion<'a> {
    flags: &'a [u8],
    width: usize,
    precision: Option<usize>,
    letter: u8,
}

impl<'a> Conversion<'a> {
    /// Parses a conversion that Lua has checked: `%`, flags, a width, a precision, and a letter.
    pub(crate) fn parse(form: &'a [u8]) -> Self {
        let [b'%', rest @ .., letter] = form else {
            unreachable!("{} is no conversion", form.escape_ascii())
        };
        let (flags, rest) = rest.split_at(rest.iter().take_while(|it| FLAGS.contains(it)).count());

        let mut counts = rest.split(|byte| *byte == b'.').map(|text| {
            let digits = text.iter().take_while(|byte| byte.is_ascii_digit());
            digits.fold(0, |count, digit| 10 * count + usize::from(digit - b'0'))
        });
        let width = counts.next().unwrap_or(0);
        Self { flags, width, precision: counts.next(), letter: *letter }
    }

    /// `%g` with `digits` significant digits.
    pub(crate) fn general(digits: usize) -> Self {
        Self { flags: b"", width: 0, precision: Some(digits), letter: b'g' }
    }

    /// Formats `text` by `%s`.
    pub(crate) fn string(&self, text: &[u8]) -> Vec<u8> {
        let len = text.len().min(self.precision.unwrap_or(usize::MAX));
        self.pad("", &text[..len], Padding::Blanks)
    }

    /// Formats `number` by any other letter.
    pub(crate) fn number(&self, number: f64) -> Vec<u8> {
        let mut text = match self.letter {
            b'c' => {
                let byte = i32::try_from(signed(number)).unwrap_or(i32::MIN) as u8;
                self.pad("", &[byte], Padding::Blanks)
            }
            b'd' | b'i' => {
                let integer = signed(number);
                self.integer(self.sign(integer < 0), integer.unsigned_abs())
            }
            b'x' | b'X' if self.has(b'#') && unsigned(number) != 0 => {
                self.integer("0x", unsigned(number))
            }
            b'o' | b'u' | b'x' | b'X' => self.integer("", unsigned(number)),
            _ => self.float(number),
        };
        if self.letter.is_ascii_uppercase() {
            text.make_ascii_uppercase();
        }
        text
    }

    fn has(&self, flag: u8) -> bool {
        self.flags.contains(&flag)
    }

    fn sign(&self, is_negative: bool) -> &'static str {
        match is_negative {
            true => "-",
            false if self.has(b'+') => "+",
            false if self.has(b' ') => " ",
            false => "",
        }
    }

    fn integer(&self, prefix: &str, size: u64) -> Vec<u8> {
        let digits = match self.letter {
            _ if size == 0 => String::new(),
            b'o' => format!("{size:o}"),
            b'x' | b'X' => format!("{size:x}"),
            _ => size.to_string(),
        };

        let needs_zero = self.letter == b'o' && self.has(b'#');
        let zeros = self.precision.unwrap_or(1).saturating_sub(digits.len()).max(needs_zero.into());
        let digits = "0".repeat(zeros) + &digits;
        let padding = if self.precision.is_some() { Padding::Blanks } else { Padding::MayBeZeros };
        self.pad(prefix, digits.as_bytes(), padding)
    }

    fn float(&self, number: f64) -> Vec<u8> {
        let sign = self.sign(number.is_sign_negative());
        if !number.is_finite() {
            return self.pad(sign, if number.is_nan() { b"nan" } else { b"inf" }, Padding::Blanks);
        }

        let precision = self.precision.unwrap_or(DEFAULT_PRECISION);
        let round_at = match self.letter {
            b'f' => RoundAt::Decimals(precision),
            b'e' | b'E' => RoundAt::Significant(precision + 1),
            _ => RoundAt::Significant(precision.max(1)),
        };
        let mut decimal = Decimal::expand(Binary::of(number), round_at);
        let unrounded_point = decimal.point;
        decimal.round(round_at);

        let text = match self.letter {
            b'f' => self.plain(&decimal, precision as i64),
            b'e' | b'E' => self.scientific(&decimal, precision as i64),
            _ => self.shorter(&decimal, precision.max(1) as i64, unrounded_point),
        };
        self.pad(sign, &text, Padding::MayBeZeros)
    }

    /// Formats `decimal` for `%g`, which chooses between plain and scientific notation. `decimal` has already been
    /// rounded to `significant` digits, and `unrounded_point` is the position of its decimal point before that.
    fn shorter(&self, decimal: &Decimal, significant: i64, unrounded_point: i64) -> Vec<u8> {
        // Despite the flag `#`, the GNU C library drops trailing zeros if the number needs
        // scientific notation only because it was rounded up.
        let has_outgrown = unrounded_point == significant && decimal.point > significant;
        let keeps_zeros = self.has(b'#') && !has_outgrown;
        let shown = if keeps_zeros { significant } else { decimal.digits.len() as i64 };

        if (PLAIN_EXPONENT_MIN..significant).contains(&(decimal.point - 1)) {
            self.plain(decimal, (shown - decimal.point).max(0))
        } else {
            self.scientific(decimal, shown - 1)
        }
    }

    fn plain(&self, decimal: &Decimal, decimals: i64) -> Vec<u8> {
        self.with_point(decimal, (decimal.point - 1).min(0)..decimal.point, decimals)
    }

    fn scientific(&self, decimal: &Decimal, decimals: i64) -> Vec<u8> {
        let mut text = self.with_point(decimal, 0..1, decimals);
        text.extend_from_slice(format!("e{:+03}", decimal.point - 1).as_bytes());
        text
    }

    /// The digits at the positions `whole`, the point, and the next `decimals` digits.
    fn with_point(&self, decimal: &Decimal, whole: Range<i64>, decimals: i64) -> Vec<u8> {
        let digits = |positions: Range<i64>| positions.map(|position| decimal.digit(position));
        let point = (decimals > 0 || self.has(b'#')).then_some(b'.');
        let fraction = whole.end..whole.end + decimals;
        digits(whole).chain(point).chain(digits(fraction)).collect()
    }

    /// Joins `prefix`, such as a sign, and `body`, and pads the result to the field width.
    fn pad(&self, prefix: &str, body: &[u8], padding: Padding) -> Vec<u8> {
        let missing = self.width.saturating_sub(prefix.len() + body.len());
        let mut text = [prefix.as_bytes(), body].concat();
        let (at, filler) = match padding {
            _ if self.has(b'-') => (text.len(), b' '),
            Padding::MayBeZeros if self.has(b'0') => (prefix.len(), b'0'),
            _ => (0, b' '),
        };
        text.splice(at..at, iter::repeat_n(filler, missing));
        text
    }
}

/// Whether the flag `0` has an effect.
#[derive(Clone, Copy)]
enum Padding {
    Blanks,
    MayBeZeros,
}

/// C's cast to `long`.
fn signed(number: f64) -> i64 {
    if number.abs() < SIGNED_END { number as i64 } else { i64::MIN }
}

/// Converts as C's cast to `unsigned long` does with GCC on x86-64. GCC implements that cast with the signed one, which
/// determines the result for numbers that are out of range.
fn unsigned(number: f64) -> u64 {
    let bits =
        if number >= SIGNED_END { signed(number - SIGNED_END) ^ i64::MIN } else { signed(number) };
    bits as u64
}
