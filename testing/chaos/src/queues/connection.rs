//! A client connection that never discards a reply once TCP has acknowledged it.
//!
//! A node treats a popped job as delivered once the client's TCP stack has acknowledged the reply. Suppose that a
//! client times out, and the reply arrives just before the client closes its socket. The client would then lose the job
//! through its own fault. To avoid that, this connection shuts its socket down first, and then reads whatever has
//! arrived.

use std::io::{self, Read, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};

use fastrand::Rng;
use redis::{Parser, Value};

use crate::clients::{CALL_TIMEOUT, CONNECT_TIMEOUT, result_of_error};
use crate::record::CallResult;

/// A connection to one node at a time. After an error it connects to a random node.
pub(super) struct Connection {
    nodes: Vec<SocketAddr>,
    rng: Rng,
    open: Option<(Socket, Parser)>,
}

impl Connection {
    pub(super) fn new(nodes: &[SocketAddr], rng: Rng) -> Self {
        Self { nodes: nodes.to_vec(), rng, open: None }
    }

    /// Sends the command `line`, whose words are separated by spaces. Returns the next reply.
    pub(super) fn call(&mut self, line: &str) -> CallResult<Vec<String>> {
        if self.open.is_none() {
            let node = self.nodes[self.rng.usize(..self.nodes.len())];
            self.open = Socket::connect(node).ok().map(|socket| (socket, Parser::new()));
        }
        let Some((socket, _)) = &mut self.open else { return CallResult::Refused };

        let mut command = redis::Cmd::new();
        command.arg(line.split(' ').collect::<Vec<_>>());
        if socket.0.write_all(&command.get_packed_command()).is_err() {
            self.close();
            return CallResult::Unknown;
        }
        self.receive()
    }

    /// Reads the next reply, and returns its strings and integers in order. A null reply yields
    /// none.
    pub(super) fn receive(&mut self) -> CallResult<Vec<String>> {
        let Some((socket, parser)) = &mut self.open else { return CallResult::Unknown };
        match parser.parse_value(socket).and_then(Value::extract_error) {
            Ok(reply) => CallResult::Answered(words_of(reply)),
            Err(error) => {
                self.close();
                result_of_error(&error)
            }
        }
    }

    pub(super) fn close(&mut self) {
        self.open = None;
    }
}

fn words_of(reply: Value) -> Vec<String> {
    match reply {
        Value::Nil => Vec::new(),
        Value::Array(items) => items.into_iter().flat_map(words_of).collect(),
        Value::BulkString(bytes) => vec![String::from_utf8_lossy(&bytes).into_owned()],
        Value::Int(number) => vec![number.to_string()],
        other => vec![format!("{other:?}")],
    }
}

struct Socket(TcpStream);

impl Socket {
    fn connect(node: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&node, CONNECT_TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(CALL_TIMEOUT))?;
        stream.set_write_timeout(Some(CALL_TIMEOUT))?;
        Ok(Self(stream))
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).or_else(|_| {
            // This fails only if the connection has ended already.
            _ = self.0.shutdown(Shutdown::Both);
            self.0.read(buffer)
        })
    }
}
