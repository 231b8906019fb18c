//! The bugs that the simulation finds and that are not fixed yet.
//!
//! A run that fails only by such a bug is an expected failure: it is reported, but does not fail a campaign or a test.
//! Each entry also hides any other bug with the same invariant and features, so it is as narrow as possible.

use super::features::Feature::{
    self, Caches, CutLink, CutLinkOneWay, Gateways, GroupChanges, Groups, LargeMessages,
    LargeReads, LargeWrites, LateWrites, LongReplies, LongScripts, ManyGateways, Messages,
    Permissions, SlowClientLinks, SlowNodeLinks, SmallMemory,
};
use super::features::Features;
use crate::engine::invariant::Invariant;

const LARGE_VALUES: &[Feature] = &[LargeMessages, LargeReads, LargeWrites];

/// A bug in the product that is not fixed yet.
#[derive(Debug, PartialEq, Eq)]
pub struct KnownBug {
    /// What goes wrong.
    pub summary: &'static str,
    /// The invariants that it breaks.
    pub invariants: &'static [Invariant],
    /// Words that each of its violations has, such as the name of a host.
    pub words: &'static str,
    /// A run can meet the bug if it has at least one feature from each of these lists.
    pub needs: &'static [&'static [Feature]],
    /// The seed and the features of a small run that fails by it. Once the bug is fixed, they make its regression test.
    pub example: (u64, &'static str),
}

impl KnownBug {
    /// All known bugs.
    pub const ALL: &[Self] = &[
        Self {
            summary: "a gateway takes a busy link for a dead node",
            invariants: &[Invariant::HealthyClustersServe, Invariant::GatewaysHideFaults],
            words: "a client of G",
            needs: &[
                &[Gateways],
                &[SlowClientLinks],
                &[LargeMessages, LargeReads, LargeWrites, LongReplies],
            ],
            example: (5, "counters,large-messages,gateways,slow-client-links"),
        },
        Self {
            summary: "an abandoned write waits behind a long script, and lands late",
            invariants: &[Invariant::NoWriteLandsLate],
            words: "",
            needs: &[&[LateWrites], &[LongScripts]],
            example: (1, "late-writes,long-scripts"),
        },
        Self {
            summary: "a gateway misses invalidations and messages while its user lacks a permission",
            invariants: &[Invariant::CachesAreInvalidated, Invariant::SubscribersMissNothing],
            words: "G11",
            needs: &[&[Gateways], &[Permissions], &[Caches, Messages, LargeMessages]],
            example: (1, "caches,permissions,gateways"),
        },
        Self {
            summary: "replies that are queued for gateways exhaust a node's memory",
            invariants: &[Invariant::HostsStayWithinMemory],
            words: ": H",
            needs: &[&[ManyGateways], &[SmallMemory], &[LargeReads]],
            example: (16, "large-reads,many-gateways,slow-client-links,small-memory"),
        },
        Self {
            summary: "large replies to other gateways evict the session of an idle gateway",
            invariants: &[Invariant::GatewaysHideFaults],
            words: "UNKNOWNRESULT",
            needs: &[&[ManyGateways], &[LargeWrites]],
            example: (17, "large-writes,pause,many-gateways"),
        },
        Self {
            summary: "commands fail while large values cross a slow link between nodes",
            invariants: &[Invariant::HealthyClustersServe],
            words: "",
            needs: &[&[SlowNodeLinks], LARGE_VALUES],
            example: (2, "large-writes,slow-node-links"),
        },
        Self {
            summary: "a change of users at a gateway fails while a link between two groups' leaders is cut",
            invariants: &[Invariant::GatewaysHideFaults],
            words: "after ACL,",
            needs: &[&[Gateways], &[Groups, GroupChanges], &[CutLink, CutLinkOneWay]],
            example: (2, "users,cut-link,gateways,groups"),
        },
        Self {
            summary: "a change of settings at a gateway fails while a link between two groups' leaders is cut",
            invariants: &[Invariant::GatewaysHideFaults],
            words: "after CONFIG,",
            needs: &[&[Gateways], &[Groups, GroupChanges], &[CutLink, CutLinkOneWay]],
            example: (1, "settings,cut-link,gateways,groups"),
        },
    ];

    /// The known bug that explains the violation with this `message`, in a run with `features`.
    pub(crate) fn explaining(message: &str, features: Features) -> Option<&'static Self> {
        let number = Invariant::number_in(message)?;
        Self::ALL.iter().find(|bug| {
            bug.invariants.iter().any(|invariant| invariant.number() == number)
                && message.contains(bug.words)
                && bug.needs.iter().all(|choices| features.has_any(choices))
        })
    }
}
