//! Checks that this build can read the bytes of a [`ShardCommand`].
//!
//! A leader appends no command that fails the check. If the log has one all the same, the store's level
//! decides whether a peer skips it or stops.

use std::fmt;
use std::marker::PhantomData;

use oarlock_kvserver::Op;
use oarlock_rpc::codec::{self, CodecError};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::messages::ShardCommand;

/// Fails unless `bytes` decode as a command. The keys and values of its operations are not copied.
pub(super) fn check_command(bytes: &[u8]) -> Result<(), CodecError> {
    type Checked<'a> = ShardCommand<Discarded<(u16, Op<&'a [u8]>)>>;

    codec::decode_as::<ShardCommand, Checked<'_>>(bytes).map(drop)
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
