//! Buffers the input of a client that keeps sending without reading its replies.
//!
//! Many clients send a whole pipeline before they read the first reply, and would deadlock if the
//! node stopped reading. The input is stored in fixed-size pieces, so that it never has to be
//! moved, and its memory is freed as the commands are executed.

use std::collections::VecDeque;

const PIECE_BYTES: usize = 64 << 10;

/// Received bytes that the parser has not seen yet.
#[derive(Default)]
pub(super) struct Backlog {
    pieces: VecDeque<Vec<u8>>,
    len: usize,
}

impl Backlog {
    pub(super) fn push(&mut self, mut bytes: &[u8]) {
        self.len += bytes.len();
        if let Some(last) = self.pieces.back_mut() {
            let (fitting, rest) = bytes.split_at(bytes.len().min(PIECE_BYTES - last.len()));
            last.extend_from_slice(fitting);
            bytes = rest;
        }
        for part in bytes.chunks(PIECE_BYTES) {
            let mut piece = Vec::with_capacity(PIECE_BYTES);
            piece.extend_from_slice(part);
            self.pieces.push_back(piece);
        }
    }

    /// Takes the oldest piece.
    pub(super) fn pop(&mut self) -> Option<Vec<u8>> {
        let piece = self.pieces.pop_front()?;
        self.len -= piece.len();
        if self.pieces.is_empty() {
            self.pieces.shrink_to_fit();
        }
        Some(piece)
    }

    /// The number of bytes.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// The memory that the pieces take, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        self.pieces.len() * PIECE_BYTES
    }
}
