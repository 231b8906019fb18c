//! Splits a fuzzer input into pieces, and provides a fake socket that returns short reads.

use std::io::{self, Read, Write};

/// Separates two pieces of an input. Unlike a length prefix, a separator stays valid when the
/// fuzzer inserts or removes bytes.
const SEPARATOR: &[u8] = b"\xfe|\xfd";

/// The pieces of `input`. There is at least one.
pub(crate) fn pieces(input: &[u8]) -> Vec<&[u8]> {
    let mut pieces = Vec::new();
    let mut begin = 0;
    for end in memchr::memmem::find_iter(input, SEPARATOR) {
        pieces.push(&input[begin..end]);
        begin = end + SEPARATOR.len();
    }
    pieces.push(&input[begin..]);
    pieces
}

/// Builds an input from the selector bytes `choices`, which tell the target what to do, followed by
/// `pieces`.
pub(crate) fn joined(choices: &[u8], pieces: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let pieces: Vec<&[u8]> = pieces.iter().map(AsRef::as_ref).collect();
    [choices, &pieces.join(SEPARATOR)].concat()
}

/// The element of `choices` that `byte` selects.
pub(crate) fn choose<T>(choices: &[T], byte: u8) -> &T {
    &choices[usize::from(byte) % choices.len()]
}

/// A fake connection that returns at most `read_bytes_max` bytes per read.
pub(crate) struct Socket<'a> {
    unread: &'a [u8],
    read_bytes_max: usize,
    pub(crate) written: Vec<u8>,
}

impl<'a> Socket<'a> {
    pub(crate) fn new(unread: &'a [u8], read_bytes_max: usize) -> Self {
        Self { unread, read_bytes_max, written: Vec::new() }
    }
}

impl Read for Socket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = buffer.len().min(self.read_bytes_max);
        self.unread.read(&mut buffer[..len])
    }
}

impl Write for Socket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.written.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Encodes a command as a RESP array, as a client library does.
pub(crate) fn resp_array(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words.iter().map(AsRef::as_ref) {
        bytes.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    bytes
}
