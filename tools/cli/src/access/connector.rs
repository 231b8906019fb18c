//! Makes a tool's connections, in Oarlock's own protocol or in that of Redis.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use oarlock_rpc::tcp::{
    Credentials, EndOptions, Stream, TlsClient, TlsConnector, TlsError, TlsFiles,
};

use crate::exit::NoAnswer;

/// The longest reply to `AUTH` that is read, in bytes.
const REPLY_BYTES_MAX: usize = 1024;

/// Credentials and settings for TLS. The default has neither.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    credentials: Option<Credentials>,
    tls: Option<Arc<TlsClient>>,
}

impl Connector {
    /// Reads the files for `tls`. Takes no password from the environment, so it suits a foreign server.
    pub fn new(credentials: Option<Credentials>, tls: Option<TlsFiles>) -> anyhow::Result<Self> {
        Ok(Self { credentials, tls: tls.map(TlsClient::load).transpose()?.map(Arc::new) })
    }

    /// The same connector without credentials.
    #[must_use]
    pub fn anonymous(&self) -> Self {
        Self { credentials: None, tls: self.tls.clone() }
    }

    /// Whether it has neither credentials nor TLS.
    pub fn is_plain(&self) -> bool {
        self.credentials.is_none() && self.tls.is_none()
    }

    /// The options for an end to the client address `addr`.
    pub fn end_options(&self, addr: &str) -> EndOptions {
        let mut options = EndOptions::client(addr);
        options.credentials.clone_from(&self.credentials);
        options.tls = self.tls.clone().map(|tls| tls as _);
        options
    }

    /// A blocking connection to the Redis server at `addr`, on which `AUTH` has succeeded if there are
    /// credentials. Each step may take `timeout`; the stream itself has no time-out.
    ///
    /// If the server does not answer, the error is a [`NoAnswer`].
    pub fn redis_stream(&self, addr: &str, timeout: Duration) -> anyhow::Result<Stream> {
        let socket = connect(addr, timeout).map_err(|error| explain(addr, &error))?;
        self.redis_stream_over(socket, addr, timeout)
    }

    /// Like [`redis_stream`](Self::redis_stream), over a `socket` that is connected to `addr`.
    pub fn redis_stream_over(
        &self,
        socket: TcpStream,
        addr: &str,
        timeout: Duration,
    ) -> anyhow::Result<Stream> {
        let mut stream = self.encrypt(socket, addr, timeout).map_err(|it| explain(addr, &it))?;
        let Some(credentials) = &self.credentials else { return Ok(stream) };

        let reply =
            authenticate(&mut stream, credentials, timeout).map_err(|it| explain(addr, &it))?;
        // A server that needs no password says so with an error.
        let needs_none = ["without any password configured", "but no password is set"];
        if !reply.starts_with('+') && !needs_none.iter().any(|words| reply.contains(words)) {
            let user = credentials.user();
            bail!("{addr} does not admit the user {user}: {}", reply.trim_start_matches('-'));
        }
        Ok(stream)
    }

    fn encrypt(&self, socket: TcpStream, addr: &str, timeout: Duration) -> io::Result<Stream> {
        socket.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(socket.into()) };
        Stream::connect_tls(socket, tls.begin(addr)?, Instant::now() + timeout).map_err(|error| {
            if error.kind() != ErrorKind::TimedOut {
                return error;
            }
            io::Error::other("the handshake of TLS has timed out; does the server speak TLS there?")
        })
    }
}

/// Connects to the first address of `addr` that answers.
fn connect(addr: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut result = Err(io::Error::other("the name has no address"));
    for address in addr.to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&address, timeout));
    }
    result
}

/// Sends `AUTH`, and returns the line of its reply.
fn authenticate(
    stream: &mut Stream,
    credentials: &Credentials,
    timeout: Duration,
) -> io::Result<String> {
    // Redis before 6 knows only the form without a user.
    let user = Some(credentials.user()).filter(|user| *user != Credentials::DEFAULT_USER);
    let words = [Some(&b"AUTH"[..]), user.map(str::as_bytes), Some(credentials.password())];
    let mut command = format!("*{}\r\n", words.iter().flatten().count()).into_bytes();
    for word in words.into_iter().flatten() {
        command.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    stream.write_all(&command)?;

    // One byte at a time, so that nothing after the line is taken from the stream.
    stream.socket().set_read_timeout(Some(timeout))?;
    let mut line = Vec::new();
    while !line.ends_with(b"\n") && line.len() < REPLY_BYTES_MAX {
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        line.extend(byte);
    }
    stream.socket().set_read_timeout(None)?;
    Ok(String::from_utf8_lossy(&line).replace(char::is_control, ""))
}

fn explain(addr: &str, error: &io::Error) -> anyhow::Error {
    if let Some(why) = TlsError::within(error) {
        return anyhow!("{addr}: {why}");
    }
    let why = match error.kind() {
        ErrorKind::WouldBlock => "it has not replied in time".to_owned(),
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => {
            "it has closed the connection; does it need TLS, or a client certificate?".to_owned()
        }
        _ => error.to_string(),
    };
    NoAnswer(format!("no answer from {addr}: {why}")).into()
}
