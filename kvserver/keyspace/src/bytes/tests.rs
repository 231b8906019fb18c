//! Byte strings that are stored inline, on the heap, or in an entry of the log.

use super::*;

const LONG: &[u8] = b"a text of more than twenty-two bytes";

#[test]
fn equality_does_not_depend_on_where_bytes_are_stored() {
    let entry = Arc::new(Payload::from(LONG));
    for len in 0..LONG.len() {
        let some = &LONG[..len];
        let bytes = Bytes::from(some);
        assert_eq!(&*bytes, some);
        assert_eq!(bytes, Bytes::from(some.to_vec()));
        assert_eq!(bytes.clone().into_vec(), some);
        assert_ne!(bytes, Bytes::from(&LONG[..=len]));
        let in_entry = Bytes::in_entry(&entry[..len], Some(&entry));
        assert_eq!(in_entry, bytes);
        assert_eq!(entry.position_of(&in_entry).is_some(), len > INLINE_BYTES_MAX, "{len}");
        assert!(entry.position_of(&in_entry.detached()).is_none());
    }
}

#[test]
fn bytes_made_from_a_vector_keep_its_spare_capacity() {
    let mut vector = Vec::with_capacity(100);
    vector.extend_from_slice(LONG);
    let bytes = Bytes::from(vector);
    assert_eq!(&*bytes, LONG);
    assert!(bytes.heap_bytes() > 100);
    assert_eq!(bytes.into_vec().capacity(), 100);
}

#[test]
fn short_strings_are_stored_inline() {
    assert_eq!(size_of::<Option<Bytes>>(), size_of::<Vec<u8>>());
}

#[test]
fn bytes_are_shown_as_a_literal() {
    assert_eq!(format!("{:?}", Bytes::from(b"a\r\x00")), r#"b"a\r\x00""#);
}

#[test]
fn bytes_outside_the_entry_are_copied() {
    let entry = Arc::new(Payload::from(LONG));
    let bytes = LONG.to_vec();
    let value = Bytes::in_entry(&bytes, Some(&entry));
    drop(bytes);
    assert_eq!(&*value, LONG);
}

#[test]
fn a_clone_shares_the_bytes_until_the_original_is_modified() {
    let long = LONG.repeat(2000);
    let bytes = Bytes::from(&long[..]);
    let clone = bytes.clone();
    assert_eq!(clone.as_ptr(), bytes.as_ptr());
    bytes.into_vec().fill(0);
    assert_eq!(*clone, long);
}
