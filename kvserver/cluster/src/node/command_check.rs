//! Checks that a [`ShardCommand`] can be decoded. A leader appends no other command.
//!
//! If a replica still finds a command in the log that it cannot decode, its reaction depends on the feature level. At
//! levels 1 and 2 it skips the command, because leaders of those levels could append any bytes that a client sent. At a
//! higher level the command must come from a later release, so the replica stops instead of diverging (`check_skipped`
//! in `kvserver/src/machine/sharded.rs`).

use oarlock_kvserver::Op;
use oarlock_kvserver::sharding::Counted;
use oarlock_rpc::codec::{self, CodecError};

use super::messages::ShardCommand;

/// Fails unless `bytes` decode as a command. The operations are decoded one by one, without copying their keys and
/// values.
pub(super) fn check_command(bytes: &[u8]) -> Result<(), CodecError> {
    codec::decode_as::<ShardCommand, ShardCommand<Counted<(u16, Op<&[u8]>)>>>(bytes).map(drop)
}
