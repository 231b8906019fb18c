//! A blocking connection in the protocol of Redis, to the source or to a node.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read, Write as _};
use std::time::Duration;

use oarlock_cli::access::Connector;
use oarlock_rpc::tcp::Stream;

/// How long each step of connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

const BUFFER_BYTES: usize = 256 << 10;
const LINE_BYTES_MAX: u64 = 64 << 10;
const NESTING_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Reply {
    Status(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
    Array(Vec<Reply>),
}

impl Reply {
    /// The first error in this reply, at any depth.
    pub(super) fn error(&self) -> Option<&str> {
        match self {
            Self::Error(text) => Some(text),
            Self::Array(items) => items.iter().find_map(Self::error),
            _ => None,
        }
    }

    pub(super) fn bytes(&self) -> Option<&[u8]> {
        if let Self::Bulk(bytes) = self { Some(bytes) } else { None }
    }

    pub(super) fn count(&self) -> Option<u64> {
        if let Self::Integer(number) = self { (*number).try_into().ok() } else { None }
    }

    /// The items of an array; none for any other reply.
    pub(super) fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    /// In an array of names and values, the value for `name`.
    pub(super) fn field(&self, name: &str) -> Option<&Self> {
        let mut pairs = self.items().chunks_exact(2);
        pairs.find(|pair| pair[0].bytes() == Some(name.as_bytes())).map(|pair| &pair[1])
    }
}

/// A command as it is sent.
#[derive(Clone)]
pub(super) struct Command(Vec<u8>);

impl Command {
    pub(super) fn new(words: &[&[u8]]) -> Self {
        /// A word's length and line breaks take at most this.
        const FRAME_BYTES: usize = 16;

        let len: usize = words.iter().map(|word| word.len() + FRAME_BYTES).sum();
        let mut bytes = Vec::with_capacity(len + FRAME_BYTES);
        // Writing to memory does not fail.
        _ = write!(bytes, "*{}\r\n", words.len());
        for word in words {
            _ = write!(bytes, "${}\r\n", word.len());
            bytes.extend_from_slice(word);
            bytes.extend_from_slice(b"\r\n");
        }
        Self(bytes)
    }

    /// A command whose words have no spaces in them.
    pub(super) fn of_text(text: &str) -> Self {
        Self::new(&text.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }
}

pub(super) struct Connection(pub(super) BufReader<Stream>);

impl Connection {
    /// Connects to `addr`. A read or a write fails if the server is silent for `silence_max`.
    pub(super) fn open(
        connector: &Connector,
        addr: &str,
        silence_max: Duration,
    ) -> anyhow::Result<Self> {
        let stream = connector.redis_stream(addr, CONNECT_TIMEOUT)?;
        stream.socket().set_read_timeout(Some(silence_max))?;
        stream.socket().set_write_timeout(Some(silence_max))?;
        Ok(Self(BufReader::with_capacity(BUFFER_BYTES, stream)))
    }

    pub(super) fn send<'c>(
        &mut self,
        commands: impl IntoIterator<Item = &'c Command>,
    ) -> io::Result<()> {
        let commands: Vec<&[u8]> = commands.into_iter().map(|command| &*command.0).collect();
        self.0.get_mut().write_all(&commands.concat()).map_err(name_silence)?;
        self.0.get_mut().flush()
    }

    /// Sends one command whose words have no spaces in them, and returns its reply.
    pub(super) fn ask(&mut self, text: &str) -> io::Result<Reply> {
        self.send([&Command::of_text(text)])?;
        self.reply()
    }

    pub(super) fn reply(&mut self) -> io::Result<Reply> {
        self.nested_reply(0)
    }

    fn nested_reply(&mut self, depth: usize) -> io::Result<Reply> {
        let line = self.line()?;
        let number = |text: &str| text.parse::<i64>().map_err(|_| unexpected(&line));
        Ok(match line.split_at_checked(1) {
            Some(("+", text)) => Reply::Status(text.to_owned()),
            Some(("-", text)) => Reply::Error(text.to_owned()),
            Some((":", text)) => Reply::Integer(number(text)?),
            Some(("$" | "*", "-1")) => Reply::Null,
            Some(("$", len)) => {
                let len = number(len)?.unsigned_abs();
                let mut bytes = Vec::with_capacity(len.min(BUFFER_BYTES as u64) as usize);
                self.0.by_ref().take(len).read_to_end(&mut bytes).map_err(name_silence)?;
                self.line()?;
                Reply::Bulk(bytes)
            }
            Some(("*", count)) if depth < NESTING_MAX => {
                let items = (0..number(count)?).map(|_| self.nested_reply(depth + 1));
                Reply::Array(items.collect::<Result<_, _>>()?)
            }
            _ => return Err(unexpected(&line)),
        })
    }

    /// The next line, without its line break.
    pub(super) fn line(&mut self) -> io::Result<String> {
        let mut line = Vec::new();
        self.0.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).map_err(name_silence)?;
        if !line.ends_with(b"\n") {
            return Err(closed());
        }
        Ok(String::from_utf8_lossy(line.trim_ascii_end()).into_owned())
    }
}

pub(super) fn closed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "it has closed the connection")
}

pub(super) fn unexpected(line: &str) -> io::Error {
    let beginning: String = line.chars().take(200).collect();
    io::Error::new(ErrorKind::InvalidData, format!("it has replied {beginning:?}"))
}

/// The system calls a socket's time-out "resource temporarily unavailable".
pub(super) fn name_silence(error: io::Error) -> io::Error {
    if error.kind() != ErrorKind::WouldBlock {
        return error;
    }
    io::Error::new(ErrorKind::TimedOut, "it has not replied in time")
}
