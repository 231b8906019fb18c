//! Turns values into bytes and back, for calls, commands, persisted state and snapshots.

use std::any::type_name;

use bincode::config::standard;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The size limit of an encoded value. No value in the labs is larger. The limit keeps corrupt
/// input from being decoded as a huge length.
const BYTES_MAX: usize = 1 << 30;

/// Encodes `value`. A tuple encodes several values at once: `encode(&(term, voted_for, &log))`.
#[track_caller]
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    match bincode::serde::encode_to_vec(value, standard()) {
        Ok(bytes) => bytes,
        Err(error) => panic!("a `{}` cannot be encoded: {error}", type_name::<T>()),
    }
}

/// Decodes the bytes that [`encode`] made of a `T`.
///
/// # Panics
/// If the bytes are not those of a `T`.
#[track_caller]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    let name = type_name::<T>();
    let advice = "decode the same types, in the same order, as you encoded";
    match bincode::serde::decode_from_slice(bytes, standard().with_limit::<BYTES_MAX>()) {
        Ok((value, read)) if read == bytes.len() => value,
        Ok((_, read)) => {
            panic!("a `{name}` has only {read} of these {} bytes: {advice}", bytes.len())
        }
        Err(error) if bytes.is_empty() => {
            panic!(
                "no bytes to decode a `{name}` from ({error}): a new server's persister is empty"
            )
        }
        Err(error) => panic!("these {} bytes are not a `{name}` ({error}): {advice}", bytes.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "a `u64` has only 1 of these 2 bytes")]
    fn bytes_that_are_left_over_are_refused() {
        assert_eq!(decode::<(u64, bool)>(&encode(&(7_u64, true))), (7, true));
        decode::<u64>(&encode(&(7_u64, true)));
    }

    #[test]
    #[should_panic(expected = "a new server's persister is empty")]
    fn decoding_empty_input_explains_that_a_new_persister_is_empty() {
        decode::<u64>(&[]);
    }
}
