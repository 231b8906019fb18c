//! Appends a request that is too large for one log entry, in pieces.
//!
//! One large entry would delay Raft's heartbeats and cause an election. Each piece is therefore appended only after the
//! previous one has been applied, so that heartbeats and reads can be handled in between. The state machine holds the
//! pieces of at most one request, so the [queue](super::queue) allows only one such *upload* at a time. A request has
//! no effect until its last piece is applied.

use std::sync::Arc;

use oarlock_raft::{Replicated, SubmitError};
use oarlock_rpc::codec;
use oarlock_sessions::table::ClientId;

use super::maintenance::Maintenance;
use super::messages::KvReply;
use crate::machine::{ApplyResult, KvMachine};

/// The size of one piece. Raft's heartbeats are delayed while a piece is copied, and if that causes an election, the
/// whole request must be sent again. So a piece must be small enough to copy quickly even on a node that gets little
/// CPU time.
const PIECE_BYTES: usize = 256 << 10;

/// Receives the result of the last piece, or the reason why an earlier one failed.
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
