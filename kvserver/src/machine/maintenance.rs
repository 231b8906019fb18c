//! Applies the entries that a leader appends for the [`Maintenance`] of its store.

use std::sync::Arc;

use oarlock_rpc::codec::{self, CodecError};
use oarlock_sessions::table::Refused;
use oarlock_storage::Payload;

use super::{ApplyResult, KvMachine};
use crate::service::maintenance::Maintenance;

impl KvMachine {
    pub(super) fn apply_maintenance(
        &mut self,
        index: u64,
        entry: &Payload,
    ) -> Result<ApplyResult, CodecError> {
        self.audience.begin_entry(&mut self.keyspace, None);
        let mut result = Ok(Vec::new().into());
        match codec::decode_as::<Maintenance, Maintenance<&serde_bytes::Bytes>>(entry)? {
            Maintenance::MemberMemory(bytes) => self.keyspace.set_member_memory(bytes),
            Maintenance::DiskLimit(bytes) => self.keyspace.set_disk_limit(bytes),
            Maintenance::DropPieces => self.keyspace.drop_pieces(),
            Maintenance::Evict(choice) => {
                let evicted = self.keyspace.evict(&choice);
                self.key_counts.lock().evicted += evicted;
                self.report_written_keys();
            }
            Maintenance::Stall(timestamp) => {
                self.keyspace.set_expiry_paused(true);
                if self.move_clock(&timestamp).is_ok() {
                    self.keyspace.extend_leases();
                }
            }
            Maintenance::Resume => self.keyspace.set_expiry_paused(false),
            Maintenance::Piece { upload, nth, is_last, bytes } => {
                if !self.keyspace.add_piece(upload, nth, bytes, Some(&Arc::new(entry.clone()))) {
                    result = Err(Refused::TooEarly);
                } else if is_last {
                    // Pass `None` as the log entry, so that the store copies the values instead of referencing the
                    // request's buffer. Otherwise a single value could keep the whole reassembled request in memory.
                    let request = self.keyspace.take_pieces();
                    return self.apply_request_in(index, &request, None);
                }
            }
        }
        self.publish();
        self.audience.end_entry(&mut self.keyspace, index);
        Ok(result)
    }
}

#[cfg(test)]
mod tests;
