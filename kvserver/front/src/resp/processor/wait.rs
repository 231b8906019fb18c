//! The states of a connection: why its next command cannot run yet, and what ends that wait.
//!
//! A connection is always in one [`Activity`]. [`Reason`] lists every wait that a parsed command can have before it is
//! sent to the store or after its result has arrived. A wait ends when what it waits for has happened, at its deadline,
//! or [with its client](Reason::ends_with_client). It also ends when the node closes the connection, and then its
//! command is dropped. The module `suspension` makes these transitions.
//!
//! # The waits of a write
//!
//! A gateway has no Sentinel interface, makes no cluster queries, and forwards `CLIENT PAUSE` to a node. So
//! `MasterSwitch`, `Naming`, `ClusterQuery` and `ClientPause` occur only at a node, and so do the two pauses in the row
//! of `Data`. During a `CLIENT PAUSE`, a gateway's write waits in the sender instead. After each wait, the command is
//! checked again from the start.
//!
//! | reason | the write waits until | if the client disconnects |
//! |---|---|---|
//! | `EarlierCommands`, or a request in flight | the connection's earlier commands have their results. A connection has one request in flight, with at most 1,024 commands or about 1 MiB | it continues |
//! | `Announcement` | all nodes know the client's earlier subscription change, or 1 MiB of messages is held; 1 s at most | it continues |
//! | `MasterSwitch` | 400 ms have passed since the switch began. The write then proceeds normally, without an error | it is dropped |
//! | `BlockedClients` | the clients that are blocked on a key which this client has just filled have tried to pop; 0.5 s at most | it continues |
//! | `Users` | the ACL has been read from the leader, or that request fails | it continues |
//! | `ClientPause` | the pause expires, or `CLIENT UNPAUSE` | it is dropped |
//! | `KeyEviction` | key eviction has caught up, or the write fits the connection's *allowance* of 16 KiB per second. A larger write accumulates several seconds' allowance | it stops waiting, and continues |
//! | `Data`, for a blocking command | one of its keys is written, `CLIENT UNBLOCK`, or its time-out. A pop also waits while its group has too many unacknowledged pops (65,536, or about 80 MiB; about 64 MiB for a pop above 64 KiB), until some are acknowledged or expire. It pops nothing during `CLIENT PAUSE`, or for 1.5 s after a master switch | the connection closes. A command that has not slept yet still makes its first attempt. An element that it pops under a lease returns to its key if the reply is not delivered |
//! | `Fence`, after the write | this node has received the invalidations that the write causes; 1 s at most | only the reply is lost |
//!
//! A blocking pop usually begins with a *probe*, which is a read that checks whether its keys have data. It pops with a
//! second request. Even if there is data, it sleeps while older blocked clients of this process go first, until they
//! have popped or left, or a write brings enough elements for it too. During `CLIENT PAUSE`, a command that has found
//! data or has not made its first attempt does not time out.
//!
//! If clients have no other address to try, as at a gateway, a blocking command also waits through an outage. It
//! repeats a failed attempt every 100 ms, even past its own time-out, and repeats a failed read of the ACL.
//!
//! The remaining reasons apply to other commands, and delay a write that is pipelined behind one of them: `Fence`
//! before a tracked read (250 ms) or before `PING`, `INFO` or `CLIENT TRACKING` (1 s), `CatchUp`, `ClusterQuery`,
//! `Naming`, `Kills` and `BackgroundReply`. The last also covers the commands that a gateway forwards to a node, such
//! as `ACL LIST`. `Kills` also withholds earlier replies that have not been sent. A disconnection during
//! `BackgroundReply` closes the connection, which drops the commands behind it. During `CatchUp`, that happens only if
//! the current attempt fails or takes more than 2.5 s. If it succeeds, those commands continue.
//!
//! # Disconnection
//!
//! In the table, "it continues" means that the disconnection alone does not cancel the write, because a script may
//! close its side of the connection and still read the replies. `serving::late_writes` then refuses the write if it has
//! waited for too long. That module also lists the waits of the socket itself.
//!
//! `is_ending` means that no more input will come: the client has closed its side, or the node has stopped reading.
//! `is_closing` means that the node closes the connection once the replies so far are sent.

use std::time::Instant;

use super::fences::FencePoint;
use super::in_flight::InFlight;
use crate::resp::server_state::announcer::Version;

/// What a connection is doing.
#[expect(clippy::large_enum_variant, reason = "a box would cost an allocation for each request")]
pub(super) enum Activity {
    /// It processes commands, or waits for input.
    Running,
    Waiting(Wait),
    /// Its request is at the store, which always returns a result. The request cannot be called back, even if the
    /// client disconnects.
    InFlight(InFlight),
}

impl Activity {
    pub(super) fn waiting(reason: Reason, deadline: Option<Instant>) -> Self {
        Self::Waiting(Wait { reason, deadline })
    }
}

#[derive(Clone, Copy)]
pub(super) struct Wait {
    pub(super) reason: Reason,
    /// When the wait times out.
    pub(super) deadline: Option<Instant>,
}

/// Why a connection waits. Unless a variant says otherwise, its command continues after a time-out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    /// The command cannot join the earlier ones, so they must be answered first. The pipeline is sent, or the wait for
    /// an [`Announcement`](Self::Announcement) begins. Every other wait of a command begins only after this one.
    EarlierCommands,
    /// The replies to changes of subscriptions wait until all nodes know this version of them, so that every later
    /// `PUBLISH` counts them. It ends early if the held messages exceed 1 MiB, and times out after 1 s.
    Announcement(Version),
    /// This node is about to stop being the Sentinels' master, and the client's library would send the write again to
    /// the next one. It lasts 400 ms, unless the client disconnects.
    MasterSwitch,
    /// The command would remove or see elements that this client has just added, so the clients that are blocked on
    /// those keys go first. It ends when they have made their attempts at all nodes, and times out after 0.5 s.
    BlockedClients,
    /// This process's copy of the ACL may be stale, or would deny the command, so a request fetches the current ACL. If
    /// that fails and the copy may be stale, a command on data gets the error. A gateway that already has an ACL, and
    /// that the nodes have not refused, continues with that ACL instead, because the nodes check every command again.
    Users,
    /// `CLIENT PAUSE` holds the command until the pause expires or `CLIENT UNPAUSE` ends it.
    ClientPause,
    /// The command may add data while eviction is behind, and its client has used up its allowance. It ends when
    /// eviction has caught up or the allowance is renewed. After a disconnection, the command does not wait.
    KeyEviction,
    /// Client-side caching needs this node to know all earlier writes. It ends when the node has caught up, and times
    /// out within 1 s, which may invalidate all caches. After a write, it is the reply that waits.
    Fence(FencePoint),
    /// A subscription, or a subscriber's `PING`, needs this node to have caught up. A failed attempt is repeated
    /// without limit, unless the client has disconnected or would be better served by another node.
    CatchUp,
    /// A command about all clients waits for the replies of the other nodes, and times out after 1 s.
    ClusterQuery,
    /// A Sentinel command waits for a new leader to name the master, and times out after 1 s.
    Naming,
    /// A blocking command sleeps between its attempts. It wakes when one of its keys is written, at `CLIENT UNBLOCK`,
    /// or at its time-out. It takes nothing during `CLIENT PAUSE`, or for 1.5 s after a switch of the master. A pop
    /// also sleeps while its group has too many unacknowledged pops.
    Data,
    /// The reply to `CLIENT KILL` waits until the killed clients have no request in flight, and times out after 10 s.
    Kills,
    /// Another thread or node makes the reply, as for `SAVE` and `SYNC`. It ends with the last piece of that reply.
    BackgroundReply,
}

impl Reason {
    /// Whether the connection closes, without executing the command, once no more input can come. `Blocked` does the
    /// same for [`Data`](Self::Data), after the attempts that it owes. [`CatchUp`](Self::CatchUp) closes it only when
    /// an attempt fails or times out.
    pub(super) fn ends_with_client(self) -> bool {
        matches!(self, Self::MasterSwitch | Self::ClientPause | Self::BackgroundReply)
    }
}
