//! Appends a request that is too long for one entry of the log, piece by piece.
//!
//! One long entry would hold up the heartbeats, and so cause an election. Each piece is appended once the one before
//! it is applied, so heartbeats and reads pass in between. The state has the pieces of one request at most,
//! so the [queue](super::queue) lets one begin at a time. A request whose last piece is not applied has no effect.

use std::sync::Arc;

use oarlock_raft::{Replicated, SubmitError};
use oarlock_rpc::codec;
use oarlock_sessions::table::ClientId;

use super::maintenance::Maintenance;
use super::messages::KvReply;
use crate::machine::{ApplyResult, KvMachine};

/// A heartbeat waits while a piece is copied, and each election begins the request anew. So a piece must pass
/// quickly even at a node that gets little processor time.
const PIECE_BYTES: usize = 256 << 10;

/// Takes the result of the last piece, or why an earlier one has failed.
type Done = Box<dyn FnOnce(Result<Result<ApplyResult, SubmitError>, KvReply>) + Send>;

/// The long requests of one leader.
pub(crate) struct Uploads {
    replicated: Replicated<KvMachine>,
}

struct Upload {
    number: u64,
    request: Vec<u8>,
    done: Done,
}

impl Uploads {
    pub(crate) fn new(replicated: Replicated<KvMachine>) -> Arc<Self> {
        Arc::new(Self { replicated })
    }

    /// Appends the encoded `request`. `done` may run on the applier.
    pub(super) fn add(self: &Arc<Self>, request: Vec<u8>, done: Done) {
        self.append(Upload { number: ClientId::random(0).nonce, request, done }, 0);
    }

    fn append(self: &Arc<Self>, mut upload: Upload, nth: u32) {
        let rest = &upload.request[nth as usize * PIECE_BYTES..];
        let is_last = rest.len() <= PIECE_BYTES;
        let bytes = serde_bytes::Bytes::new(&rest[..rest.len().min(PIECE_BYTES)]);
        let piece = Maintenance::Piece { upload: upload.number, nth, is_last, bytes };
        let encoded = codec::encode_as::<Maintenance>(&piece);
        if is_last {
            upload.request = Vec::new();
        }

        let uploads = Arc::downgrade(self);
        self.replicated.submit_encoded_with(encoded, move |result| {
            let outcome = match (result, uploads.upgrade()) {
                (result, _) if is_last => Ok(result),
                (Ok(Ok(_)), Some(uploads)) => return uploads.append(upload, nth + 1),
                (Err(SubmitError::Busy), _) => Err(KvReply::Busy),
                (Err(SubmitError::NoSpace), _) => Err(KvReply::NoSpace),
                (Err(SubmitError::TooLarge { .. }), _) => Err(KvReply::TooLarge),
                _ => Err(KvReply::Superseded),
            };
            (upload.done)(outcome);
        });
    }
}
