//! The interface between the load generator and the wire protocols of Redis, etcd and ZooKeeper.

/// One request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Request<'a> {
    Set { key: &'a [u8], value: &'a [u8] },
    Get { key: &'a [u8] },
    Remove { key: &'a [u8] },
    Ping,
}

/// One answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Done,
    Value(Option<Vec<u8>>),
    Error(String),
}

/// The result of decoding the start of the received bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decoded {
    /// The next message has not arrived completely.
    Incomplete,
    /// A complete message of `bytes` bytes. `answer` is `None` if the message completes no request, as for a handshake
    /// or a flow-control message.
    Complete { bytes: usize, answer: Option<Answer> },
}

/// The client's side of one connection. Methods append the bytes to be sent to `out`.
pub(super) trait Protocol {
    /// Encodes the bytes that open a connection.
    fn hello(&mut self, out: &mut Vec<u8>);
    /// Encodes a request.
    fn encode(&mut self, request: Request<'_>, out: &mut Vec<u8>);
    /// Decodes the first message in `input`, and appends any reply that the protocol requires to
    /// `out`. An error ends the connection.
    fn decode(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<Decoded, String>;
    /// Encodes a message that prompts a server whose answer is late, if the protocol needs one.
    fn remind(&mut self, _out: &mut Vec<u8>) {}
    /// Encodes the bytes that close the session, if any.
    fn goodbye(&mut self, _out: &mut Vec<u8>) {}
}
