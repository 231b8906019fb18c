//! Bytes into commands: RESP arrays of bulk strings, and inline commands (plain lines).
//!
//! Bytes may come in pieces of any size; the commands are the same. Memory grows with the bytes that have
//! come, never with a length that is only announced. Every length has a limit, and a smaller one before a
//! client is authenticated.

use std::ops::Range;

use crate::service::messages::REQUEST_BYTES_MAX;
use oarlock_keyspace::VALUE_BYTES_MAX;
pub use oarlock_keyspace::commands::spec::Words;
use oarlock_keyspace::parse_integer;

/// About how many bytes a command takes in memory.
pub(super) fn bytes_of(words: &Words) -> usize {
    words.iter().map(|word| word.len() + 32).sum()
}

/// How large commands may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseLimits {
    /// The most words of one command.
    pub words_max: usize,
    /// The longest word, in bytes.
    pub word_bytes_max: usize,
    /// The longest command, in bytes as they come.
    pub command_bytes_max: usize,
}

impl ParseLimits {
    /// For authenticated clients.
    pub const NORMAL: Self = Self {
        words_max: 1 << 20,
        word_bytes_max: VALUE_BYTES_MAX,
        command_bytes_max: REQUEST_BYTES_MAX,
    };
    /// For clients that have not given the password.
    pub const UNAUTHENTICATED: Self =
        Self { words_max: 10, word_bytes_max: 16 << 10, command_bytes_max: 64 << 10 };
}

/// A word longer than this is a protocol error, in bytes, as in Redis. Shorter ones that are too long for a command here are
/// skipped, so that the client gets an error for that command alone.
const SKIPPED_BYTES_MAX: usize = 512 << 20;

/// The longest line: an inline command, or a length.
const LINE_BYTES_MAX: usize = 64 << 10;

/// A buffer that has grown past this is given back when little is left in it, in bytes.
const BUFFER_BYTES_KEPT: usize = 64 << 10;

/// The bytes are not RESP, or too many. Nothing behind them can be understood.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Protocol error: {0}")]
pub struct ProtocolError(String);

impl From<&str> for ProtocolError {
    fn from(what: &str) -> Self {
        Self(what.to_owned())
    }
}

/// What the parser found.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    Command(Words),
    /// A command that is too large, for this reason. The rest of it is skipped when it comes.
    TooLarge(&'static str),
}

/// Takes bytes, gives commands.
#[derive(Debug)]
pub struct Parser {
    limits: ParseLimits,
    buffer: Vec<u8>,
    /// Where the bytes not yet understood begin.
    at: usize,
    /// How many of them are known to hold no end of line.
    scanned: usize,
    /// How many bytes have come in all, and how many of them were in front of the last command.
    fed: u64,
    begun: u64,
    partial: Option<Partial>,
    skipped: Option<Skipped>,
}

/// What is still to be skipped of a command that is too large.
#[derive(Clone, Copy, Debug)]
struct Skipped {
    /// How many words are to come, with the one that has begun.
    words: usize,
    /// How many bytes of that one.
    bytes: usize,
}

/// An array of which some is still to come.
#[derive(Debug)]
struct Partial {
    words: Words,
    missing: usize,
    /// The length of the next word, once its line has come.
    word_len: Option<usize>,
    bytes: usize,
}

/// The result of reading the next word of an array.
enum Word {
    Taken,
    Missing,
    /// The command is too large, for this reason; the word has so many bytes.
    TooLarge(&'static str, usize),
}

impl Parser {
    /// A parser at the beginning of a connection.
    pub fn new(limits: ParseLimits) -> Self {
        let (buffer, partial, skipped) = (Vec::new(), None, None);
        Self { limits, buffer, at: 0, scanned: 0, fed: 0, begun: 0, partial, skipped }
    }

    /// Changes the limits, from the next length on.
    pub fn set_limits(&mut self, limits: ParseLimits) {
        self.limits = limits;
    }

    /// Takes more bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.make_room();
        self.buffer.extend_from_slice(bytes);
        self.fed += bytes.len() as u64;
    }

    /// Forgets the bytes of commands that were parsed, unless more bytes than those would have to be moved.
    fn make_room(&mut self) {
        if self.at == 0 || self.at < self.unread_bytes() {
            return;
        }
        self.buffer.drain(..self.at);
        self.at = 0;
        if self.buffer.capacity() > BUFFER_BYTES_KEPT.max(4 * self.buffer.len()) {
            self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        }
    }

    /// How many bytes have come in all.
    pub(super) fn fed(&self) -> u64 {
        self.fed
    }

    /// How many of them are in front of the next command.
    pub(super) fn next_begins(&self) -> u64 {
        if self.partial.is_some() { self.begun } else { self.fed - self.unread_bytes() as u64 }
    }

    /// How many of them were in front of the last command.
    pub(super) fn begun(&self) -> u64 {
        self.begun
    }

    /// How much is kept here, in bytes: what has come, and the words of a command that is not complete.
    pub(super) fn kept_bytes(&self) -> usize {
        let of_partial = |partial: &Partial| {
            partial.bytes - partial.word_len.unwrap_or(0) + size_of_val(&*partial.words)
        };
        self.unread_bytes() + self.partial.as_ref().map_or(0, of_partial)
    }

    /// How many bytes have come that are in no command yet.
    pub(super) fn unread_bytes(&self) -> usize {
        self.buffer.len() - self.at
    }

    /// The next complete command, if there is one; never an empty one. After an error the
    /// connection is of no further use.
    pub fn next_command(&mut self) -> Result<Option<Words>, ProtocolError> {
        match self.next()? {
            Some(Parsed::Command(words)) => Ok(Some(words)),
            Some(Parsed::TooLarge(reason)) => Err(reason.into()),
            None => Ok(None),
        }
    }

    /// The same, but a command that is too large is no error.
    pub(super) fn next(&mut self) -> Result<Option<Parsed>, ProtocolError> {
        loop {
            if !self.skip()? {
                self.make_room();
                return Ok(None);
            }
            if self.partial.is_some() {
                return self.next_of_array();
            }
            self.begun = self.next_begins();
            match self.buffer.get(self.at) {
                None => {
                    self.make_room();
                    return Ok(None);
                }
                Some(b'*') => {
                    let Some(line) = self.line("too big mbulk count string")? else {
                        return Ok(None);
                    };
                    self.begin_array(parse_integer(&self.buffer[line.start + 1..line.end]))?;
                }
                Some(_) => {
                    let Some(line) = self.line("too big inline request")? else {
                        return Ok(None);
                    };
                    let words = split(&self.buffer[line]).ok_or("unbalanced quotes in request")?;
                    if !words.is_empty() {
                        return Ok(Some(Parsed::Command(words)));
                    }
                }
            }
        }
    }

    fn begin_array(&mut self, count: Option<i64>) -> Result<(), ProtocolError> {
        let count = count.ok_or("invalid multibulk length")?;
        // Empty and null arrays are skipped.
        let Ok(missing @ 1..) = usize::try_from(count) else { return Ok(()) };
        if missing > self.limits.words_max {
            return Err("invalid multibulk length".into());
        }
        self.partial = Some(Partial { words: Words::new(), missing, word_len: None, bytes: 0 });
        Ok(())
    }

    /// Skips the rest of a command that was too large; false if some of it has not come yet.
    fn skip(&mut self) -> Result<bool, ProtocolError> {
        while let Some(Skipped { words, bytes }) = self.skipped {
            let here = bytes.min(self.unread_bytes());
            self.at += here;
            self.skipped = Some(Skipped { words, bytes: bytes - here });
            if here < bytes {
                return Ok(false);
            }
            self.skipped = match words {
                1 => None,
                _ => match self.word_len()? {
                    Some(len) => Some(Skipped { words: words - 1, bytes: len + 2 }),
                    None => return Ok(false),
                },
            };
        }
        Ok(true)
    }

    fn next_of_array(&mut self) -> Result<Option<Parsed>, ProtocolError> {
        let mut partial = self.partial.take().expect("the caller looked");
        while partial.missing > 0 {
            match self.next_word(&mut partial)? {
                Word::Taken => {}
                Word::Missing => {
                    self.partial = Some(partial);
                    return Ok(None);
                }
                Word::TooLarge(reason, len) => {
                    self.skipped = Some(Skipped { words: partial.missing, bytes: len + 2 });
                    return Ok(Some(Parsed::TooLarge(reason)));
                }
            }
        }
        Ok(Some(Parsed::Command(partial.words)))
    }

    /// Adds one word to `partial`, if it has come and there is room.
    fn next_word(&mut self, partial: &mut Partial) -> Result<Word, ProtocolError> {
        let len = if let Some(len) = partial.word_len {
            len
        } else {
            let Some(len) = self.word_len()? else { return Ok(Word::Missing) };
            if len > self.limits.word_bytes_max {
                return Ok(Word::TooLarge("invalid bulk length", len));
            }
            // The lines count as well: an empty word takes memory, too.
            partial.bytes = partial.bytes.saturating_add(len + b"$0\r\n\r\n".len());
            if partial.bytes > self.limits.command_bytes_max {
                return Ok(Word::TooLarge("command too large", len));
            }
            partial.word_len = Some(len);
            len
        };
        let rest = &self.buffer[self.at..];
        if rest.len() < len + 2 {
            return Ok(Word::Missing);
        }
        if rest[len..len + 2] != *b"\r\n" {
            return Err("expected CRLF behind a bulk string".into());
        }
        partial.words.push(rest[..len].into());
        partial.missing -= 1;
        partial.word_len = None;
        self.at += len + 2;
        Ok(Word::Taken)
    }

    /// The length of the next word, if its line has come.
    fn word_len(&mut self) -> Result<Option<usize>, ProtocolError> {
        match self.buffer.get(self.at) {
            None => return Ok(None),
            Some(b'$') => {}
            Some(&other) => {
                let shown = char::from(other).escape_default();
                return Err(ProtocolError(format!("expected '$', got '{shown}'")));
            }
        }
        let Some(line) = self.line("too big bulk count string")? else { return Ok(None) };
        let len = parse_integer(&self.buffer[line.start + 1..line.end])
            .and_then(|len| usize::try_from(len).ok());
        let len = len.filter(|len| *len <= SKIPPED_BYTES_MAX);
        Ok(Some(len.ok_or("invalid bulk length")?))
    }

    /// Where the next line without its end is in the buffer, if it has come.
    fn line(&mut self, too_long: &str) -> Result<Option<Range<usize>>, ProtocolError> {
        let rest = &self.buffer[self.at..];
        let within = &rest[..rest.len().min(LINE_BYTES_MAX)];
        let Some(end) = within[self.scanned..].iter().position(|byte| *byte == b'\n') else {
            self.scanned = within.len();
            return if within.len() < LINE_BYTES_MAX { Ok(None) } else { Err(too_long.into()) };
        };
        let end = self.scanned + end;
        let line_len = rest[..end].strip_suffix(b"\r").map_or(end, <[u8]>::len);
        let line = self.at..self.at + line_len;
        self.at += end + 1;
        self.scanned = 0;
        Ok(Some(line))
    }
}

/// The words of `line`; `None` if a quote is not closed, or not at the end of its word.
pub(super) fn split(line: &[u8]) -> Option<Words> {
    let mut words = Words::new();
    let mut rest = line;
    loop {
        rest = rest.trim_ascii_start();
        if rest.is_empty() {
            return Some(words);
        }
        let (word, behind) = next_word(rest)?;
        words.push(word.into());
        rest = behind;
    }
}

fn next_word(mut rest: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut word = Vec::new();
    loop {
        match rest {
            [] => return Some((word, rest)),
            [blank, ..] if blank.is_ascii_whitespace() || *blank == 0 => {
                return Some((word, &rest[1..]));
            }
            [quote @ (b'"' | b'\''), inside @ ..] => {
                let behind = quoted(*quote, inside, &mut word)?;
                let ends_word = behind.first().is_none_or(u8::is_ascii_whitespace);
                return ends_word.then_some((word, behind));
            }
            [byte, behind @ ..] => {
                word.push(*byte);
                rest = behind;
            }
        }
    }
}

/// Adds what is before the closing quote to `word`; what is behind it.
fn quoted<'a>(quote: u8, mut rest: &'a [u8], word: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (&byte, behind) = rest.split_first()?;
        rest = behind;
        if byte == quote {
            return Some(rest);
        }
        if byte != b'\\' {
            word.push(byte);
            continue;
        }
        match (quote, rest) {
            (b'"', [b'x', high, low, behind @ ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                word.push(hex(*high) << 4 | hex(*low));
                rest = behind;
            }
            (b'"', [escaped, behind @ ..]) => {
                word.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => *other,
                });
                rest = behind;
            }
            (b'\'', [b'\'', behind @ ..]) => {
                word.push(b'\'');
                rest = behind;
            }
            _ => word.push(b'\\'),
        }
    }
}

fn hex(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        _ => (digit | 0x20) - b'a' + 10,
    }
}

#[cfg(test)]
mod tests;
