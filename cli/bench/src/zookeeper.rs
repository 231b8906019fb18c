//! The part of ZooKeeper's protocol that the load generator needs: sessions, puts, gets and pings,
//! one at a time on each connection.
//!
//! A put is a `setData` that accepts any version of the znode, followed by a `create` if the znode does not exist. A
//! get is a `sync` and a `getData`, sent together. A `getData` alone may return stale data, and the `sync` makes the
//! server catch up with its leader first. This is ZooKeeper's strictest read. It is still not linearizable, because the
//! leader answers a `sync` without confirming that it still leads.
//!
//! A server of version 3.8.0 may hold a request back until another arrives (ZOOKEEPER-4537). Other
//! clients ping when they are idle; this one pings when an answer is late.

use std::collections::VecDeque;

use super::jute::{self, Fields, Message};
use super::protocol::{Answer, Decoded, Protocol, Request};

/// The operation codes of requests.
const CREATE: i32 = 1;
const DELETE: i32 = 2;
const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const SYNC: i32 = 9;
const PING: i32 = 11;
const CLOSE_SESSION: i32 = -11;

/// The request id (xid) of every ping.
const PING_XID: i32 = -2;

/// Error codes; 0 means success.
const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;

/// The requested session timeout: how long the server keeps a session after its last request. Servers accept values of
/// up to 40 s.
const SESSION_TIMEOUT_MS: i32 = 30_000;
/// Matches every version of a znode.
const ANY_VERSION: i32 = -1;
const ALL_PERMISSIONS: i32 = 31;

/// The longest value that fits into a message beside the znode's path and metadata.
pub(super) const VALUE_BYTES_MAX: usize = jute::MESSAGE_BYTES_MAX - (1 << 10);

/// A client's side of a connection, which is a session.
#[derive(Default)]
pub(super) struct ZooKeeper {
    is_open: bool,
    requests: i32,
    /// The unanswered requests with their xids, oldest first.
    calls: VecDeque<(i32, Outstanding)>,
}

/// A request that awaits its answer.
enum Outstanding {
    /// A put, sent as `setData`. It keeps the znode, in case a `create` must follow.
    Set(Znode),
    /// A put, sent as `create`. It keeps the znode, in case a `setData` must follow.
    Create(Znode),
    /// The first half of a get; its answer has no value.
    Sync,
    Get,
    Remove,
    Ping,
}

struct Znode {
    path: Vec<u8>,
    value: Vec<u8>,
}

impl Protocol for ZooKeeper {
    fn hello(&mut self, out: &mut Vec<u8>) {
        let version = 0;
        let zxid_seen = 0;
        let session = 0;
        let is_read_only = false;

        let request = Message::begin(out).int(version).long(zxid_seen).int(SESSION_TIMEOUT_MS);
        request.long(session).bytes(&[0; 16]).flag(is_read_only).end();
    }

    fn encode(&mut self, request: Request<'_>, out: &mut Vec<u8>) {
        match request {
            Request::Set { key, value } => {
                self.set(Znode { path: path(key), value: value.to_owned() }, out);
            }
            Request::Get { key } => {
                let path = path(key);
                self.request(SYNC, out).bytes(&path).end();
                self.expect(Outstanding::Sync);
                let is_watched = false;
                self.request(GET_DATA, out).bytes(&path).flag(is_watched).end();
                self.expect(Outstanding::Get);
            }
            Request::Remove { key } => {
                self.request(DELETE, out).bytes(&path(key)).int(ANY_VERSION).end();
                self.expect(Outstanding::Remove);
            }
            Request::Ping => {
                self.calls.push_back((PING_XID, Outstanding::Ping));
                Message::begin(out).int(PING_XID).int(PING).end();
            }
        }
    }

    fn decode(&mut self, input: &[u8], out: &mut Vec<u8>) -> Result<Decoded, String> {
        let Some((mut fields, bytes)) = jute::message(input)? else {
            return Ok(Decoded::Incomplete);
        };
        let answer = if self.is_open {
            self.answered(&mut fields, out)?
        } else {
            opened(&mut fields)?;
            self.is_open = true;
            None
        };
        Ok(Decoded::Complete { bytes, answer })
    }

    fn remind(&mut self, out: &mut Vec<u8>) {
        Message::begin(out).int(PING_XID).int(PING).end();
    }

    fn goodbye(&mut self, out: &mut Vec<u8>) {
        if self.is_open {
            self.request(CLOSE_SESSION, out).end();
        }
    }
}

impl ZooKeeper {
    /// Begins a request with the next xid.
    fn request<'a>(&mut self, kind: i32, out: &'a mut Vec<u8>) -> Message<'a> {
        self.requests += 1;
        Message::begin(out).int(self.requests).int(kind)
    }

    /// Notes that the latest request awaits an answer.
    fn expect(&mut self, call: Outstanding) {
        self.calls.push_back((self.requests, call));
    }

    fn set(&mut self, znode: Znode, out: &mut Vec<u8>) {
        let request = self.request(SET_DATA, out).bytes(&znode.path).bytes(&znode.value);
        request.int(ANY_VERSION).end();
        self.expect(Outstanding::Set(znode));
    }

    /// Creates a persistent znode that grants all permissions to everyone.
    fn create(&mut self, znode: Znode, out: &mut Vec<u8>) {
        let acl_count = 1;
        let flags = 0;
        let request = self.request(CREATE, out).bytes(&znode.path).bytes(&znode.value);
        request
            .int(acl_count)
            .int(ALL_PERMISSIONS)
            .bytes(b"world")
            .bytes(b"anyone")
            .int(flags)
            .end();
        self.expect(Outstanding::Create(znode));
    }

    /// Decodes a reply. Returns `None` if the operation needs another reply.
    fn answered(
        &mut self,
        fields: &mut Fields<'_>,
        out: &mut Vec<u8>,
    ) -> Result<Option<Answer>, String> {
        let xid = fields.int()?;
        let _zxid = fields.long()?;
        let code = fields.int()?;

        let is_reminder = !matches!(self.calls.front(), Some((PING_XID, _)));
        if xid == PING_XID && is_reminder {
            return Ok(None);
        }
        let (asked, call) = self.calls.pop_front().ok_or("an unexpected answer")?;
        if xid != asked {
            return Err(format!("an answer to request {xid} instead of {asked}"));
        }

        Ok(match (call, code) {
            (Outstanding::Set(_) | Outstanding::Create(_) | Outstanding::Ping, 0)
            | (Outstanding::Remove, 0 | NO_NODE) => Some(Answer::Done),
            (Outstanding::Get, 0) => Some(Answer::Value(Some(fields.bytes()?.to_vec()))),
            (Outstanding::Get, NO_NODE) => Some(Answer::Value(None)),
            (Outstanding::Sync, 0) => None,
            // After a failed `sync`, the read that follows could be stale.
            (Outstanding::Sync, code) => return Err(format!("sync: {}", error_name(code))),
            (Outstanding::Set(znode), NO_NODE) => {
                self.create(znode, out);
                None
            }
            // Another client has created the znode meanwhile.
            (Outstanding::Create(znode), NODE_EXISTS) => {
                self.set(znode, out);
                None
            }
            (_, code) => Some(Answer::Error(error_name(code))),
        })
    }
}

/// Checks the server's reply to the request for a session.
fn opened(fields: &mut Fields<'_>) -> Result<(), String> {
    let _version = fields.int()?;
    let timeout_ms = fields.int()?;
    let session = fields.long()?;
    if timeout_ms <= 0 || session == 0 {
        return Err("the server did not open a session".to_owned());
    }
    Ok(())
}

/// The path of a key's znode, directly below the root.
fn path(key: &[u8]) -> Vec<u8> {
    [b"/", key].concat()
}

/// ZooKeeper's name for an error code.
fn error_name(code: i32) -> String {
    let name = match code {
        -1 => "SystemError",
        -2 => "RuntimeInconsistency",
        -3 => "DataInconsistency",
        -4 => "ConnectionLoss",
        -5 => "MarshallingError",
        -6 => "Unimplemented",
        -7 => "OperationTimeout",
        -8 => "BadArguments",
        NO_NODE => "NoNode",
        -102 => "NoAuth",
        -103 => "BadVersion",
        NODE_EXISTS => "NodeExists",
        -112 => "SessionExpired",
        -114 => "InvalidACL",
        -115 => "AuthFailed",
        -118 => "SessionMoved",
        -119 => "NotReadOnly",
        -125 => "QuotaExceeded",
        -127 => "ThrottledOp",
        _ => return format!("error{code}"),
    };
    format!("{name} ({code})")
}

#[cfg(test)]
mod tests {
    use super::*;

    const DONE: Option<Answer> = Some(Answer::Done);

    /// A client whose session is open.
    fn open() -> ZooKeeper {
        let mut client = ZooKeeper::default();
        assert_eq!(decode(&mut client, &session(1)), Ok(None));
        client
    }

    fn session(id: i64) -> Vec<u8> {
        let mut input = Vec::new();
        Message::begin(&mut input).int(0).int(30_000).long(id).bytes(&[9; 16]).flag(false).end();
        input
    }

    /// A server's answer to a request.
    fn answer(xid: i32, code: i32, body: &[u8]) -> Vec<u8> {
        let mut input = Vec::new();
        let bytes = 4 + 8 + 4 + body.len();
        input.extend(i32::try_from(bytes).unwrap().to_be_bytes());
        input.extend(xid.to_be_bytes());
        input.extend(77_i64.to_be_bytes());
        input.extend(code.to_be_bytes());
        input.extend(body);
        input
    }

    /// Decodes a complete message that needs no reply.
    fn decode(client: &mut ZooKeeper, input: &[u8]) -> Result<Option<Answer>, String> {
        let (found, out) = hear_and_say(client, input)?;
        assert_eq!(out, b"");
        Ok(found)
    }

    fn hear_and_say(
        client: &mut ZooKeeper,
        input: &[u8],
    ) -> Result<(Option<Answer>, Vec<u8>), String> {
        let mut out = Vec::new();
        match client.decode(input, &mut out)? {
            Decoded::Incomplete => panic!("{input:?} is whole"),
            Decoded::Complete { bytes, answer } => {
                assert_eq!(bytes, input.len());
                Ok((answer, out))
            }
        }
    }

    fn asked(client: &mut ZooKeeper, request: Request<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        client.encode(request, &mut out);
        out
    }

    const SET: Request<'_> = Request::Set { key: b"k", value: b"v" };
    const SET_BYTES: &[u8] =
        b"\0\0\0\x17\0\0\0\x01\0\0\0\x05\0\0\0\x02/k\0\0\0\x01v\xff\xff\xff\xff";
    const CREATE_BYTES: &[u8] = b"\0\0\0\x32\0\0\0\x02\0\0\0\x01\0\0\0\x02/k\0\0\0\x01v\
        \0\0\0\x01\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone\0\0\0\0";

    #[test]
    fn requests_are_the_bytes_that_the_protocol_defines() {
        let mut client = ZooKeeper::default();
        let mut out = Vec::new();
        client.goodbye(&mut out);
        assert_eq!(out, b"", "there is no session to be closed");
        client.hello(&mut out);
        let hello = b"\0\0\0\x2d\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x75\x30\0\0\0\0\0\0\0\0\
            \0\0\0\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0";
        assert_eq!(out, hello);
        let mut client = open();
        assert_eq!(asked(&mut client, SET), SET_BYTES);
        assert_eq!(
            asked(&mut client, Request::Get { key: b"k" }),
            b"\0\0\0\x0e\0\0\0\x02\0\0\0\x09\0\0\0\x02/k\
              \0\0\0\x0f\0\0\0\x03\0\0\0\x04\0\0\0\x02/k\0"
        );
        assert_eq!(asked(&mut client, Request::Ping), b"\0\0\0\x08\xff\xff\xff\xfe\0\0\0\x0b");
        out.clear();
        client.goodbye(&mut out);
        assert_eq!(out, b"\0\0\0\x08\0\0\0\x04\xff\xff\xff\xf5");
    }

    #[test]
    fn a_put_creates_a_missing_znode() {
        let mut client = open();
        asked(&mut client, SET);
        let missing = hear_and_say(&mut client, &answer(1, NO_NODE, b""));
        assert_eq!(missing, Ok((None, CREATE_BYTES.to_vec())));
        assert_eq!(decode(&mut client, &answer(2, 0, b"\0\0\0\x02/k")), Ok(DONE));
    }

    #[test]
    fn a_put_is_repeated_if_another_client_creates_the_znode_first() {
        let mut client = open();
        asked(&mut client, SET);
        let missing = hear_and_say(&mut client, &answer(1, NO_NODE, b""));
        assert_eq!(missing.unwrap().0, None);
        let (found, out) = hear_and_say(&mut client, &answer(2, NODE_EXISTS, b"")).unwrap();
        assert_eq!((found, &out[8..]), (None, &SET_BYTES[8..]));
        assert_eq!(decode(&mut client, &answer(3, 0, &[0; 68])), Ok(DONE));
    }

    #[test]
    fn a_get_is_answered_by_the_second_of_its_two_answers() {
        let mut client = open();
        let get = Request::Get { key: b"k" };
        asked(&mut client, get);
        assert_eq!(decode(&mut client, &answer(1, 0, b"\0\0\0\x02/k")), Ok(None));
        let found = [b"\0\0\0\x05value", &[0; 68][..]].concat();
        let value = Answer::Value(Some(b"value".to_vec()));
        assert_eq!(decode(&mut client, &answer(2, 0, &found)), Ok(Some(value)));
        asked(&mut client, get);
        assert_eq!(decode(&mut client, &answer(3, 0, b"\0\0\0\x02/k")), Ok(None));
        let nothing = Some(Answer::Value(None));
        assert_eq!(decode(&mut client, &answer(4, NO_NODE, b"")), Ok(nothing));
        // A read behind a `sync` that failed could be of anything.
        asked(&mut client, get);
        let error = Err("sync: ConnectionLoss (-4)".to_owned());
        assert_eq!(decode(&mut client, &answer(5, -4, b"")), error);
    }

    #[test]
    fn a_reply_to_a_keepalive_ping_does_not_complete_a_request() {
        let mut client = open();
        let mut out = Vec::new();
        asked(&mut client, SET);
        client.remind(&mut out);
        assert_eq!(out, b"\0\0\0\x08\xff\xff\xff\xfe\0\0\0\x0b");
        assert_eq!(decode(&mut client, &answer(PING_XID, 0, b"")), Ok(None));
        assert_eq!(decode(&mut client, &answer(1, 0, &[0; 68])), Ok(DONE));
        // It may come when all has been answered.
        assert_eq!(decode(&mut client, &answer(PING_XID, 0, b"")), Ok(None));
    }

    #[test]
    fn errors_have_the_names_that_the_server_has_for_them() {
        let mut client = open();
        for (code, text) in [(-112, "SessionExpired (-112)"), (-999, "error-999")] {
            asked(&mut client, Request::Ping);
            let error = Some(Answer::Error(text.to_owned()));
            assert_eq!(decode(&mut client, &answer(PING_XID, code, b"")), Ok(error));
        }
    }

    #[test]
    fn an_unexpected_answer_ends_the_connection() {
        let refused = Err("the server did not open a session".to_owned());
        assert_eq!(decode(&mut ZooKeeper::default(), &session(0)), refused);
        let unexpected = Err("an unexpected answer".to_owned());
        assert_eq!(decode(&mut open(), &answer(1, 0, b"")), unexpected);
        let mut client = open();
        asked(&mut client, SET);
        let another = Err("an answer to request 2 instead of 1".to_owned());
        assert_eq!(decode(&mut client, &answer(2, 0, b"")), another);
        // Both messages are truncated.
        for cut in [&b"\0\0\0\x04\0\0\0\x01"[..], &answer(1, 0, b"\0\0\0\x05val")] {
            let mut client = open();
            asked(&mut client, Request::Get { key: b"k" });
            client.calls.pop_front();
            client.calls[0].0 = 1;
            assert_eq!(decode(&mut client, cut), Err("a message that ends too early".to_owned()));
        }
    }

    #[test]
    fn decoding_waits_for_the_rest_of_an_incomplete_message() {
        let mut client = open();
        let mut out = Vec::new();
        asked(&mut client, SET);
        let whole = answer(1, 0, &[0; 68]);
        assert_eq!(client.decode(&whole[..whole.len() - 1], &mut out), Ok(Decoded::Incomplete));
        assert_eq!(decode(&mut client, &whole), Ok(DONE));
        let endless = client.decode(&i32::MAX.to_be_bytes(), &mut out);
        assert_eq!(endless, Err("a message of 2147483647 bytes".to_owned()));
    }
}
