//! Makes a tool's connections, in Oarlock's own protocol or in that of Redis.

use std::io::{self, BufReader, ErrorKind, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use oarlock_rpc::tcp::{
    Credentials, EndOptions, Stream, TcpEnd, TlsClient, TlsConnector, TlsError, TlsFiles,
};

use crate::exit::NoAnswer;
use crate::resp::{Command, Connection, read_line};

/// How long each step of connecting to a Redis server may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest reply to `AUTH` that is read, in bytes.
const REPLY_BYTES_MAX: u64 = 1024;

/// Credentials and settings for TLS. The default has neither.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    credentials: Option<Credentials>,
    tls: Option<Arc<TlsClient>>,
}

impl Connector {
    /// Creates a connector, and loads the certificates and keys that `tls` names. It reads no password from the
    /// environment, so it can also be used for servers other than Oarlock.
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

    /// The options for an RPC connection to the client address `addr`.
    pub fn end_options(&self, addr: &str) -> EndOptions {
        let mut options = EndOptions::client(addr);
        options.credentials.clone_from(&self.credentials);
        options.tls = self.tls.clone().map(|tls| tls as _);
        options
    }

    /// Starts connecting to the client address `addr` in the background. Each RPC call on the returned connection times
    /// out after `call_timeout`.
    pub fn end_to(&self, addr: &str, call_timeout: Duration) -> io::Result<TcpEnd> {
        let mut options = self.end_options(addr);
        options.call_timeout = call_timeout;
        TcpEnd::connect(options)
    }

    /// A connection to the Redis server at `addr`, on which `AUTH` has succeeded if there are
    /// credentials. A read or a write on it fails if the server is silent for `silence_max`.
    ///
    /// If the server does not answer, the error is a [`NoAnswer`].
    pub fn redis_connection(
        &self,
        addr: &str,
        silence_max: Duration,
    ) -> anyhow::Result<Connection> {
        let socket = connect(addr, CONNECT_TIMEOUT).map_err(|error| explain(addr, &error))?;
        let stream = self.redis_stream_over(socket, addr, CONNECT_TIMEOUT)?;
        Ok(Connection::new(stream, silence_max)?)
    }

    /// Like [`redis_connection`](Self::redis_connection), but returns the raw stream, for a caller that does its own
    /// I/O. `socket` must already be connected to `addr`. The TLS handshake and `AUTH` may each take up to `timeout`.
    /// The returned stream has no timeout.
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
            bail!("{addr} rejected the user {user}: {}", reply.trim_start_matches('-'));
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
            io::Error::other("the TLS handshake has timed out; does the server speak TLS there?")
        })
    }
}

/// Connects to the first address of `addr` that answers.
fn connect(addr: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut result = Err(io::Error::other("the host name resolves to no address"));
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
    let words: Vec<_> = words.into_iter().flatten().collect();
    stream.write_all(Command::new(&words).bytes())?;

    // One byte at a time, so that nothing after the line is taken from the stream.
    stream.socket().set_read_timeout(Some(timeout))?;
    let line = read_line(BufReader::with_capacity(1, &mut *stream), REPLY_BYTES_MAX)?;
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

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::net::{Shutdown, TcpListener};
    use std::thread;

    use super::*;
    use crate::resp::Reply;

    const SILENCE_MAX: Duration = Duration::from_secs(30);

    /// Connects as `user` to a server that sends `replies` at once, and reads one reply after that to
    /// `AUTH`. Also returns what the server has received.
    fn log_in(user: &str, replies: &[u8]) -> (anyhow::Result<Reply>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let connector = Connector::new(Some(Credentials::new(user, "secret")), None).unwrap();
        thread::scope(|scope| {
            let server = scope.spawn(|| {
                let (mut socket, _) = listener.accept().unwrap();
                socket.write_all(replies).unwrap();
                socket.shutdown(Shutdown::Write).unwrap();
                let mut received = String::new();
                socket.read_to_string(&mut received).unwrap();
                received
            });
            let connection = connector.redis_connection(&addr, SILENCE_MAX);
            let reply = connection.and_then(|mut connection| Ok(connection.reply()?));
            (reply, server.join().unwrap())
        })
    }

    #[test]
    fn auth_takes_only_its_own_reply_from_the_connection() {
        let (reply, received) = log_in("ann", b"+OK\r\n*2\r\n$2\r\n\r\n\r\n:7\r\n");
        assert_eq!(received, "*3\r\n$4\r\nAUTH\r\n$3\r\nann\r\n$6\r\nsecret\r\n");
        let items = vec![Reply::Bulk(b"\r\n".to_vec()), Reply::Integer(7)];
        assert_eq!(reply.unwrap(), Reply::Array(items));
    }

    #[test]
    fn a_refusal_differs_from_a_closed_connection() {
        let (refused, received) = log_in(Credentials::DEFAULT_USER, b"-WRONGPASS no\r\n");
        assert_eq!(received, "*2\r\n$4\r\nAUTH\r\n$6\r\nsecret\r\n");
        let refused = refused.unwrap_err();
        assert!(refused.to_string().ends_with("rejected the user default: WRONGPASS no"));
        assert!(!refused.is::<NoAnswer>());

        let closed = log_in("ann", b"+O").0.unwrap_err();
        assert!(closed.is::<NoAnswer>(), "{closed}");
        assert!(closed.to_string().contains("does it need TLS"), "{closed}");
    }
}
