//! Gives NaN results the same bits as on x86-64.
//!
//! IEEE 754 leaves the sign and the payload of a NaN result to the processor, and a compiler may change them too.
//! Scripts can observe the difference: `tostring` shows the sign as `-nan`, and `struct.pack` shows all bits. So that
//! all replicas agree, each operation that can yield a NaN takes the bits from this module.

const QUIET_BIT: u64 = 1 << 51;

/// The NaN of the text `nan`. Rust does not promise the bits of `f64::NAN`.
pub(crate) const POSITIVE: f64 = f64::from_bits(0x7ff8 << 48);

/// The result of an invalid operation, such as `0/0`. Its sign bit is set on x86-64, but not on
/// aarch64.
const INVALID: f64 = f64::from_bits(0xfff8 << 48);

/// The number of payload bits that an `f64` has in addition to those of an `f32`.
const NARROWED_BITS: u32 = f64::MANTISSA_DIGITS - f32::MANTISSA_DIGITS;

/// The NaN that an operation on `left` and `right` yields: the first NaN operand with its quiet bit
/// set, or `INVALID` if neither is a NaN.
pub(crate) fn of(left: f64, right: f64) -> f64 {
    let operand = [left, right].into_iter().find(|operand| operand.is_nan());
    operand.map_or(INVALID, |nan| f64::from_bits(nan.to_bits() | QUIET_BIT))
}

/// Returns the `result` of a function of `operand`. A NaN is replaced with the one that x86-64
/// gives.
pub(crate) fn normalize(result: f64, operand: f64) -> f64 {
    if result.is_nan() { of(operand, operand) } else { result }
}

/// The quiet NaN without a sign that has the lower bits of `payload`.
pub(crate) fn with_payload(payload: u64) -> f64 {
    f64::from_bits(POSITIVE.to_bits() | (payload % QUIET_BIT))
}

/// Converts to 32 bits. A NaN keeps its sign and the upper bits of its payload.
pub(crate) fn narrow(number: f64) -> f32 {
    if !number.is_nan() {
        return number as f32;
    }
    let sign = u32::from(number.is_sign_negative()) << 31;
    let payload = (of(number, number).to_bits() >> NARROWED_BITS) as u32;
    f32::from_bits(sign | f32::INFINITY.to_bits() | (payload << 1 >> 1))
}

/// Converts to 64 bits. A NaN keeps its sign and its payload.
pub(crate) fn widen(number: f32) -> f64 {
    if !number.is_nan() {
        return number.into();
    }
    with_payload(u64::from(number.to_bits()) << NARROWED_BITS)
        .copysign(if number.is_sign_negative() { -1.0 } else { 1.0 })
}
