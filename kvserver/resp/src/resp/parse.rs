//! Parses commands: RESP arrays of bulk strings, and inline commands (plain lines).
//!
//! The result does not depend on how the input is split into pieces. Memory grows with the bytes
//! received, never with a length that the client has only announced. Every length has a limit,
//! which is smaller until the client has authenticated.
//!
//! As in Redis, a command's name counts as its first argument.

mod inline;

use std::ops::Range;

use oarlock_keyspace::{DUMP_OVERHEAD_BYTES, VALUE_BYTES_MAX};

use crate::error::REQUEST_BYTES_MAX;
use oarlock_keyspace::commands::Arguments;
use oarlock_keyspace::{Bytes, SizeLimits, parse_integer};

/// The approximate memory that an argument takes besides its content.
const ARGUMENT_OVERHEAD_BYTES: usize = 32;

/// The approximate memory that a command takes, in bytes.
pub(super) fn memory_bytes(arguments: &Arguments) -> usize {
    arguments.iter().map(|argument| argument.len() + ARGUMENT_OVERHEAD_BYTES).sum()
}

/// Limits on the size of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParseLimits {
    /// The most arguments of one command, including its name.
    pub words_max: usize,
    /// The longest argument, in bytes.
    pub word_bytes_max: usize,
    /// The longest command, in bytes on the wire.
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

    /// For the authenticated clients of a store with these `limits`.
    pub(super) fn of(limits: &SizeLimits) -> Self {
        Self {
            words_max: Self::NORMAL
                .words_max
                .max(limits.request_bytes / (2 * ARGUMENT_OVERHEAD_BYTES)),
            word_bytes_max: limits.value_bytes,
            command_bytes_max: limits.request_bytes,
        }
    }
}

/// A longer argument is a protocol error, as in Redis. An argument up to this length that exceeds
/// the [`ParseLimits`] is skipped, so that only its own command fails.
const SKIPPED_BYTES_MAX: usize = 512 << 20;

/// The longest line: an inline command, or the header of an array or a bulk string.
const LINE_BYTES_MAX: usize = 64 << 10;

/// A buffer that is mostly empty shrinks to this capacity.
const BUFFER_BYTES_KEPT: usize = 1 << 10;

/// A command gets room for at most this many arguments before they have arrived.
const RESERVED_ARGUMENTS_MAX: usize = 16;

const CRLF: &[u8] = b"\r\n";

/// The least that an argument takes on the wire besides its content.
const ARGUMENT_FRAMING_BYTES: usize = b"$0\r\n\r\n".len();

/// The input is not RESP, or exceeds a limit. The input after it cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Protocol error: {0}")]
pub struct ProtocolError(String);

impl From<&str> for ProtocolError {
    fn from(reason: &str) -> Self {
        Self(reason.to_owned())
    }
}

/// The limit that a command exceeds. Too many arguments are a [`ProtocolError`] instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TooLarge {
    /// [`ParseLimits::word_bytes_max`].
    Argument,
    /// [`ParseLimits::command_bytes_max`].
    Command,
}

impl TooLarge {
    /// The error for a client that may not continue after such a command.
    pub(super) fn protocol_error(self) -> ProtocolError {
        match self {
            Self::Argument => "invalid bulk length".into(),
            Self::Command => "command too large".into(),
        }
    }
}

/// The next item in the input.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Parsed {
    Command(Arguments),
    /// A command that exceeds a limit. The parser skips the rest of it as it arrives.
    TooLarge(TooLarge),
}

/// An incremental parser: [`feed`](Self::feed) it bytes, and take commands from
/// [`next_command`](Self::next_command).
#[derive(Debug)]
pub struct Parser {
    limits: ParseLimits,
    buffer: Vec<u8>,
    /// The offset in `buffer` of the first unparsed byte.
    at: usize,
    /// How many unparsed bytes have already been searched for a line break, without finding one.
    scanned: usize,
    /// The number of bytes fed since the connection began.
    fed: u64,
    /// The offset in the connection's input at which the latest command began.
    begun: u64,
    partial: Option<PartialCommand>,
    skipping: Option<Skipping>,
}

/// The remainder of a command that is too large.
#[derive(Clone, Copy, Debug)]
struct Skipping {
    /// The arguments left to skip, including the current one.
    arguments: usize,
    /// The bytes left to skip of the current argument, including its CRLF.
    bytes: usize,
}

/// An array whose arguments have not all arrived.
#[derive(Debug)]
pub(super) struct PartialCommand {
    pub(super) arguments: Arguments,
    /// The number of arguments that are still to be parsed.
    missing: usize,
    /// The length of the next argument, once its header has been parsed.
    next_len: Option<usize>,
    /// The size on the wire of all arguments whose headers have been parsed.
    pub(super) bytes: usize,
}

impl PartialCommand {
    /// The size of the arguments whose headers are still to come, if they are like the earlier ones.
    pub(super) fn guess_further_bytes(&self) -> usize {
        let arriving = usize::from(self.next_len.is_some());
        let mean_bytes = self.bytes / (self.arguments.len() + arriving).max(1);
        mean_bytes.saturating_mul(self.missing - arriving)
    }
}

/// How many bytes the argument after the `earlier` ones may have beyond the size limit. This is 0 except for the
/// payload of `RESTORE`, which must be able to hold the longest value plus the overhead of `DUMP`.
fn extra_bytes_allowed(earlier: &[Bytes]) -> usize {
    match earlier {
        [name, _key, _time]
            if name.eq_ignore_ascii_case(b"RESTORE")
                || name.eq_ignore_ascii_case(b"RESTORE-ASKING") =>
        {
            DUMP_OVERHEAD_BYTES
        }
        _ => 0,
    }
}

/// Whether a parser with the argument limit `bytes_max` would have refused one of `arguments`.
pub(super) fn has_oversized_argument(arguments: &[Bytes], bytes_max: usize) -> bool {
    let mut numbered = arguments.iter().enumerate();
    numbered.any(|(at, it)| it.len() > bytes_max + extra_bytes_allowed(&arguments[..at]))
}

/// The result of parsing the next argument of an array.
enum ArgumentStatus {
    Complete,
    NeedsInput,
    /// The argument, which has `len` bytes, makes the command exceed `limit`.
    TooLarge {
        limit: TooLarge,
        len: usize,
    },
}

impl Parser {
    /// A parser for a new connection.
    pub fn new(limits: ParseLimits) -> Self {
        Self {
            limits,
            buffer: Vec::new(),
            at: 0,
            scanned: 0,
            fed: 0,
            begun: 0,
            partial: None,
            skipping: None,
        }
    }

    /// Sets the limits for all lengths that are parsed from now on.
    pub fn set_limits(&mut self, limits: ParseLimits) {
        self.limits = limits;
    }

    /// Appends bytes to the input.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.compact();
        // Spare capacity counts as the client's memory, so the buffer grows by a quarter at a time.
        if self.buffer.capacity() - self.buffer.len() < bytes.len() {
            self.buffer.reserve_exact(bytes.len().max(self.buffer.len() / 4));
        }
        self.buffer.extend_from_slice(bytes);
        self.fed += bytes.len() as u64;
    }

    /// Drops the parsed bytes from the buffer, unless that would move more bytes than it frees.
    fn compact(&mut self) {
        if self.at == 0 || self.at < self.unread_bytes() {
            return;
        }
        self.buffer.drain(..self.at);
        self.at = 0;

        let is_mostly_empty = self.buffer.capacity() > 4 * self.buffer.len();
        if is_mostly_empty && self.buffer.capacity() > BUFFER_BYTES_KEPT {
            self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        }
    }

    /// The number of bytes fed since the connection began.
    pub(super) fn fed(&self) -> u64 {
        self.fed
    }

    /// The offset in the connection's input at which the next command to be returned begins.
    pub(super) fn next_begins(&self) -> u64 {
        if self.partial.is_some() { self.begun } else { self.fed - self.unread_bytes() as u64 }
    }

    /// The offset in the connection's input at which the latest command began.
    pub(super) fn begun(&self) -> u64 {
        self.begun
    }

    /// The memory held for unparsed input and for an incomplete command, in bytes.
    pub(super) fn kept_bytes(&self) -> usize {
        let partial_bytes = self.partial.as_ref().map_or(0, |partial| {
            // The next argument is only announced. The part that has arrived is unparsed input.
            let parsed_bytes = partial.bytes - partial.next_len.unwrap_or(0);
            parsed_bytes + partial.arguments.capacity() * ARGUMENT_OVERHEAD_BYTES
        });
        self.buffer.capacity() + partial_bytes
    }

    /// Whether a command has begun, and has not arrived in full.
    pub(super) fn is_within_command(&self) -> bool {
        self.partial.is_some() || self.unread_bytes() > 0
    }

    /// The command that is arriving.
    pub(super) fn partial_command(&self) -> Option<&PartialCommand> {
        self.partial.as_ref()
    }

    /// The offset in the connection's input and the length of the argument that is arriving.
    pub(super) fn awaited_argument(&self) -> Option<(u64, usize)> {
        let len = self.partial.as_ref()?.next_len?;
        Some((self.fed - self.unread_bytes() as u64, len))
    }

    /// Switches to a mode that only finds the ends of commands: no argument is kept, and every RESP
    /// array is returned as too large. Returns true if a partly parsed command was dropped, which
    /// [`next`](Self::next) will therefore not return.
    pub(super) fn skip_all(&mut self) -> bool {
        self.limits = ParseLimits { word_bytes_max: 0, command_bytes_max: 0, ..self.limits };
        let Some(partial) = &mut self.partial else { return false };
        partial.arguments = Arguments::new();
        let Some(len) = partial.next_len else { return false };

        self.skipping = Some(Skipping { arguments: partial.missing, bytes: len + CRLF.len() });
        self.partial = None;
        true
    }

    /// How many of the bytes that were fed have been parsed.
    pub(super) fn parsed_bytes(&self) -> u64 {
        self.fed() - self.unread_bytes() as u64
    }

    /// The number of bytes that have been fed but not parsed.
    pub(super) fn unread_bytes(&self) -> usize {
        self.buffer.len() - self.at
    }

    /// The next complete command, or `None` if more input is needed. A command is never empty.
    /// After an error the connection must be closed.
    pub fn next_command(&mut self) -> Result<Option<Arguments>, ProtocolError> {
        match self.next()? {
            Some(Parsed::Command(arguments)) => Ok(Some(arguments)),
            Some(Parsed::TooLarge(limit)) => Err(limit.protocol_error()),
            None => Ok(None),
        }
    }

    /// Like [`next_command`](Self::next_command), but parsing can continue after a command that is
    /// too large.
    pub(super) fn next(&mut self) -> Result<Option<Parsed>, ProtocolError> {
        let parsed = self.parse_next();
        let is_exhausted = matches!(parsed, Ok(None)) || self.unread_bytes() == 0;
        if is_exhausted || self.at > LINE_BYTES_MAX {
            self.compact();
        }
        parsed
    }

    fn parse_next(&mut self) -> Result<Option<Parsed>, ProtocolError> {
        loop {
            if !self.finish_skipping()? {
                return Ok(None);
            }
            if let Some(partial) = self.partial.take() {
                return self.continue_array(partial);
            }

            self.begun = self.next_begins();
            match self.buffer.get(self.at) {
                None => return Ok(None),
                Some(b'*') => {
                    let Some(count) = self.take_header("too big mbulk count string")? else {
                        return Ok(None);
                    };
                    if let Some(partial) = self.begin_array(count)? {
                        return self.continue_array(partial);
                    }
                }
                Some(_) => {
                    let Some(line) = self.take_line("too big inline request")? else {
                        return Ok(None);
                    };
                    let arguments = inline::split(&self.buffer[line]);
                    let arguments = arguments.ok_or("unbalanced quotes in request")?;
                    if !arguments.is_empty() {
                        return Ok(Some(Parsed::Command(arguments)));
                    }
                }
            }
        }
    }

    /// Consumes a line such as `*3` or `$5`, if all of it has arrived. Returns its number, if it has one.
    #[inline]
    #[expect(clippy::option_option, reason = "a missing line and a wrong one")]
    fn take_header(&mut self, too_long: &str) -> Result<Option<Option<i64>>, ProtocolError> {
        let digit = |byte: &u8| i64::from(byte - b'0');
        let (number, len) = match &self.buffer[self.at..] {
            [_, ones @ b'0'..=b'9', b'\r', b'\n', ..] => (digit(ones), 4),
            [_, tens @ b'1'..=b'9', ones @ b'0'..=b'9', b'\r', b'\n', ..] => {
                (10 * digit(tens) + digit(ones), 5)
            }
            _ => {
                let line = self.take_line(too_long)?;
                return Ok(line.map(|line| parse_integer(&self.buffer[line][1..])));
            }
        };
        self.at += len;
        self.scanned = 0;
        Ok(Some(Some(number)))
    }

    /// Begins a command of `count` arguments. Empty and null arrays are ignored.
    fn begin_array(&self, count: Option<i64>) -> Result<Option<PartialCommand>, ProtocolError> {
        let count = count.ok_or("invalid multibulk length")?;
        let Ok(missing @ 1..) = usize::try_from(count) else { return Ok(None) };
        if missing > self.limits.words_max {
            return Err("invalid multibulk length".into());
        }

        let arguments = Arguments::with_capacity(missing.min(RESERVED_ARGUMENTS_MAX));
        Ok(Some(PartialCommand { arguments, missing, next_len: None, bytes: 0 }))
    }

    /// Skips the remainder of a command that was too large, if there is one. Returns false if more
    /// of that command is still to arrive.
    fn finish_skipping(&mut self) -> Result<bool, ProtocolError> {
        while let Some(Skipping { arguments, bytes }) = self.skipping {
            let available = bytes.min(self.unread_bytes());
            self.at += available;
            self.skipping = Some(Skipping { arguments, bytes: bytes - available });
            if available < bytes {
                return Ok(false);
            }

            if arguments == 1 {
                self.skipping = None;
            } else {
                let Some(len) = self.take_bulk_header()? else { return Ok(false) };
                self.skipping =
                    Some(Skipping { arguments: arguments - 1, bytes: len + CRLF.len() });
            }
        }
        Ok(true)
    }

    /// Parses the arguments of the `partial` command, as far as they have arrived.
    fn continue_array(
        &mut self,
        mut partial: PartialCommand,
    ) -> Result<Option<Parsed>, ProtocolError> {
        while partial.missing > 0 {
            match self.take_argument(&mut partial)? {
                ArgumentStatus::Complete => {}
                ArgumentStatus::NeedsInput => {
                    self.partial = Some(partial);
                    return Ok(None);
                }
                ArgumentStatus::TooLarge { limit, len } => {
                    let bytes = len + CRLF.len();
                    self.skipping = Some(Skipping { arguments: partial.missing, bytes });
                    return Ok(Some(Parsed::TooLarge(limit)));
                }
            }
        }
        Ok(Some(Parsed::Command(partial.arguments)))
    }

    /// Adds the next argument to `partial`, if all of it has arrived and it is within the limits.
    fn take_argument(
        &mut self,
        partial: &mut PartialCommand,
    ) -> Result<ArgumentStatus, ProtocolError> {
        let len = if let Some(len) = partial.next_len {
            len
        } else {
            let Some(len) = self.take_bulk_header()? else { return Ok(ArgumentStatus::NeedsInput) };
            if len > self.limits.word_bytes_max + extra_bytes_allowed(&partial.arguments) {
                return Ok(ArgumentStatus::TooLarge { limit: TooLarge::Argument, len });
            }
            // The framing counts too, since even an empty argument takes memory.
            partial.bytes = partial.bytes.saturating_add(len + ARGUMENT_FRAMING_BYTES);
            if partial.bytes > self.limits.command_bytes_max {
                return Ok(ArgumentStatus::TooLarge { limit: TooLarge::Command, len });
            }
            partial.next_len = Some(len);
            len
        };

        let unparsed = &self.buffer[self.at..];
        let Some(terminator) = unparsed.get(len..len + CRLF.len()) else {
            return Ok(ArgumentStatus::NeedsInput);
        };
        if terminator != CRLF {
            return Err("expected CRLF behind a bulk string".into());
        }

        partial.arguments.push(unparsed[..len].into());
        partial.missing -= 1;
        partial.next_len = None;
        self.at += len + CRLF.len();
        Ok(ArgumentStatus::Complete)
    }

    /// Consumes the header of a bulk string and returns its length, if the header has arrived.
    #[inline]
    fn take_bulk_header(&mut self) -> Result<Option<usize>, ProtocolError> {
        match self.buffer.get(self.at) {
            None => return Ok(None),
            Some(b'$') => {}
            Some(&other) => {
                let shown = char::from(other).escape_default();
                return Err(ProtocolError(format!("expected '$', got '{shown}'")));
            }
        }

        let Some(len) = self.take_header("too big bulk count string")? else { return Ok(None) };
        match len.map(usize::try_from) {
            Some(Ok(len @ ..=SKIPPED_BYTES_MAX)) => Ok(Some(len)),
            _ => Err("invalid bulk length".into()),
        }
    }

    /// Consumes the next line, if all of it has arrived. Returns its range in the buffer, without
    /// the line break. A line that exceeds [`LINE_BYTES_MAX`] fails with the message `too_long`.
    fn take_line(&mut self, too_long: &str) -> Result<Option<Range<usize>>, ProtocolError> {
        let unparsed = &self.buffer[self.at..];
        let window = &unparsed[..unparsed.len().min(LINE_BYTES_MAX)];
        let Some(distance) = window[self.scanned..].iter().position(|byte| *byte == b'\n') else {
            self.scanned = window.len();
            return if window.len() < LINE_BYTES_MAX { Ok(None) } else { Err(too_long.into()) };
        };

        let newline = self.scanned + distance;
        let line_len = unparsed[..newline].strip_suffix(b"\r").map_or(newline, <[u8]>::len);
        let line = self.at..self.at + line_len;
        self.at += newline + 1;
        self.scanned = 0;
        Ok(Some(line))
    }
}

#[cfg(test)]
mod tests;
