//! Checks that this build can read the bytes of a [`ShardCommand`].
//!
//! A leader appends no command that fails the check. But leaders of earlier releases appended any
//! bytes that a client sent, and those entries had no effect. So a peer tells two cases apart:
//!
//! - A command with a variant that this build does not know is of a later build. Other peers execute
//!   it, so this peer must stop.
//! - All other bytes are no command to any build, and every peer skips them.

use std::fmt;
use std::marker::PhantomData;

use oarlock_kvserver::Op;
use oarlock_kvserver::sharding::UnreadableCommand;
use oarlock_rpc::codec::{self, CodecError, Wire};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::messages::ShardCommand;

/// How serde words the error for a variant that an enum does not have.
const UNKNOWN_VARIANT: &str = "expected variant index";

/// Fails unless `bytes` decode as a command. The keys and values of its operations are not copied.
pub(super) fn check_command(bytes: &[u8]) -> Result<(), UnreadableCommand> {
    type Checked<'a> = ShardCommand<Discarded<(u16, Op<&'a [u8]>)>>;

    let Err(error) = codec::decode_as::<ShardCommand, Checked<'_>>(bytes) else { return Ok(()) };
    let has_unknown_variant =
        matches!(&error, CodecError::Malformed { reason, .. } if reason.contains(UNKNOWN_VARIANT));
    if has_unknown_variant && begins_like_a_command(bytes) {
        return Err(UnreadableCommand::OfLaterBuild(error));
    }
    Err(UnreadableCommand::Malformed(error))
}

/// Whether `bytes` begin with the schema of commands, and then the number of one of at most 256 variants.
fn begins_like_a_command(bytes: &[u8]) -> bool {
    matches!(bytes, [<ShardCommand as Wire>::SCHEMA, _, 0, 0, 0, ..])
}

/// A list whose items are decoded and dropped one by one, so that it needs no memory.
struct Discarded<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Discarded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(PhantomData))
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for Discarded<T> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<T>()?.is_some() {}
        Ok(self)
    }
}
