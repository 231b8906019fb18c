//! A blocking connection to a Redis server or to a node.

use std::io::{self, BufRead, BufReader, ErrorKind, Read as _, Write as _};
use std::time::Duration;

use oarlock_rpc::tcp::Stream;

use super::reply::Reply;
use super::wire::{Command, Header};

const BUFFER_BYTES: usize = 256 << 10;
const LINE_BYTES_MAX: u64 = 64 << 10;
const NESTING_MAX: usize = 8;

pub struct Connection(BufReader<Stream>);

impl Connection {
    /// A read or a write fails if the server is silent for `silence_max`.
    pub(crate) fn new(stream: Stream, silence_max: Duration) -> io::Result<Self> {
        stream.socket().set_read_timeout(Some(silence_max))?;
        stream.socket().set_write_timeout(Some(silence_max))?;
        Ok(Self(BufReader::with_capacity(BUFFER_BYTES, stream)))
    }

    pub fn send<'c>(&mut self, commands: impl IntoIterator<Item = &'c Command>) -> io::Result<()> {
        let commands: Vec<&[u8]> = commands.into_iter().map(Command::bytes).collect();
        self.0.get_mut().write_all(&commands.concat()).map_err(name_silence)?;
        self.0.get_mut().flush()
    }

    /// Sends one command whose words have no spaces in them, and returns its reply.
    pub fn ask(&mut self, text: &str) -> io::Result<Reply> {
        self.send([&Command::from_text(text)])?;
        self.reply()
    }

    pub fn reply(&mut self) -> io::Result<Reply> {
        self.nested_reply(0)
    }

    fn nested_reply(&mut self, depth: usize) -> io::Result<Reply> {
        let line = self.line()?;
        Ok(match Header::parse(&line) {
            Some(Header::Status(text)) => Reply::Status(text.to_owned()),
            Some(Header::Error(text)) => Reply::Error(text.to_owned()),
            Some(Header::Integer(number)) => Reply::Integer(number),
            Some(Header::Null) => Reply::Null,
            Some(Header::Bulk(len)) => {
                let mut bytes = Vec::with_capacity(len.min(BUFFER_BYTES as u64) as usize);
                self.input().take(len).read_to_end(&mut bytes).map_err(name_silence)?;
                self.line()?;
                Reply::Bulk(bytes)
            }
            Some(Header::Array(count)) if depth < NESTING_MAX => {
                let items = (0..count).map(|_| self.nested_reply(depth + 1));
                Reply::Array(items.collect::<Result<_, _>>()?)
            }
            Some(Header::Array(_)) | None => return Err(unexpected(&line)),
        })
    }

    /// The next line, without its line break.
    pub fn line(&mut self) -> io::Result<String> {
        let line = read_line(self.input(), LINE_BYTES_MAX)?;
        if !line.ends_with(b"\n") {
            return Err(closed());
        }
        Ok(String::from_utf8_lossy(line.trim_ascii_end()).into_owned())
    }

    /// The raw input from the server. It lets the caller stream a payload that is too large to be held in memory.
    pub fn input(&mut self) -> &mut BufReader<Stream> {
        &mut self.0
    }
}

/// Reads a line with its line break, or the first `bytes_max` bytes of a longer one.
pub(crate) fn read_line(input: impl BufRead, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut input = input.take(bytes_max);
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line).map_err(name_silence)?;
    if !line.ends_with(b"\n") && input.limit() > 0 {
        return Err(closed());
    }
    Ok(line)
}

pub fn closed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "it has closed the connection")
}

pub fn unexpected(line: &str) -> io::Error {
    let beginning: String = line.chars().take(200).collect();
    io::Error::new(ErrorKind::InvalidData, format!("it has replied {beginning:?}"))
}

/// Gives a socket timeout a clear message. The system reports it as "resource temporarily unavailable".
pub fn name_silence(error: io::Error) -> io::Error {
    if error.kind() != ErrorKind::WouldBlock {
        return error;
    }
    io::Error::new(ErrorKind::TimedOut, "it has not replied in time")
}
