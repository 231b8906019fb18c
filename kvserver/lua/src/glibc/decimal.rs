//! Computes the exact decimal digits of a binary floating-point number.
//!
//! Rust's standard library can do that too, but takes tens of microseconds for a number with a large exponent. That is
//! far more time than a script is charged for formatting a number.

/// One round of a conversion yields this many digits.
const GROUP_DIGITS: usize = 9;
const GROUP: u64 = 10_u64.pow(GROUP_DIGITS as u32);

const FRACTION_BITS: u32 = f64::MANTISSA_DIGITS - 1;

/// The binary exponent of the smallest positive double.
pub(super) const EXPONENT_MIN: i32 = -1074;

/// The number `mantissa` × 2^`exponent`.
#[derive(Clone, Copy)]
pub(super) struct Binary {
    pub(super) mantissa: u64,
    pub(super) exponent: i32,
}

impl Binary {
    /// The absolute value of a finite `number`.
    pub(super) fn of(number: f64) -> Self {
        let bits = number.abs().to_bits();
        let doublings = (bits >> FRACTION_BITS).saturating_sub(1);
        let mantissa = bits - (doublings << FRACTION_BITS);
        Self { mantissa, exponent: EXPONENT_MIN + doublings as i32 }
    }
}

/// The position at which a number is rounded.
#[derive(Clone, Copy)]
pub(super) enum RoundAt {
    /// After this many significant digits.
    Significant(usize),
    /// After this many digits following the decimal point.
    Decimals(usize),
}

/// The number 0.`digits` × 10^`point`.
pub(super) struct Decimal {
    /// ASCII digits, without leading or trailing zeros. Empty for the number zero.
    pub(super) digits: Vec<u8>,
    pub(super) point: i64,
    /// Whether non-zero digits follow those in `digits`.
    pub(super) has_more: bool,
}

impl Decimal {
    /// Converts `number` to decimal, without rounding. The conversion may stop once it has at least one digit beyond
    /// `round_at`, which is enough for rounding there.
    pub(super) fn expand(number: Binary, round_at: RoundAt) -> Self {
        let mut decimal = Self { digits: Vec::new(), point: 0, has_more: false };
        if number.mantissa == 0 {
            return Self { point: 1, ..decimal };
        }

        // A big integer in 32-bit words, least significant first. It is shifted so that the binary
        // point lies between two words.
        let fraction_words = number.exponent.min(0).unsigned_abs().div_ceil(u32::BITS) as usize;
        let shift = (number.exponent + 32 * fraction_words as i32) as usize;
        let mut words = vec![0; fraction_words.max(shift / 32 + 3)];
        let shifted = u128::from(number.mantissa) << (shift % 32);
        words[shift / 32..][..3].copy_from_slice(&[0, 32, 64].map(|by| (shifted >> by) as u32));
        let (fraction, whole) = words.split_at_mut(fraction_words);

        decimal.push_whole(whole);
        decimal.push_fraction(fraction, round_at);
        decimal.trim();
        decimal
    }

    fn push_whole(&mut self, mut words: &mut [u32]) {
        while let Some(highest) = words.iter().rposition(|word| *word != 0) {
            words = &mut words[..=highest];
            let mut rest = 0;
            for word in words.iter_mut().rev() {
                let dividend = rest << 32 | u64::from(*word);
                *word = (dividend / GROUP) as u32;
                rest = dividend % GROUP;
            }
            self.digits.extend(digits_of(rest).iter().rev());
        }
        self.trim();
        self.digits.reverse();
        self.point = self.digits.len() as i64;
    }

    fn push_fraction(&mut self, mut words: &mut [u32], round_at: RoundAt) {
        while let Some(lowest) = words.iter().position(|word| *word != 0) {
            if self.digits.len() as i64 > self.digits_before(round_at) {
                self.has_more = true;
                return;
            }

            words = &mut words[lowest..];
            let mut carry = 0;
            for word in words.iter_mut() {
                let product = u64::from(*word) * GROUP + carry;
                *word = product as u32;
                carry = product >> 32;
            }

            let group = digits_of(carry);
            let is_leading = |digit: &&u8| self.digits.is_empty() && **digit == b'0';
            let zeros = group.iter().take_while(is_leading).count();
            self.point -= zeros as i64;
            self.digits.extend_from_slice(&group[zeros..]);
        }
    }

    /// Rounds to nearest at `round_at`, with ties to even.
    pub(super) fn round(&mut self, round_at: RoundAt) {
        let kept = self.digits_before(round_at);
        let is_beyond_middle = self.has_more || self.digits.len() as i64 > kept + 1;
        let is_up = match self.digit(kept) {
            b'5' => is_beyond_middle || self.digit(kept - 1) % 2 == 1,
            digit => digit > b'5',
        };

        self.has_more = false;
        self.digits.truncate(kept.max(0) as usize);
        if is_up {
            while self.digits.pop_if(|digit| *digit == b'9').is_some() {}
            if let Some(last) = self.digits.last_mut() {
                *last += 1;
            } else {
                self.digits.push(b'1');
                self.point += 1;
            }
        }
        self.trim();
    }

    /// The digit at `position`. Positions outside the stored digits are zeros.
    pub(super) fn digit(&self, position: i64) -> u8 {
        let digit = usize::try_from(position).ok().and_then(|at| self.digits.get(at));
        digit.copied().unwrap_or(b'0')
    }

    fn digits_before(&self, round_at: RoundAt) -> i64 {
        match round_at {
            RoundAt::Significant(count) => count as i64,
            RoundAt::Decimals(count) => self.point + count as i64,
        }
    }

    /// Removes the zeros at the end of the digits.
    pub(super) fn trim(&mut self) {
        while self.digits.pop_if(|digit| *digit == b'0').is_some() {}
    }
}

/// The digits of one group, with leading zeros.
fn digits_of(mut group: u64) -> [u8; GROUP_DIGITS] {
    let mut digits = [b'0'; GROUP_DIGITS];
    for digit in digits.iter_mut().rev() {
        *digit += (group % 10) as u8;
        group /= 10;
    }
    digits
}
