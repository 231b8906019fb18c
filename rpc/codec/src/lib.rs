//! Encodes values as bytes, and decodes them. This is the only file that uses bincode.
//!
//! Every encoded value starts with a *schema byte*, the version number of its type's encoding. The decoder rejects an
//! unknown version with `CodecError::UnknownSchema`. It also rejects a length that exceeds the remaining input, and
//! input with bytes left over. Integers are little-endian and of fixed width, so sizes are predictable and hex dumps
//! are readable.
//!
//! Each type has a size limit, which applies to messages and log entries. The limit does not apply while a state
//! machine writes or restores a snapshot (see [`of_state`]). Each value that is encoded for a snapshot is immediately
//! decoded as a check, because a snapshot that cannot be restored would lose the state.
//!
//! Encoded types must not contain recursive types, maps without a fixed order, floats, or
//! zero-sized elements (bincode accepts a vector of those with any length).

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

#[doc(hidden)]
pub mod fields;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bincode::config::{Configuration, Fixint, Limit, LittleEndian};
use bincode::de::read::{Reader, SliceReader};
use bincode::de::{BorrowDecode, Decoder, DecoderImpl};
use bincode::error::DecodeError;
use bincode::serde::BorrowCompat;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The upper bound for every type's [`Wire::MAX_BYTES`].
pub const MAX_BYTES: usize = 64 << 20;

/// The size limit of the few types that are [exempt from the normal limit](Wire::IS_LONG).
#[doc(hidden)]
pub const LONG_BYTES_MAX: usize = 2047 << 20;

/// The initial buffer size for a value whose type gives no estimate.
const LEN_HINT_DEFAULT: usize = 256;

/// The bincode configuration. Its limit is `usize::MAX`, and is set only because bincode then counts the bytes that
/// each length prefix claims. [`decode_as`] uses up all of that allowance except the size of the input, so that bincode
/// rejects a length which exceeds the input.
const CONFIG: Configuration<LittleEndian, Fixint, Limit<{ usize::MAX }>> =
    bincode::config::standard()
        .with_little_endian()
        .with_fixed_int_encoding()
        .with_limit::<{ usize::MAX }>();

thread_local! {
    static IS_OF_STATE: Cell<bool> = const { Cell::new(false) };
}

/// A type that is sent between peers or stored in the log, with its schema number and size limit.
///
/// Values in a log must stay readable by later builds; [`assert_encoded`] helps to test that.
#[diagnostic::on_unimplemented(
    note = "for a type of your own, derive `Serialize` and `Deserialize`, and add `impl Wire for YourType {{}}`"
)]
pub trait Wire: Serialize + DeserializeOwned {
    /// The byte written before the value. Raise it when the encoding changes its meaning.
    ///
    /// The decoder rejects values with any other number. So raise it only if no existing log contains the type, and no
    /// running node sends it.
    const SCHEMA: u8 = 1;
    /// The size limit of an encoded value in a message or log entry, including the schema byte. A
    /// state machine's snapshot has no limit.
    const MAX_BYTES: usize = 1 << 20;

    /// Whether the size limit is [`LONG_BYTES_MAX`] instead of `MAX_BYTES`. Set it for a type whose size is limited by
    /// the code that uses it. The network allows that size only for replies, and for calls from one peer to another.
    #[doc(hidden)]
    const IS_LONG: bool = false;

    /// The estimated encoded size, used to allocate the buffer. It is not a limit.
    fn len_hint(&self) -> usize {
        LEN_HINT_DEFAULT
    }
}

/// Implements [`Wire`] for types of the standard library, which other crates cannot do.
macro_rules! wire {
    ($($type:ty),*) => { $(impl Wire for $type {})* };
}

wire!((), bool, char, u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize, String);

/// Combines the schema numbers of a tuple's fields into the schema number of the tuple. The result changes when the
/// number of any field is raised.
const fn schema_of_all(schemas: &[u8]) -> u8 {
    let mut all = 1_u8;
    let mut nth = 0;
    while nth < schemas.len() {
        all = all.wrapping_add(schemas[nth].wrapping_sub(1));
        nth += 1;
    }
    all
}

/// The size limit of the whole vector is the `MAX_BYTES` of its element type, and is not multiplied by the length.
/// Elements must not be zero-sized: `Vec<()>` does not compile.
impl<T: Wire> Wire for Vec<T> {
    const SCHEMA: u8 = {
        assert!(size_of::<T>() > 0, "a list of values without a size can claim any length");
        T::SCHEMA
    };
    const MAX_BYTES: usize = T::MAX_BYTES;

    fn len_hint(&self) -> usize {
        size_of::<T>().saturating_mul(self.len()).saturating_add(16)
    }
}

impl<T: Wire + Ord> Wire for BTreeSet<T> {
    const SCHEMA: u8 = <Vec<T> as Wire>::SCHEMA;
    const MAX_BYTES: usize = T::MAX_BYTES;
}

/// Only `BTreeMap` is supported, because its order makes equal maps encode equally.
impl<K: Wire + Ord, V: Wire> Wire for BTreeMap<K, V> {
    const SCHEMA: u8 = <Vec<(K, V)> as Wire>::SCHEMA;
    const MAX_BYTES: usize = <(K, V) as Wire>::MAX_BYTES;
}

/// Implements [`Wire`] for tuples.
macro_rules! wire_tuples {
    ($(($($part:ident),*))*) => { $(
        impl<$($part: Wire),*> Wire for ($($part,)*) {
            const SCHEMA: u8 = schema_of_all(&[$($part::SCHEMA),*]);
            const MAX_BYTES: usize = 0_usize$(.saturating_add($part::MAX_BYTES))*;
        }
    )* };
}

wire_tuples!((A)(A, B)(A, B, C)(A, B, C, D)(A, B, C, D, E)(A, B, C, D, E, F));

impl<T: Wire> Wire for Option<T> {
    const SCHEMA: u8 = T::SCHEMA;
    const MAX_BYTES: usize = T::MAX_BYTES.saturating_add(1);
}

/// `Ok` and `Err` have the schema number of `T`.
impl<T: Wire, E: Wire> Wire for Result<T, E> {
    const SCHEMA: u8 = T::SCHEMA;
    const MAX_BYTES: usize =
        if T::MAX_BYTES > E::MAX_BYTES { T::MAX_BYTES } else { E::MAX_BYTES }.saturating_add(4);
}

/// Runs `f`, which writes or restores a state machine's state.
///
/// Meanwhile the size limits do not apply on this thread. Each encoded value is also decoded once,
/// so that no state is written that cannot be restored.
pub fn of_state<T>(f: impl FnOnce() -> T) -> T {
    /// Restores the previous value, even after a panic.
    struct RestoreOnDrop(bool);

    impl Drop for RestoreOnDrop {
        fn drop(&mut self) {
            IS_OF_STATE.set(self.0);
        }
    }

    let _restore = RestoreOnDrop(IS_OF_STATE.replace(true));
    f()
}

/// Why a value could not be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The value is larger than its type allows.
    #[error("{type_name}: {len} bytes, more than the {limit} allowed")]
    TooLarge {
        /// The Rust type.
        type_name: &'static str,
        /// The encoded length, in bytes.
        len: usize,
        /// The type's limit, in bytes.
        limit: usize,
    },
    /// The schema byte names a version this build does not know.
    #[error("{type_name}: schema {found}, but this build reads schema {known}")]
    UnknownSchema {
        /// The Rust type.
        type_name: &'static str,
        /// The schema byte found; 0 also stands for an empty input.
        found: u8,
        /// The schema this build writes and reads.
        known: u8,
    },
    /// The bytes do not hold such a value.
    #[error("{type_name}: {reason}")]
    Malformed {
        /// The Rust type.
        type_name: &'static str,
        /// What the decoder found.
        reason: String,
    },
}

/// Encodes `value`, its schema byte first.
pub fn encode<T: Wire>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    encode_behind(value, &mut bytes)?;
    Ok(bytes)
}

/// Like [`encode`], but appends to `bytes`. After an error, `bytes` may have a partial value
/// appended.
pub fn encode_behind<T: Wire>(value: &T, bytes: &mut Vec<u8>) -> Result<(), CodecError> {
    append_as::<T>(value, value.len_hint(), bytes)
}

/// Like [`encode`] for a `T`, but takes a `value` of another type with the same encoding.
#[doc(hidden)]
pub fn encode_as<T: Wire>(value: &impl Serialize) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::new();
    append_as::<T>(value, LEN_HINT_DEFAULT, &mut bytes)?;
    Ok(bytes)
}

fn append_as<T: Wire>(
    value: &impl Serialize,
    len_hint: usize,
    bytes: &mut Vec<u8>,
) -> Result<(), CodecError> {
    let type_name = std::any::type_name::<T>();
    let begin = bytes.len();
    bytes.reserve(len_hint.min(limit_of::<T>()));
    bytes.push(T::SCHEMA);
    bincode::serde::encode_into_std_write(value, bytes, CONFIG)
        .map_err(|e| CodecError::Malformed { type_name, reason: e.to_string() })?;
    check_len::<T>(bytes.len() - begin)?;
    if IS_OF_STATE.get() {
        decode::<T>(&bytes[begin..])?;
    }
    Ok(())
}

/// Asserts that `value` has the expected encoding `always`, and that those bytes decode to `value`. Use it to detect
/// accidental changes to types that stay in logs or are sent to other releases.
///
/// `always` is hexadecimal. A run of three or more zero bytes is written as its length in
/// parentheses.
///
/// ```
/// # use oarlock_codec::{Wire, assert_encoded};
/// #[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
/// struct Add(u64);
/// impl Wire for Add {}
///
/// assert_encoded(&Add(300), "012c01(6)");
/// ```
///
/// # Panics
///
/// If the encoding differs, or the value does not decode to itself.
#[track_caller]
pub fn assert_encoded<T: Wire + Debug + PartialEq>(value: &T, always: &str) {
    let bytes = encode(value).expect("it can be encoded");
    let text = bytes.chunk_by(|a, b| (*a == 0) == (*b == 0)).map(|run| {
        if let [0, 0, 0, ..] = run {
            return format!("({})", run.len());
        }
        let digits = run.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
    });
    let text: String = text.collect();
    assert_eq!(text, always, "the encoding has changed: {value:?}");
    assert_eq!(&decode::<T>(&bytes).expect("it can be read"), value);
}

/// Decodes what [`encode`] wrote; every byte must be consumed.
pub fn decode<T: Wire>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_as::<T, T>(bytes)
}

/// Like [`decode`] for a `T`, but produces a `V`: a type with the same encoding that may borrow
/// from `bytes`.
pub fn decode_as<'a, T: Wire, V: Deserialize<'a>>(bytes: &'a [u8]) -> Result<V, CodecError> {
    let type_name = std::any::type_name::<T>();
    check_len::<T>(bytes.len())?;
    let (&found, body) = bytes.split_first().unwrap_or((&0, &[]));
    if found != T::SCHEMA {
        return Err(CodecError::UnknownSchema { type_name, found, known: T::SCHEMA });
    }

    let malformed = |reason| CodecError::Malformed { type_name, reason };
    // Decode by borrowing, so that bytes are copied only once, into the result.
    let mut decoder = DecoderImpl::new(SliceReader::new(body), CONFIG, ());
    let value = decoder
        .claim_bytes_read(usize::MAX - body.len())
        .and_then(|()| BorrowCompat::<V>::borrow_decode(&mut decoder))
        .map_err(|error| {
            malformed(match error {
                DecodeError::LimitExceeded => "there are fewer bytes than it needs".to_owned(),
                error => error.to_string(),
            })
        })?;
    if decoder.reader().peek_read(1).is_some() {
        return Err(malformed("there are bytes left over".to_owned()));
    }
    Ok(value.0)
}

fn limit_of<T: Wire>() -> usize {
    if T::IS_LONG { LONG_BYTES_MAX } else { T::MAX_BYTES.min(MAX_BYTES) }
}

fn check_len<T: Wire>(len: usize) -> Result<(), CodecError> {
    let limit = limit_of::<T>();
    if len > limit && !IS_OF_STATE.get() {
        return Err(CodecError::TooLarge { type_name: std::any::type_name::<T>(), len, limit });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use serde::Deserialize;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Sample {
        term: u64,
        vote: Option<u64>,
        data: Vec<u8>,
    }

    impl Wire for Sample {
        const MAX_BYTES: usize = 64;
    }

    fn sample() -> Sample {
        Sample { term: 3, vote: Some(1), data: vec![7; 5] }
    }

    #[test]
    fn the_bytes_are_fixed_width_and_little_endian() {
        let mut expected = vec![1];
        expected.extend(3u64.to_le_bytes());
        expected.push(1);
        expected.extend(1u64.to_le_bytes());
        expected.extend(5u64.to_le_bytes());
        expected.extend([7; 5]);
        assert_eq!(encode(&sample()).unwrap(), expected);
        assert_eq!(decode::<Sample>(&expected).unwrap(), sample());
    }

    #[test]
    fn a_value_can_be_decoded_without_a_copy() {
        #[derive(Deserialize)]
        struct Borrowed<'a> {
            term: u64,
            vote: Option<u64>,
            data: &'a [u8],
        }

        let bytes = encode(&sample()).unwrap();
        let Borrowed { term, vote, data } = decode_as::<Sample, _>(&bytes).unwrap();
        assert_eq!((term, vote, data), (3, Some(1), &[7; 5][..]));
        assert_eq!(data.as_ptr_range().end, bytes.as_ptr_range().end);
        let padded = [bytes.as_slice(), &[0]].concat();
        assert!(decode_as::<Sample, Borrowed<'_>>(&padded).is_err());
    }

    #[test]
    fn a_value_over_its_limit_is_refused_both_ways() {
        let large = Sample { data: vec![0; 64], ..sample() };
        assert_matches!(encode(&large), Err(CodecError::TooLarge { limit: 64, .. }));
        assert_matches!(decode::<Sample>(&[1; 65]), Err(CodecError::TooLarge { len: 65, .. }));
    }

    #[test]
    fn bytes_before_a_value_do_not_count() {
        let mut bytes = vec![9; 60];
        encode_behind(&sample(), &mut bytes).unwrap();
        assert_eq!(bytes, [vec![9; 60], encode(&sample()).unwrap()].concat());
        let (before, large) = (bytes.clone(), Sample { data: vec![0; 64], ..sample() });
        assert_matches!(
            encode_behind(&large, &mut bytes),
            Err(CodecError::TooLarge { len: 90, limit: 64, .. })
        );
        assert!(bytes.starts_with(&before));
    }

    #[test]
    fn options_and_results_are_encoded_with_the_size_limit_of_their_value() {
        assert_encoded(&Some(sample()), "010103(7)0101(7)05(7)0707070707");
        assert_encoded(&None::<Sample>, "0100");
        assert_encoded(&Ok::<_, String>(sample()), "01(4)03(7)0101(7)05(7)0707070707");
        assert_encoded(&Err::<Sample, _>("no".to_owned()), "0101(3)02(7)6e6f");
        let large = || Sample { data: vec![0; 38], ..sample() };
        assert_eq!(encode(&large()).unwrap().len(), 64);
        assert_eq!(encode(&Some(large())).unwrap().len(), 65);
        assert_eq!(encode(&Ok::<_, ()>(large())).unwrap().len(), 68);
        let larger = Some(Sample { data: vec![0; 39], ..sample() });
        assert_matches!(encode(&larger), Err(CodecError::TooLarge { len: 66, limit: 65, .. }));
    }

    #[test]
    fn a_state_may_have_any_size_and_a_message_may_not() {
        let large = Sample { data: vec![7; 3 * MAX_BYTES / 2], ..sample() };
        let bytes = of_state(|| encode(&large)).unwrap();
        assert!(of_state(|| decode::<Sample>(&bytes)).unwrap() == large);
        assert_matches!(decode::<Sample>(&bytes), Err(CodecError::TooLarge { limit: 64, .. }));
        let panics = || of_state(|| panic!("while it writes"));
        assert!(std::panic::catch_unwind(panics).is_err());
        assert_matches!(encode(&large), Err(CodecError::TooLarge { limit: 64, .. }));
    }

    /// Serde skips `note` when encoding, but expects it when decoding.
    #[derive(Serialize, Deserialize)]
    struct LeavesOut {
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    }

    impl Wire for LeavesOut {}

    #[test]
    fn a_state_that_could_not_be_restored_is_not_encoded() {
        assert!(encode(&LeavesOut { note: None }).is_ok());
        assert!(of_state(|| encode(&LeavesOut { note: None })).is_err());
        assert!(of_state(|| encode(&LeavesOut { note: Some("a".to_owned()) })).is_ok());
    }

    #[test]
    fn lists_tuples_and_maps_of_encodable_types_are_encodable() {
        assert_encoded(&vec![7_u8, 8], "0102(7)0708");
        assert_encoded(&vec!["a".to_owned()], "0101(7)01(7)61");
        assert_encoded(&(7_u8, true, 'a'), "01070161");
        assert_encoded(&BTreeMap::from([(1_u8, vec![(2_u8, 3_usize)])]), "0101(7)0101(7)0203(7)");
        assert_encoded(&BTreeSet::from([2_u8, 1]), "0102(7)0102");
        assert_encoded(&Vec::<u64>::new(), "01(8)");
        assert_eq!(Vec::<Sample>::MAX_BYTES, 64);
        assert_eq!(<(Sample, Sample)>::MAX_BYTES, 128);
        assert_eq!(
            [schema_of_all(&[1, 1]), schema_of_all(&[1, 3]), schema_of_all(&[2, 3])],
            [1, 3, 4]
        );
    }

    #[test]
    fn a_length_prefix_beyond_the_input_is_refused() {
        let mut bytes = encode(&sample()).unwrap();
        bytes[18..26].copy_from_slice(&(u64::MAX / 2).to_le_bytes());
        assert_matches!(decode::<Sample>(&bytes), Err(CodecError::Malformed { .. }));
    }

    #[test]
    fn cut_padded_and_foreign_bytes_are_refused() {
        let bytes = encode(&sample()).unwrap();
        for cut in 0..bytes.len() {
            assert!(decode::<Sample>(&bytes[..cut]).is_err(), "cut at {cut}");
        }

        let padded = [bytes.as_slice(), &[0]].concat();
        assert_matches!(decode::<Sample>(&padded), Err(CodecError::Malformed { .. }));
        let mut foreign = bytes;
        foreign[0] = 9;
        assert_matches!(
            decode::<Sample>(&foreign),
            Err(CodecError::UnknownSchema { found: 9, known: 1, .. })
        );
    }
}
