//! The protocols that nodes may speak, and what each allows.

use super::etcd::Etcd;
use super::protocol::Protocol;
use super::redis::Redis;
use super::zookeeper::{self, ZooKeeper};

/// What the nodes speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ProtocolKind {
    /// The Redis protocol, as Oarlock does.
    Redis,
    /// gRPC, as etcd 3 does.
    Etcd,
    /// ZooKeeper's own protocol. A get is a `sync` and a `getData`; keys are created before they are measured.
    #[value(name = "zookeeper")]
    ZooKeeper,
}

impl ProtocolKind {
    /// Whether a connection may have several requests under way, which are answered in the order they
    /// are sent. ZooKeeper answers so, but a put may take it two requests.
    pub(super) fn takes_pipelines(self) -> bool {
        self == Self::Redis
    }

    /// Whether the protocol has a ping, which asks nothing of the store.
    pub(super) fn takes_pings(self) -> bool {
        self != Self::Etcd
    }

    /// Whether keys must be there before puts are measured. To create a znode is another request than to
    /// change it; and sessions, which are writes too, are then open as well.
    pub(super) fn creates_first(self) -> bool {
        self == Self::ZooKeeper
    }

    /// Whether nodes are to be reminded of what they have not answered for long.
    pub(super) fn reminds(self) -> bool {
        self == Self::ZooKeeper
    }

    /// The longest value that the nodes take, if it is their protocol that says so.
    pub(super) fn value_bytes_max(self) -> Option<usize> {
        (self == Self::ZooKeeper).then_some(zookeeper::VALUE_BYTES_MAX)
    }

    pub(super) fn new_protocol(self) -> Box<dyn Protocol> {
        match self {
            Self::Redis => Box::new(Redis),
            Self::Etcd => Box::new(Etcd::default()),
            Self::ZooKeeper => Box::new(ZooKeeper::default()),
        }
    }
}
