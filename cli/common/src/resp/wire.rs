//! The bytes of commands and replies.

use std::io::Write as _;

/// Appends the command with these `words` to `out`.
#[inline]
pub fn encode(words: &[&[u8]], out: &mut Vec<u8>) {
    // Writing to memory does not fail.
    _ = write!(out, "*{}\r\n", words.len());
    for word in words {
        _ = write!(out, "${}\r\n", word.len());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

/// A command as it is sent.
#[derive(Clone)]
pub struct Command(Vec<u8>);

impl Command {
    pub fn new(words: &[&[u8]]) -> Self {
        /// A word's length and line breaks take at most this.
        const FRAME_BYTES: usize = 16;

        let len: usize = words.iter().map(|word| word.len() + FRAME_BYTES).sum();
        let mut bytes = Vec::with_capacity(len + FRAME_BYTES);
        encode(words, &mut bytes);
        Self(bytes)
    }

    /// A command whose words have no spaces in them.
    pub fn from_text(text: &str) -> Self {
        Self::new(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// The command's name. In the RESP encoding it is the third line, after the number of words and the length of the
    /// name.
    pub fn name(&self) -> &[u8] {
        self.bytes().split(|byte| *byte == b'\n').nth(2).unwrap_or_default().trim_ascii_end()
    }
}

/// What the first line of a reply says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header<'a> {
    Status(&'a str),
    Error(&'a str),
    Integer(i64),
    Null,
    /// This many bytes follow, and then a line break.
    Bulk(u64),
    /// This many replies follow.
    Array(u64),
}

impl<'a> Header<'a> {
    /// Parses a `line` without its line break. `None` if no reply begins like that.
    #[inline]
    pub fn parse(line: &'a str) -> Option<Self> {
        match line.split_at_checked(1)? {
            ("+", text) => Some(Self::Status(text)),
            ("-", text) => Some(Self::Error(text)),
            (":", number) => number.parse().ok().map(Self::Integer),
            ("$" | "*", "-1") | ("_", _) => Some(Self::Null),
            ("$", len) => len.parse().ok().map(Self::Bulk),
            ("*", count) => count.parse().ok().map(Self::Array),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_gives_the_type_of_a_reply() {
        let headers = [
            ("+OK", Header::Status("OK")),
            ("-ERR no", Header::Error("ERR no")),
            (":-2", Header::Integer(-2)),
            ("$-1", Header::Null),
            ("*-1", Header::Null),
            ("_", Header::Null),
            ("$0", Header::Bulk(0)),
            ("*3", Header::Array(3)),
        ];
        for (line, header) in headers {
            assert_eq!(Header::parse(line), Some(header), "{line}");
        }
        for line in ["", "?", "é", ":", "$x", "$-2", "*-2", "HTTP/1.1 400 Bad Request"] {
            assert_eq!(Header::parse(line), None, "{line}");
        }
    }
}
