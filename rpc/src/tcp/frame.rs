//! The layout of a frame. It does no I/O.

use crate::codec::LONG_BYTES_MAX;

/// The size of the length and the checksum, which precede every frame's body.
pub(crate) const PREFIX_LEN: usize = 8;
/// The size of the kind and the call id, with which every body begins.
const BODY_LEN_MIN: usize = 9;
/// The longest name of a method, in bytes: its length travels in one byte.
const METHOD_LEN_MAX: usize = u8::MAX as usize;
/// The longest body a frame may claim, in bytes.
pub(crate) const BODY_LEN_MAX: usize = LONG_BYTES_MAX + BODY_LEN_MIN + 1 + METHOD_LEN_MAX;

const REQUEST: u8 = 1;
const REPLY: u8 = 2;
const NO_REPLY: u8 = 3;
const DENIAL: u8 = 4;

/// The longest reason of a denial, in bytes.
const REASON_LEN_MAX: usize = 1024;

/// Why a frame cannot be written, or why bytes are not a frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct FrameError(String);

/// One frame, borrowed from the bytes it was read into.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Frame<'a> {
    Request {
        call_id: u64,
        method: &'a str,
        args: &'a [u8],
    },
    Reply {
        call_id: u64,
        payload: &'a [u8],
    },
    NoReply {
        call_id: u64,
    },
    Denial {
        call_id: u64,
        reason: &'a [u8],
    },
    /// A long reply that owns the buffer into which it was read, to avoid a copy.
    LongReply {
        call_id: u64,
        payload: Vec<u8>,
    },
}

/// The length of the longest frame of a request whose arguments have `args_len` bytes.
pub(crate) fn request_len_max(args_len: usize) -> usize {
    args_len.saturating_add(PREFIX_LEN + BODY_LEN_MIN + 1 + METHOD_LEN_MAX)
}

/// The frame of a request that carries `args`.
pub(crate) fn request(call_id: u64, method: &str, args: &[u8]) -> Result<Vec<u8>, FrameError> {
    let len = method.len();
    let too_long =
        || format!("a method's name of {len} bytes, more than the {METHOD_LEN_MAX} allowed");
    let method_len = u8::try_from(len).map_err(|_| FrameError(too_long()))?;
    encode(REQUEST, call_id, &[&[method_len], method.as_bytes()], args)
}

/// The frame of a reply that carries `payload`.
pub(crate) fn reply(call_id: u64, payload: &[u8]) -> Result<Vec<u8>, FrameError> {
    encode(REPLY, call_id, &[], payload)
}

/// The frame that says that a call gets no reply.
pub(crate) fn no_reply(call_id: u64) -> Vec<u8> {
    encode(NO_REPLY, call_id, &[], &[]).expect("an empty payload is not too long")
}

/// The frame that says why a call is denied.
pub(crate) fn denial(call_id: u64, reason: &str) -> Vec<u8> {
    let reason = &reason.as_bytes()[..reason.len().min(REASON_LEN_MAX)];
    encode(DENIAL, call_id, &[], reason).expect("a reason is not too long")
}

fn encode(
    kind: u8,
    call_id: u64,
    method_fields: &[&[u8]],
    payload: &[u8],
) -> Result<Vec<u8>, FrameError> {
    if payload.len() > LONG_BYTES_MAX {
        let len = payload.len();
        return Err(FrameError(format!(
            "a payload of {len} bytes, more than the {LONG_BYTES_MAX} allowed"
        )));
    }

    let mut frame = Vec::with_capacity(64 + payload.len());
    frame.extend([0; PREFIX_LEN]);
    frame.push(kind);
    frame.extend(call_id.to_le_bytes());
    frame.extend(method_fields.concat());
    frame.extend_from_slice(payload);
    let body = &frame[PREFIX_LEN..];
    let body_len = u32::try_from(body.len()).expect("the limit on payloads is far below 4 GiB");
    let crc = crc32fast::hash(body);
    frame[..4].copy_from_slice(&body_len.to_le_bytes());
    frame[4..PREFIX_LEN].copy_from_slice(&crc.to_le_bytes());
    Ok(frame)
}

/// The total length of the frame at the start of `bytes`; `None` until its length field has
/// arrived.
///
/// An impossible length is refused here, before any memory is allocated for it.
pub(crate) fn frame_len(bytes: &[u8]) -> Result<Option<usize>, FrameError> {
    let Some(len) = bytes.first_chunk() else { return Ok(None) };
    let len = u32::from_le_bytes(*len);
    let body_len = len as usize;
    if !(BODY_LEN_MIN..=BODY_LEN_MAX).contains(&body_len) {
        let range = format!("{BODY_LEN_MIN} to {BODY_LEN_MAX}");
        return Err(FrameError(format!(
            "a frame of {len} bytes, but the valid lengths are {range}"
        )));
    }
    Ok(Some(PREFIX_LEN + body_len))
}

/// Whether a complete frame claims to be a reply.
pub(crate) fn is_reply(bytes: &[u8]) -> bool {
    bytes[PREFIX_LEN] == REPLY
}

/// Parses a complete frame. `bytes` has the length that [`frame_len`] returned.
pub(crate) fn parse(bytes: &[u8]) -> Result<Frame<'_>, FrameError> {
    let (prefix, body) = bytes.split_at(PREFIX_LEN);
    let found = u32::from_le_bytes([prefix[4], prefix[5], prefix[6], prefix[7]]);
    let expected = crc32fast::hash(body);
    if found != expected {
        let what = format!("a frame with checksum {found:08x}, but its bytes have {expected:08x}");
        return Err(FrameError(what));
    }

    let (start, rest) = body.split_at(BODY_LEN_MIN);
    let call_id = u64::from_le_bytes(
        start[1..].try_into().expect("a body starts with one byte of kind and eight of id"),
    );
    match start[0] {
        REQUEST => {
            let split =
                rest.split_first().and_then(|(len, rest)| rest.split_at_checked((*len).into()));
            let split =
                split.and_then(|(name, args)| Some((std::str::from_utf8(name).ok()?, args)));
            let what = "a request whose method's name is cut off or not UTF-8";
            let (method, args) = split.ok_or_else(|| FrameError(what.to_owned()))?;
            Ok(Frame::Request { call_id, method, args })
        }
        REPLY => Ok(Frame::Reply { call_id, payload: rest }),
        NO_REPLY if rest.is_empty() => Ok(Frame::NoReply { call_id }),
        DENIAL => Ok(Frame::Denial { call_id, reason: rest }),
        kind => Err(FrameError(format!("a frame of kind {kind} with {} bytes", rest.len()))),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A frame around any body, with a good length and a good checksum.
    fn frame(body: &[u8]) -> Vec<u8> {
        let len = u32::try_from(body.len()).unwrap();
        [&len.to_le_bytes()[..], &crc32fast::hash(body).to_le_bytes(), body].concat()
    }

    #[test]
    fn a_request_has_the_documented_bytes() {
        let bytes = request(0x0102, "A.B", b"xy").unwrap();
        let body = [&[1, 2, 1, 0, 0, 0, 0, 0, 0, 3][..], b"A.Bxy"].concat();
        assert_eq!(bytes, frame(&body));
        assert_eq!(frame_len(&bytes), Ok(Some(bytes.len())));
        let expected = Frame::Request { call_id: 0x0102, method: "A.B", args: b"xy" };
        assert_eq!(parse(&bytes), Ok(expected));
    }

    #[test]
    fn replies_come_back_as_they_were_sent() {
        let bytes = reply(7, b"abc").unwrap();
        assert_eq!(parse(&bytes), Ok(Frame::Reply { call_id: 7, payload: b"abc" }));
        let bytes = no_reply(8);
        assert_eq!(parse(&bytes), Ok(Frame::NoReply { call_id: 8 }));
    }

    #[test]
    fn a_frame_length_is_validated_from_its_four_bytes_alone() {
        assert_eq!(frame_len(&[0xFF; 3]), Ok(None));
        assert_eq!(
            frame_len(&[0xFF; 4]),
            Err(FrameError(
                "a frame of 4294967295 bytes, but the valid lengths are 9 to 2146435337".to_owned()
            ))
        );
        let one_too_many = u32::try_from(BODY_LEN_MAX + 1).unwrap();
        assert!(frame_len(&one_too_many.to_le_bytes()).is_err());
        assert_eq!(
            frame_len(&(one_too_many - 1).to_le_bytes()),
            Ok(Some(PREFIX_LEN + BODY_LEN_MAX))
        );
        assert!(frame_len(&8u32.to_le_bytes()).is_err());
    }

    #[test]
    fn any_flipped_bit_after_the_length_is_found() {
        let good = request(3, "S.M", b"payload").unwrap();
        for at in 4..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x10;
            assert!(parse(&bad).unwrap_err().0.contains("checksum"), "at {at}");
        }
    }

    #[test]
    fn bodies_that_make_no_sense_are_refused() {
        let with_kind = |kind: u8, rest: &[u8]| frame(&[&[kind; 9][..], rest].concat());
        for (kind, rest) in [(9, &b""[..]), (1, b""), (1, &[200, b'A']), (1, &[1, 0xFF]), (3, b"x")]
        {
            assert!(parse(&with_kind(kind, rest)).is_err(), "kind {kind}, {rest:?}");
        }
    }

    #[test]
    fn names_and_payloads_that_are_too_long_are_refused() {
        let name = "m".repeat(256);
        assert!(request(1, &name, b"").unwrap_err().0.contains("256 bytes"));
        assert!(request(1, &name[..255], b"").is_ok());
        assert!(reply(1, &vec![0; LONG_BYTES_MAX + 1]).unwrap_err().0.contains("2146435073 bytes"));
    }

    /// The result of parsing these bytes; `None` if more are needed.
    fn taken_apart(bytes: &[u8]) -> Option<Result<(), FrameError>> {
        match frame_len(bytes) {
            Ok(Some(len)) => {
                assert!((PREFIX_LEN + BODY_LEN_MIN..=PREFIX_LEN + BODY_LEN_MAX).contains(&len));
                bytes.get(..len).map(|frame| parse(frame).map(drop))
            }
            Ok(None) => None,
            Err(error) => Some(Err(error)),
        }
    }

    proptest! {
        #[test]
        fn any_bytes_are_a_frame_or_an_error(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            _ = taken_apart(&bytes);
        }

        #[test]
        fn any_body_is_a_frame_or_an_error(
            kind in 0..6u8,
            rest in proptest::collection::vec(any::<u8>(), 8..300),
        ) {
            let body = [&[kind], &rest[..]].concat();
            _ = taken_apart(&frame(&body));
        }

        #[test]
        fn a_changed_bit_is_noticed(
            method in "[A-Za-z.]{1,20}",
            args in proptest::collection::vec(any::<u8>(), 0..100),
            bit in any::<prop::sample::Index>(),
        ) {
            let mut bytes = request(7, &method, &args).expect("it is small");
            prop_assert_eq!(taken_apart(&bytes), Some(Ok(())));
            let bit = bit.index(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            // If the frame is longer, the parser waits for more.
            prop_assert!(matches!(taken_apart(&bytes), None | Some(Err(_))));
        }
    }
}
