//! The hash and the slot of a key, which stored data and cluster clients depend on.

use super::*;

#[test]
fn hash_of_keys_is_stable() {
    assert_eq!(hash(b"21f41136bec1a923"), 0xc06d_d933_2b72_4b49);
    assert_eq!(hash(b"29ef471458aa5a4a"), 0xc06d_d933_2b72_4b49);
}

#[test]
fn key_slots_are_those_of_redis_clusters() {
    assert_eq!(key_slot(b"123456789"), 0x31c3, "the check value of CRC-16/XMODEM");
    assert_eq!(key_slot(b"foo"), 12182);
    assert_eq!(key_slot(b"{foo}bar"), key_slot(b"foo"));
    assert_eq!(key_slot(b"a{foo}{bar}"), key_slot(b"foo"));
    assert_ne!(key_slot(b"{}foo"), key_slot(b"foo"));
}

#[test]
fn keys_of_every_length_have_the_slot_of_their_unpadded_checksum() {
    let crc = Crc::<u16>::new(&CRC_16_XMODEM);
    let bytes: Vec<u8> = (0..50).collect();
    for len in 0..bytes.len() {
        for key in [&bytes[..len], &bytes[len..]] {
            assert_eq!(key_slot(key), crc.checksum(key) % SLOTS, "{key:?}");
        }
    }
}

/// Two keys whose positions collide, in ascending order.
pub(crate) const TWINS: [&str; 2] = ["{t}299380", "{t}3368401"];
