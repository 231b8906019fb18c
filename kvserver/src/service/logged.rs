//! Reads the requests in a log without executing them.

use oarlock_keyspace::Callers;
use oarlock_keyspace::clock::Timestamp;
use oarlock_raft::{Entry, EntryKind};
use oarlock_rpc::codec;
use oarlock_sessions::table::ClientId;
use serde_bytes::Bytes;

use super::maintenance::Maintenance;
use super::messages::{AnyLength, Request};
use super::request::{Action, ServiceRequest};

/// An upper bound on the encoded size of the requests that a leader creates itself: clock ticks and raises of the
/// feature level. A longer entry must come from a client.
const OWN_REQUEST_BYTES_MAX: usize = 128;

/// A request or a clock tick, as read from its log entry.
#[derive(Debug)]
pub struct LoggedRequest<'a> {
    /// The cluster's wall-clock time when the leader accepted it, in microseconds since 1970, if the entry has a
    /// timestamp.
    pub wall_micros: Option<i64>,
    /// The whole timestamp, which also has the leader's monotonic time.
    pub timestamp: Option<Timestamp>,
    /// The request id: the client and its sequence number. A retry has the same id.
    pub id: (ClientId, u64),
    /// What the group was asked to do.
    pub action: Action<&'a Bytes>,
    /// The users on whose behalf its operations were sent.
    pub callers: Option<Callers>,
}

/// Reads the entries of one log in their order.
#[derive(Debug, Default)]
pub struct RequestReader {
    /// The pieces so far of a request that is too long for one entry.
    pieces: Vec<u8>,
}

impl RequestReader {
    /// Returns the request in `entry`. If `entry` is the last piece of a request that spans several entries, returns
    /// the reassembled request. Returns `None` for any other entry, or if decoding fails.
    pub fn read<'a>(&'a mut self, entry: &'a Entry) -> Option<LoggedRequest<'a>> {
        if entry.tag != EntryKind::Command.tag() {
            return None;
        }
        let bytes =
            if Maintenance::is_in(&entry.data) { self.complete(&entry.data)? } else { &entry.data };

        let request = ServiceRequest::from_entry(codec::decode_as::<AnyLength, _>(bytes).ok()?);
        Some(LoggedRequest {
            wall_micros: request.timestamp.map(|timestamp| timestamp.wall),
            timestamp: request.timestamp,
            id: (request.client, request.number),
            action: request.action,
            callers: request.callers,
        })
    }

    /// The whole request, if `maintenance` is its last piece.
    fn complete(&mut self, maintenance: &[u8]) -> Option<&[u8]> {
        let Ok(Maintenance::Piece { nth, is_last, bytes, .. }) =
            codec::decode_as::<Maintenance, Maintenance<&Bytes>>(maintenance)
        else {
            return None;
        };
        if nth == 0 {
            self.pieces.clear();
        }
        self.pieces.extend_from_slice(bytes);
        is_last.then_some(&self.pieces)
    }
}

/// Whether the `command` of an entry is a client's request, or a piece of one. The leader appends all other entries on
/// its own initiative.
pub(crate) fn is_of_client(command: &[u8]) -> bool {
    if Maintenance::is_in(command) {
        let maintenance = codec::decode_as::<Maintenance, Maintenance<&Bytes>>(command);
        return matches!(maintenance, Ok(Maintenance::Piece { .. }));
    }
    command.len() > OWN_REQUEST_BYTES_MAX
        || codec::decode_as::<AnyLength, Request<&Bytes>>(command).is_ok_and(|it| it.seq != 0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use oarlock_keyspace::{Level, Op};

    use super::*;
    use crate::{NodeClock, Now};

    #[test]
    fn only_requests_and_their_pieces_count_as_client_entries() {
        let late = Duration::from_secs(4_000_000_000);
        let timestamp =
            NodeClock::default().timestamp(u64::MAX, Now { monotonic: late, wall: late });
        let write = |len| {
            let ops = vec![Op::GetDel { key: vec![b'k'; len].into() }];
            Request { client: ClientId { born: 0, nonce: 1 }, seq: 1, acked_below: 1, ops }
        };
        let requests: [(Request, _); 4] = [
            (write(1), true),
            (write(1000), true),
            (Request::tick(timestamp), false),
            (Request::raise_level(Level::HIGHEST), false),
        ];
        for (request, expected) in requests {
            assert_eq!(is_of_client(&codec::encode(&request).unwrap()), expected, "{request:?}");
        }

        let piece = Maintenance::Piece { upload: 1, nth: 0, is_last: true, bytes: "x".into() };
        let entries: [(Maintenance, _); 2] =
            [(piece, true), (Maintenance::Stall(timestamp), false)];
        for (entry, expected) in entries {
            assert_eq!(is_of_client(&codec::encode(&entry).unwrap()), expected, "{entry:?}");
        }
    }
}
