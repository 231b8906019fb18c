//! `INCRBYFLOAT`. Redis adds numbers of 80 bits and prints 17 decimal places, so that 0.1 and 0.2 make 0.3. Here that is
//! done in software, with the same result at every peer.

use rustc_apfloat::ieee::X87DoubleExtended as Number;
use rustc_apfloat::{Float, Round, Status};

use crate::bytes::Bytes;
use crate::commands::call::{Call, Replied};
use crate::operation::Expiry;
use crate::reply::Reply;

/// The largest number has 4,933 digits.
const TEXT_BYTES_MAX: usize = 5 << 10;

const PLACES: usize = 17;
const SCALE: u128 = 10_u128.pow(PLACES as u32);

pub(crate) fn incrbyfloat(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let digits = call.data.get(&words[1]).map_or(0, digits) + digits(&words[2]);
    call.data.budget.work(digits * digits / 8)?;
    let before = call.data.get(&words[1]).map_or(Some(Number::ZERO), parse);
    let (before, by) = before.zip(parse(&words[2])).ok_or("ERR value is not a valid float")?;
    let sum = (before + by).value;
    if !sum.is_finite() {
        return Err("ERR increment would produce NaN or Infinity".into());
    }
    let text = print(sum);
    call.data.set(&words[1], text.as_bytes(), Expiry::Keep)?;
    Ok(Reply::bulk(text))
}

/// About how many digits a number has without its exponent. To parse and print it takes the square of that.
fn digits(text: &[u8]) -> usize {
    let text = text.get(..TEXT_BYTES_MAX).unwrap_or(text);
    let exponent = str::from_utf8(text).ok().and_then(exponent).unwrap_or(0);
    TEXT_BYTES_MAX.min(text.len() + usize::from(exponent.unsigned_abs()))
}

fn exponent(text: &str) -> Option<i16> {
    text.split_once(['e', 'E']).map_or(Some(0), |(_, exponent)| exponent.parse().ok())
}

/// A decimal number, or infinity.
fn parse(text: &[u8]) -> Option<Number> {
    let text = str::from_utf8(text).ok().filter(|text| text.len() < TEXT_BYTES_MAX)?;
    // The standard library is the stricter judge of the form.
    text.parse::<f64>().ok().filter(|number| !number.is_nan())?;
    if text.contains(['i', 'I']) {
        return Some(Number::INFINITY);
    }
    exponent(text)?;
    let parsed = Number::from_str_r(text, Round::NearestTiesToEven).ok()?;
    let is_in_range = parsed.status == Status::OK || parsed.value.is_finite_non_zero();
    is_in_range.then_some(parsed.value)
}

/// A finite number without an exponent, and without zeros at the end of its fraction.
fn print(number: Number) -> String {
    // The number is `mantissa` times two to the power of `exponent`.
    let bits = number.to_bits();
    let (mantissa, exponent) =
        (bits % (1 << 64), i32::from((bits >> 64) as u16 & 0x7fff) - 16_383 - 63);
    let (mut scaled, shift) = (mantissa * SCALE, exponent.unsigned_abs().min(127));
    if exponent < 0 {
        // Rounds to the nearest, a tie to the even.
        scaled = (scaled + (1 << (shift - 1)) - 1 + ((scaled >> shift) & 1)) >> shift;
    }
    // Groups of 17 digits, the fraction first.
    let mut groups = vec![scaled % SCALE, scaled / SCALE % SCALE, scaled / SCALE / SCALE];
    for done in (0..exponent).step_by(32) {
        let mut carry = 0;
        for group in &mut groups {
            let product = (*group << (exponent - done).min(32)) + carry;
            (*group, carry) = (product % SCALE, product / SCALE);
        }
        groups.push(carry);
    }
    let groups: Vec<_> = groups.iter().rev().map(|group| format!("{group:0PLACES$}")).collect();
    let digits = groups.concat();
    let (whole, fraction) = digits.split_at(digits.len() - PLACES);
    let sign = if number.is_negative() && scaled > 0 { "-" } else { "" };
    let text = format!("{sign}{:0>1}.{fraction}", whole.trim_start_matches('0'));
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
