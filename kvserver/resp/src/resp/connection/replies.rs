//! A connection's output buffer: the encoded replies that have not been sent yet.
//!
//! The buffer is a sequence of pieces, each of which starts at a reply boundary. So memory is freed
//! as the client reads, and client eviction can discard whole replies. The exception is the payload
//! of a long pub/sub message. It is a piece of its own within a reply, so that all subscribers can
//! share it.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use oarlock_keyspace::reply::Writer;
use oarlock_keyspace::{Protocol, parse_integer};

use crate::resp::server_state::account::MemoryAccount;

/// Once all replies are sent, the buffer shrinks to this capacity.
const BYTES_KEPT: usize = 1 << 10;

/// If a piece of this size cannot be sent, further replies go into a new piece.
const PIECE_BYTES_MIN: usize = 64 << 10;

const CRLF_BYTES: usize = 2;

/// The encoded payload of a pub/sub message. It counts towards client memory until its last
/// subscriber has released it.
pub(in crate::resp) struct SharedPayload {
    encoded: Box<[u8]>,
    account: Arc<MemoryAccount>,
}

impl SharedPayload {
    pub(in crate::resp) fn new(payload: &[u8], account: Arc<MemoryAccount>) -> Self {
        // Both protocols encode a payload alike.
        let mut encoded = Vec::new();
        Writer { out: &mut encoded, protocol: Protocol::Resp2 }.bulk(payload);
        account.connections.replace(0, encoded.len());
        Self { encoded: encoded.into(), account }
    }
}

impl Drop for SharedPayload {
    fn drop(&mut self) {
        self.account.connections.replace(self.encoded.len(), 0);
    }
}

enum Piece {
    Own(Box<[u8]>),
    Shared(Arc<SharedPayload>),
}

impl Piece {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Own(bytes) => bytes,
            Self::Shared(payload) => &payload.encoded,
        }
    }
}

/// The replies of one connection, in order.
#[derive(Default)]
pub(super) struct Replies {
    /// The earlier pieces. None is empty.
    sealed: VecDeque<Piece>,
    sealed_bytes: usize,
    /// The part of `sealed_bytes` that is shared.
    shared_bytes: usize,
    /// The last piece, to which new replies are appended.
    pub(super) open: Vec<u8>,
    /// How many bytes of the first piece have been sent.
    sent: usize,
    /// How many bytes have been sent since the buffer was last empty.
    sent_since_empty: usize,
}

impl Replies {
    pub(super) fn is_empty(&self) -> bool {
        self.unsent().is_empty()
    }

    /// The next bytes to send.
    pub(super) fn unsent(&self) -> &[u8] {
        &self.sealed.front().map_or(&self.open[..], Piece::bytes)[self.sent..]
    }

    /// Records that the first `len` bytes of [`unsent`](Self::unsent) have been sent.
    pub(super) fn consume(&mut self, len: usize) {
        self.sent += len;
        self.sent_since_empty += len;
        if !self.unsent().is_empty() {
            return;
        }

        self.sent = 0;
        if let Some(piece) = self.sealed.pop_front() {
            self.sealed_bytes -= piece.bytes().len();
            if let Piece::Shared(payload) = piece {
                self.shared_bytes -= payload.encoded.len();
            }
        } else {
            self.open.clear();
            self.open.shrink_to(BYTES_KEPT);
        }
        if self.is_empty() {
            self.sent_since_empty = 0;
        }
    }

    /// Ends the last piece if it is large, and frees its spare capacity.
    pub(super) fn seal(&mut self) {
        if self.open.len() >= PIECE_BYTES_MIN {
            self.end_piece();
        }
    }

    /// Appends the payload of the message that `open` ends with.
    pub(super) fn push_shared(&mut self, payload: Arc<SharedPayload>) {
        self.end_piece();
        self.sealed_bytes += payload.encoded.len();
        self.shared_bytes += payload.encoded.len();
        self.sealed.push_back(Piece::Shared(payload));
    }

    fn end_piece(&mut self) {
        self.sealed_bytes += self.open.len();
        self.sealed.push_back(Piece::Own(mem::take(&mut self.open).into()));
    }

    pub(super) fn shared_bytes(&self) -> usize {
        self.shared_bytes
    }

    /// How many bytes have been appended since the buffer was last empty.
    pub(super) fn appended_bytes(&self) -> usize {
        self.sent_since_empty + self.unsent_bytes()
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.sealed_bytes + self.open.len() - self.sent
    }

    /// The memory that the pieces take, in bytes, without the shared ones.
    pub(super) fn kept_bytes(&self) -> usize {
        self.sealed_bytes - self.shared_bytes + self.open.capacity()
    }

    /// Discards the replies of which no byte has been sent, and returns their number.
    ///
    /// At most the remainder of one partly sent reply is kept. The buffer then does not start at a
    /// reply boundary, so this may be called only once. The buffer must not contain shared pieces.
    pub(super) fn drop_unsent(&mut self) -> usize {
        let Self { sealed, open, sent, .. } = mem::take(self);
        let mut dropped = 0;
        for (position, piece) in sealed.iter().map(Piece::bytes).chain([&open[..]]).enumerate() {
            let mut at = 0;
            if position == 0 {
                while at < sent {
                    at += reply_len(&piece[at..]);
                }
                self.open = piece[sent..at].to_vec();
            }
            dropped += count_replies(&piece[at..]);
        }
        dropped
    }
}

/// The number of replies in `encoded`.
pub(super) fn count_replies(mut encoded: &[u8]) -> usize {
    let mut count = 0;
    while !encoded.is_empty() {
        encoded = &encoded[reply_len(encoded)..];
        count += 1;
    }
    count
}

/// The length of the RESP2 or RESP3 reply with which `encoded` begins.
fn reply_len(encoded: &[u8]) -> usize {
    let mut len = 0;
    let mut missing_items = 1_usize;
    while missing_items > 0
        && let Some(rest) = encoded.get(len..)
        && let Some(line_len) = rest.iter().position(|byte| *byte == b'\r')
    {
        // A null has the length -1.
        let number = || usize::try_from(parse_integer(&rest[1..line_len])?).ok();
        missing_items -= 1;
        len += line_len + CRLF_BYTES;
        match rest[0] {
            b'$' | b'=' => len += number().map_or(0, |bytes| bytes + CRLF_BYTES),
            b'*' | b'~' | b'>' => missing_items += number().unwrap_or(0),
            b'%' => missing_items += 2 * number().unwrap_or(0),
            _ => {}
        }
    }
    // Only a store that encodes a reply wrongly leaves items missing.
    if missing_items > 0 { encoded.len() } else { len.min(encoded.len()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_unsent_replies_keeps_only_the_partly_sent_one() {
        let large = format!("${PIECE_BYTES_MIN}\r\n{}\r\n", "\r".repeat(PIECE_BYTES_MIN));
        let small = [
            "+OK\r\n",
            "$4\r\n*2\r\n\r\n",
            "*3\r\n$-1\r\n*-1\r\n*1\r\n:5\r\n",
            "%1\r\n=5\r\ntxt:a\r\n~2\r\n_\r\n#t\r\n",
            "*0\r\n",
        ];

        for (position, reply) in small.iter().enumerate() {
            for sent in 1..=reply.len() {
                let mut replies = Replies::default();
                replies.open.extend((small.concat() + &large).bytes());
                replies.seal();
                replies.open.extend(b"-ERR last\r\n");
                replies.consume(small[..position].concat().len() + sent);

                assert_eq!(replies.drop_unsent(), small.len() - position + 1);
                assert_eq!(replies.unsent(), &reply.as_bytes()[sent..]);
            }
        }
    }
}
