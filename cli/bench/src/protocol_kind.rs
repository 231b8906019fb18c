//! The values of `--protocol`, and the features that each protocol supports.

use super::etcd::Etcd;
use super::protocol::Protocol;
use super::redis::{Redis, WaitingRedis};
use super::zookeeper::{self, ZooKeeper};

/// The protocol of the nodes under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ProtocolKind {
    /// The Redis protocol, for Oarlock and Redis.
    Redis,
    /// The Redis protocol, with `WAITAOF` after each write to wait for the disks of the primary and
    /// of one replica.
    RedisWaitaof,
    /// gRPC, for etcd 3.
    Etcd,
    /// ZooKeeper's own protocol. A get is a `sync` and a `getData`; keys are created before they
    /// are measured.
    #[value(name = "zookeeper")]
    ZooKeeper,
}

impl ProtocolKind {
    /// Whether a connection may have several requests in flight, whose replies arrive in order. ZooKeeper also replies
    /// in order, but is excluded because a write may need a second request, which would change the order.
    pub(super) fn supports_pipelining(self) -> bool {
        self == Self::Redis
    }

    /// Whether the protocol has a ping, which does not touch the store.
    pub(super) fn supports_ping(self) -> bool {
        self != Self::Etcd
    }

    /// Whether all keys must be created before puts are measured.
    ///
    /// This is needed for ZooKeeper, where creating a znode is a different request from changing one. It also ensures
    /// that every session is open before the measurement begins. That matters because opening a session is itself a
    /// write in ZooKeeper.
    pub(super) fn creates_first(self) -> bool {
        self == Self::ZooKeeper
    }

    /// Whether a node must be prompted when its answer is late.
    pub(super) fn needs_reminders(self) -> bool {
        self == Self::ZooKeeper
    }

    /// The longest value, if the protocol sets a limit.
    pub(super) fn value_bytes_max(self) -> Option<usize> {
        (self == Self::ZooKeeper).then_some(zookeeper::VALUE_BYTES_MAX)
    }

    pub(super) fn new_protocol(self) -> Box<dyn Protocol> {
        match self {
            Self::Redis => Box::new(Redis),
            Self::RedisWaitaof => Box::new(WaitingRedis::default()),
            Self::Etcd => Box::new(Etcd::default()),
            Self::ZooKeeper => Box::new(ZooKeeper::default()),
        }
    }
}
