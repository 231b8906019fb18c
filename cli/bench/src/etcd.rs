//! The part of gRPC over HTTP/2 (RFC 9113) that the load generator needs for etcd. A connection
//! makes one call at a time: a `Put`, a `DeleteRange` or a linearizable `Range` of one key.
//!
//! Headers are sent uncompressed. Received headers are ignored: a call that ends without a message
//! has failed. Flow control (RFC 9113, section 5.2) is obeyed in both directions.

use std::collections::VecDeque;

use super::protocol::{Answer, Decoded, Protocol, Request};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GO_AWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

/// The setting for the flow-control window with which each stream begins.
const INITIAL_WINDOW_SIZE: u16 = 4;
/// The default window of a stream, and the initial window of the connection.
const WINDOW: i64 = 65_535;
/// The flow-control window that this client grants the server for each stream. It is larger than any reply, so it never
/// needs an update.
const OWN_WINDOW: u32 = i32::MAX as u32;

/// The flags of frames.
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

const FRAME_HEAD: usize = 9;
/// The longest frame: HTTP/2's default limit.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// After receiving this many bytes, the client sends a `WINDOW_UPDATE` for the connection, which allows the server to
/// send more.
const WINDOW_STEP: u32 = 16 << 10;

/// The length of the prefix that gRPC puts before each message.
const GRPC_PREFIX_BYTES: usize = 5;
/// The number of the field `kvs` in etcd's `RangeResponse`.
const RANGE_RESPONSE_KVS: u64 = 2;
/// The number of the field `value` in etcd's `KeyValue`.
const KEY_VALUE_VALUE: u64 = 5;

/// A client's side of a connection.
pub(super) struct Etcd {
    calls: u32,
    /// Messages that have not been sent completely, oldest first.
    unsent: VecDeque<Unsent>,
    /// The connection's window: how many more bytes the server accepts on all streams together.
    window: i64,
    /// The window of a new stream.
    initial_window: i64,
    /// For each unanswered call, oldest first: whether it is a read.
    reads: VecDeque<bool>,
    /// The bytes received so far of the current answer.
    message: Vec<u8>,
    /// Bytes received since the server's window was last renewed.
    unreturned: u32,
}

/// The rest of a message that waits for a larger window.
struct Unsent {
    stream: u32,
    rest: Vec<u8>,
    /// The stream's window.
    window: i64,
}

impl Default for Etcd {
    fn default() -> Self {
        Self {
            calls: 0,
            unsent: VecDeque::new(),
            window: WINDOW,
            initial_window: WINDOW,
            reads: VecDeque::new(),
            message: Vec::new(),
            unreturned: 0,
        }
    }
}

impl Protocol for Etcd {
    fn hello(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(PREFACE);
        let setting = [&INITIAL_WINDOW_SIZE.to_be_bytes()[..], &OWN_WINDOW.to_be_bytes()].concat();
        frame(out, SETTINGS, 0, 0, &setting);
    }

    fn encode(&mut self, request: Request<'_>, out: &mut Vec<u8>) {
        let mut message = Vec::new();
        let path = match request {
            Request::Set { key, value } => {
                field(&mut message, 1, key);
                field(&mut message, 2, value);
                "/etcdserverpb.KV/Put"
            }
            Request::Get { key } => {
                field(&mut message, 1, key);
                "/etcdserverpb.KV/Range"
            }
            Request::Remove { key } => {
                field(&mut message, 1, key);
                "/etcdserverpb.KV/DeleteRange"
            }
            Request::Ping => unreachable!("the command line does not allow it"),
        };

        let stream = self.calls * 2 + 1;
        self.calls += 1;
        self.reads.push_back(matches!(request, Request::Get { .. }));
        frame(out, HEADERS, END_HEADERS, stream, &headers(path));

        // gRPC's prefix: a flag for compression, and the message's length.
        let mut data = vec![0];
        data.extend_from_slice(&u32::try_from(message.len()).expect("a few KiB").to_be_bytes());
        data.extend_from_slice(&message);
        self.unsent.push_back(Unsent { stream, rest: data, window: self.initial_window });
        self.send(out);
    }

    fn decode(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<Decoded, String> {
        let Some(head) = input.first_chunk::<FRAME_HEAD>() else { return Ok(Decoded::Incomplete) };
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let kind = head[3];
        let flags = head[4];
        let stream = u32::from_be_bytes([head[5] & 0x7f, head[6], head[7], head[8]]);
        if length > FRAME_BYTES_MAX {
            return Err(format!("a frame of {length} bytes"));
        }
        let bytes = FRAME_HEAD + length;
        let Some(payload) = input.get(FRAME_HEAD..bytes) else { return Ok(Decoded::Incomplete) };

        let mut answer = None;
        match kind {
            DATA => {
                self.message.extend_from_slice(payload);
                self.unreturned += length as u32;
                if self.unreturned >= WINDOW_STEP {
                    frame(out, WINDOW_UPDATE, 0, 0, &self.unreturned.to_be_bytes());
                    self.unreturned = 0;
                }
            }
            SETTINGS if flags & ACK == 0 => {
                self.settings(payload);
                frame(out, SETTINGS, ACK, 0, &[]);
                self.send(out);
            }
            WINDOW_UPDATE => {
                let more =
                    payload.first_chunk().map_or(0, |more| i64::from(u32::from_be_bytes(*more)));
                match self.unsent.iter_mut().find(|unsent| unsent.stream == stream) {
                    Some(unsent) => unsent.window += more,
                    None if stream == 0 => self.window += more,
                    // The update is for a stream whose message has been sent completely.
                    None => {}
                }
                self.send(out);
            }
            PING if flags & ACK == 0 => frame(out, PING, ACK, 0, payload),
            RST_STREAM => {
                self.unsent.retain(|unsent| unsent.stream != stream);
                answer = Some(self.failed());
            }
            GO_AWAY => return Err("the server closed the connection".to_owned()),
            _ => {}
        }

        if matches!(kind, DATA | HEADERS) && flags & END_STREAM != 0 {
            answer = Some(self.answered()?);
        }
        Ok(Decoded::Complete { bytes, answer })
    }
}

impl Etcd {
    /// Sends as much as the windows allow.
    fn send(&mut self, out: &mut Vec<u8>) {
        while let Some(first) = self.unsent.front_mut() {
            let taken = usize::try_from(first.window.min(self.window)).unwrap_or(0);
            let length = taken.min(first.rest.len()).min(FRAME_BYTES_MAX);
            if length == 0 {
                return;
            }
            let flags = if length == first.rest.len() { END_STREAM } else { 0 };
            frame(out, DATA, flags, first.stream, &first.rest[..length]);
            first.rest.drain(..length);
            let sent = i64::try_from(length).expect("no more than a window");
            first.window -= sent;
            self.window -= sent;
            if first.rest.is_empty() {
                self.unsent.pop_front();
            }
        }
    }

    /// Applies a SETTINGS frame, in which each setting is an id of two bytes and a value of four.
    fn settings(&mut self, payload: &[u8]) {
        for setting in payload.as_chunks::<6>().0 {
            let (name, value) = setting.split_at(2);
            if name == INITIAL_WINDOW_SIZE.to_be_bytes() {
                let value = i64::from(u32::from_be_bytes([value[0], value[1], value[2], value[3]]));
                let more = value - std::mem::replace(&mut self.initial_window, value);
                self.unsent.iter_mut().for_each(|unsent| unsent.window += more);
            }
        }
    }

    fn failed(&mut self) -> Answer {
        self.reads.pop_front();
        self.message.clear();
        Answer::Error("CALL failed".to_owned())
    }

    /// Decodes the answer of the call whose stream has just ended.
    fn answered(&mut self) -> Result<Answer, String> {
        if self.message.len() < GRPC_PREFIX_BYTES {
            return Ok(self.failed());
        }
        let reads = self.reads.pop_front().ok_or("an unexpected answer")?;
        let message = std::mem::take(&mut self.message);
        if !reads {
            return Ok(Answer::Done);
        }
        let value = match find(&message[GRPC_PREFIX_BYTES..], RANGE_RESPONSE_KVS)? {
            None => None,
            Some(pair) => find(pair, KEY_VALUE_VALUE)?.map(<[u8]>::to_vec),
        };
        Ok(Answer::Value(value))
    }
}

/// Encodes the headers of a call in HPACK, HTTP/2's header format. A header name that is in HPACK's static table (RFC
/// 7541, appendix A) is written as its index. Other names are written as literals.
fn headers(path: &str) -> Vec<u8> {
    // `:method: POST`, `:scheme: http`, and the name `:path`.
    let mut block = vec![0x83, 0x86, 0x04];
    text(&mut block, path);
    // The name `:authority`.
    block.push(0x01);
    text(&mut block, "etcd");
    // The name `content-type`.
    block.extend([0x0f, 0x10]);
    text(&mut block, "application/grpc");
    // A literal name follows.
    block.push(0x00);
    text(&mut block, "te");
    text(&mut block, "trailers");
    block
}

fn text(block: &mut Vec<u8>, text: &str) {
    block.push(u8::try_from(text.len()).ok().filter(|&len| len < 127).expect("short names"));
    block.extend_from_slice(text.as_bytes());
}

fn frame(out: &mut Vec<u8>, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
    let length = u32::try_from(payload.len()).expect("cut into frames before").to_be_bytes();
    out.extend_from_slice(&length[1..]);
    out.extend([kind, flags]);
    out.extend_from_slice(&stream.to_be_bytes());
    out.extend_from_slice(payload);
}

/// Appends a length-delimited field to a protocol buffers message.
fn field(message: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    message.push(number << 3 | 2);
    let mut length = bytes.len();
    while length >= 0x80 {
        message.push(0x80 | (length & 0x7f) as u8);
        length >>= 7;
    }
    message.push(length as u8);
    message.extend_from_slice(bytes);
}

/// The first length-delimited field with this number in a protocol buffers message.
fn find(mut message: &[u8], number: u64) -> Result<Option<&[u8]>, String> {
    let cut = || "a message that ends too early".to_owned();
    while !message.is_empty() {
        let key = varint(&mut message).ok_or_else(cut)?;
        match key & 7 {
            0 => drop(varint(&mut message).ok_or_else(cut)?),
            2 => {
                let length = varint(&mut message).ok_or_else(cut)? as usize;
                let (bytes, rest) = message.split_at_checked(length).ok_or_else(cut)?;
                if key >> 3 == number {
                    return Ok(Some(bytes));
                }
                message = rest;
            }
            kind => return Err(format!("a field of kind {kind}")),
        }
    }
    Ok(None)
}

fn varint(message: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, rest) = message.split_first()?;
        *message = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_found_after_other_fields() {
        let mut message = vec![0x08, 0x96, 0x01];
        field(&mut message, 2, &[7; 300]);
        assert_eq!(find(&message, 2), Ok(Some(&[7; 300][..])));
        assert_eq!(find(&message, 5), Ok(None));
        assert!(find(&message[..20], 2).is_err());
    }

    #[test]
    fn a_call_is_answered_when_its_stream_ends() {
        let mut etcd = Etcd::default();
        let mut out = Vec::new();
        etcd.encode(Request::Get { key: b"k" }, &mut out);
        let mut pair = Vec::new();
        let mut message = Vec::new();
        field(&mut pair, 1, b"k");
        field(&mut pair, 5, b"value");
        field(&mut message, 2, &pair);
        let mut data = vec![0, 0, 0, 0, message.len() as u8];
        data.extend(message);
        let mut input = Vec::new();
        frame(&mut input, DATA, 0, 1, &data);
        let part = input.len();
        frame(&mut input, HEADERS, END_HEADERS | END_STREAM, 1, &[]);
        let first = etcd.decode(&input, &mut out).unwrap();
        assert_eq!(first, Decoded::Complete { bytes: part, answer: None });
        let value = Answer::Value(Some(b"value".to_vec()));
        let end = Decoded::Complete { bytes: FRAME_HEAD, answer: Some(value) };
        assert_eq!(etcd.decode(&input[part..], &mut out), Ok(end));
    }

    /// How many bytes of messages are in the frames of `out`, which is emptied.
    fn data_in(out: &mut Vec<u8>) -> usize {
        let mut bytes = 0;
        let mut rest = &out[..];
        while let Some(head) = rest.first_chunk::<FRAME_HEAD>() {
            let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
            bytes += if head[3] == DATA { length } else { 0 };
            rest = &rest[FRAME_HEAD + length..];
        }
        out.clear();
        bytes
    }

    #[test]
    fn a_long_value_is_sent_as_the_server_takes_it() {
        let mut etcd = Etcd::default();
        let mut out = Vec::new();
        let mut input = Vec::new();
        let value = vec![7; 100_000];
        etcd.encode(Request::Set { key: b"k", value: &value }, &mut out);
        assert_eq!(data_in(&mut out), 65_535, "the first window");
        frame(&mut input, WINDOW_UPDATE, 0, 0, &70_000_u32.to_be_bytes());
        assert!(etcd.decode(&input, &mut out).is_ok());
        assert_eq!(data_in(&mut out), 0, "the call has a window of its own");
        input.clear();
        let setting = [&INITIAL_WINDOW_SIZE.to_be_bytes()[..], &75_535_u32.to_be_bytes()].concat();
        frame(&mut input, SETTINGS, 0, 0, &setting);
        assert!(etcd.decode(&input, &mut out).is_ok());
        assert_eq!(data_in(&mut out), 10_000);
        input.clear();
        frame(&mut input, WINDOW_UPDATE, 0, 1, &70_000_u32.to_be_bytes());
        assert!(etcd.decode(&input, &mut out).is_ok());
        // The message has five bytes before it, and three fields' heads.
        assert_eq!(data_in(&mut out), 100_000 + 5 + 3 + 4 - 75_535);
        assert!(etcd.unsent.is_empty());
    }

    #[test]
    fn settings_and_pings_are_acknowledged() {
        let mut etcd = Etcd::default();
        let mut out = Vec::new();
        let mut input = Vec::new();
        frame(&mut input, PING, 0, 0, &[1; 8]);
        assert!(etcd.decode(&input, &mut out).is_ok());
        assert_eq!((out[3], out[4], &out[9..]), (PING, ACK, &[1; 8][..]));
    }
}
