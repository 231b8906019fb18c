//! Compares the replacement functions with those of the GNU C library. The tests are compiled only
//! for x86-64 with that library, because the module `glibc` reproduces its results on that platform.

use std::ffi::{CStr, CString, c_char};
use std::ptr;

use fastrand::Rng;

use super::{oarlock_format_number, oarlock_strtod};

const ROUNDS: usize = 30_000;

/// A number of any magnitude, or one with few digits, which may be a tie when it is rounded.
fn any_number(random: &mut Rng) -> f64 {
    match random.u8(..3) {
        0 => f64::from_bits(random.u64(..)),
        1 => f64::from(random.i32(-100_000..100_000)) / f64::from(1 << random.u8(..12)),
        _ => libm::scalbn(random.f64(), random.i32(-70..70)),
    }
}

fn text_of(write: impl FnOnce(*mut c_char, usize)) -> String {
    let mut buffer = [0_u8; 2000];
    write(buffer.as_mut_ptr().cast(), buffer.len());
    CStr::from_bytes_until_nul(&buffer).unwrap().to_str().unwrap().to_owned()
}

fn printed_by_the_library(form: &CStr, number: f64) -> String {
    // SAFETY: the form has one conversion, of a double.
    text_of(|out, room| _ = unsafe { libc::snprintf(out, room, form.as_ptr(), number) })
}

#[test]
fn numbers_are_printed_as_by_the_c_library() {
    let mut random = Rng::with_seed(1);
    for _ in 0..ROUNDS {
        let flag = random.choice(["", "", "+", "-", " ", "0"]).unwrap();
        let precision_max = random.choice([5, 20, 99]).unwrap();
        let width = random.u8(1..30);
        let precision = random.u8(..=precision_max);
        let letter = random.choice(['e', 'f', 'g', 'G']).unwrap();
        let form = CString::new(format!("%{flag}{width}.{precision}{letter}")).unwrap();
        let number = any_number(&mut random);

        // SAFETY: the buffer has this room.
        let ours = text_of(|out, room| unsafe {
            oarlock_format_number(out, room, form.as_ptr(), number);
        });
        assert_eq!(ours, printed_by_the_library(&form, number), "{form:?} of {number:e}");
    }
}

/// The decimal text of the midpoint between `number` and the next double.
fn middle_above(number: f64) -> String {
    let [lower, upper] =
        [number, number.next_up()].map(|it| printed_by_the_library(c"%01400.1080f", it));

    // Five times the sum is ten times the middle.
    let mut digits = Vec::new();
    let mut carry = 0;
    for (left, right) in lower.bytes().zip(upper.bytes()).rev().filter(|(left, _)| *left != b'.') {
        carry += 5 * (left - b'0' + right - b'0');
        digits.push(char::from(b'0' + carry % 10));
        carry /= 10;
    }
    digits.iter().rev().collect()
}

#[test]
fn numbers_near_the_middle_between_two_doubles_are_read_as_by_the_c_library() {
    let mut random = Rng::with_seed(2);
    let numbers: Vec<_> = (0..ROUNDS / 20).map(|_| any_number(&mut random).abs()).collect();
    let edges = [0.0, f64::MIN_POSITIVE.next_down(), f64::MAX.next_down(), 1e22, 0.1];
    for number in numbers.into_iter().chain(edges).filter(|number| number.is_finite()) {
        let middle = middle_above(number);
        let len =
            (middle.find(|digit| digit != '0').unwrap() + random.usize(15..60)).min(middle.len());
        let cut = middle[..len].to_owned() + &"0".repeat(middle.len() - len);
        for digits in [middle.clone(), middle + ".001", cut] {
            let text = CString::new(digits + "e-1081").unwrap();
            // SAFETY: the text ends with a zero byte.
            let [ours, theirs] = unsafe {
                [
                    oarlock_strtod(text.as_ptr(), &mut ptr::null()),
                    libc::strtod(text.as_ptr(), ptr::null_mut()),
                ]
            };
            assert_eq!(ours.to_bits(), theirs.to_bits(), "{text:?}");
        }
    }
}
