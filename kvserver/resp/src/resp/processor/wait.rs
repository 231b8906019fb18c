//! The states of a connection: why its next command cannot run yet, and what ends that wait.
//!
//! A connection is always in one [`Activity`]. [`Reason`] lists every wait that a parsed command can have before it
//! joins a request or after its result has arrived. A request may then wait for a drain or a pub/sub backlog
//! (`serving::late_writes`), and postponed writes wait for earlier portions of their pipeline (`pipeline`). A wait ends
//! when what it waits for has happened, at its deadline, or [with its client](Reason::ends_with_client). It also ends
//! when the node closes the connection, and then its command is dropped. The module `suspension` makes these
//! transitions.
//!
//! # The waits of a write
//!
//! A gateway has no Sentinel interface, makes no cluster queries, and forwards `CLIENT PAUSE` to a
//! node. So `MasterSwitch`, `Naming`, `ClusterQuery` and `ClientPause` occur only at a node. After
//! each wait, the command is checked again from the start.
//!
//! Once the event loop has seen a reset, it drops every command that has not joined a batch. A command in a batch is
//! still sent, but is dropped if it returns as postponed. The last column is about an *orderly close* (a FIN).
//!
//! | reason | the write waits until | after an orderly close |
//! |---|---|---|
//! | `EarlierCommands`, or a request in flight | the connection's earlier commands have their results. A connection has one request in flight, with at most 1,024 commands or about 1 MiB | it continues |
//! | `Announcement` | all nodes know the client's earlier subscription change, or 1 MiB of messages is held; 1 s at most | it continues |
//! | `MasterSwitch`, only at the outgoing master, and only for a library that resends unanswered writes after a switch (go-redis) | 400 ms have passed since the switch began. The write then proceeds normally, without an error | it is dropped |
//! | `BlockedClients`, if the write could remove or see elements that this client has just added | the clients that are blocked on a key which this client has just filled have tried to pop; 0.5 s at most | it continues |
//! | `Users`, if this process's ACL may be stale or would deny the command, or a gateway knows too low a feature level for it | the ACL has been read from the leader, or that request fails | it continues |
//! | `ClientPause` | the pause expires, or `CLIENT UNPAUSE` | it is dropped |
//! | `KeyEviction`, if the write may add data and key eviction is behind | key eviction has caught up, has freed nothing for 2 s, or the write fits the connection's *allowance* of 16 KiB per second. A larger write accumulates several seconds' allowance | it stops waiting, and continues |
//! | `Data`, for a blocking command | see [below](#blocking-commands) | see below |
//! | `Fence`, after the write, and before the postponed commands of its pipeline are sent again | this node has received the invalidations that the write causes; 1 s at most for each executed part of the pipeline | it continues, and the reply is still sent |
//!
//! A gateway accepts clients before it has reached any node. Until it has received the ACL, a write waits in `Users`.
//! The write fails if the gateway reaches no node within its `--wait`.
//!
//! Key eviction is *behind* while recent writes have grown the data beyond `maxmemory` by more than eviction has made
//! up for. The tolerance is a sixteenth of `maxmemory`, and at least 1 MiB (`kvserver/src/machine/back_pressure.rs`).
//!
//! During a `CLIENT PAUSE`, a gateway's write waits in the store's request sender, which cannot see the connection. So
//! a node drops the write of a client that disconnects during the pause, but a gateway still sends it if the pause ends
//! within 2 s after the write joined a batch.
//!
//! ## Blocking commands
//!
//! A blocking pop usually begins with a read that checks whether its keys have data, and pops with a second request.
//! Each of these requests is an *attempt*. Between attempts, the command sleeps in the wait `Data`:
//!
//! | it sleeps | until |
//! |---|---|
//! | while its keys have no data | one of its keys is written, or its time-out. `XREADGROUP … CLAIM` also wakes when a pending entry has been idle for long enough to be claimed |
//! | after one of its keys is written, until this process learns of the write | the local replica applies it, or the change feed delivers it. If no replica replies, the command checks its keys every 2 s (1.5 s at a gateway) |
//! | while older blocked clients of this process wait for the same key | they have popped or left, a write adds enough elements for it too, or its time-out |
//! | while its group has too many unacknowledged pops: 65,536, or about 80 MiB (about 64 MiB for a pop above 64 KiB) | some are acknowledged or expire, or its time-out |
//! | during a `CLIENT PAUSE` at a node that began after the command passed its checks. Otherwise it waits in `ClientPause`, like any write | the pause ends. Its time-out applies only if it has made an attempt and has found no data |
//! | for 1.5 s after its node stops being the Sentinel master | that time has passed, or its time-out |
//! | between failed attempts at a gateway, for 100 ms each time | a repeated attempt succeeds, even past its time-out, or fails for a reason other than a missing or busy leader. An unknown result is retried only for a command whose elements are redelivered |
//!
//! `CLIENT UNBLOCK` ends each of these. A command that has slept until its time-out checks its keys once more, and
//! still pops if they have data.
//!
//! At a gateway that has no ACL yet, a blocking command or a subscription repeats its read of the ACL (`Users`) while
//! that finds no leader. After an orderly close, a blocking command gets the read's error, and a subscription closes
//! the connection. The command is not blocked yet, so neither its time-out nor `CLIENT UNBLOCK` applies.
//!
//! After an orderly close, a blocking command that has slept, or would have to sleep, closes the connection. That drops
//! the commands behind it. A command that has not slept yet still makes its first attempt, and pops if that finds data,
//! even if a `CLIENT PAUSE` has begun since its checks. The commands behind it then continue under the lateness rule.
//! An element that it pops under a lease returns to its key if the reply is not delivered.
//!
//! ## Waits of earlier commands
//!
//! A write waits for an earlier read that the leader sends back for a retry. That happens if the read finds an expired
//! key while key expiry is paused. That pause begins once a slow command has stalled writes for 2 s, and ends when
//! writes have run without delay for 0.5 s, or about 5 s after the stall. The leader also sends reads back after an
//! outage, if any key has an absolute expiry time, until the new leader's first timestamp is applied. A read also waits
//! for a write to its keys that has been uncommitted for 0.9 s, until that write commits or the read's deadline passes.
//! And a read is repeated, with its deadline clock stopped, while the node that receives it has no memory for its reply
//! of 64 KiB or more. If a read gets `TRYAGAIN` or `CLUSTERDOWN`, so does the write behind it.
//!
//! The following waits also apply to other commands, and delay a write that is pipelined behind one of them. [`Reason`]
//! says what ends each one.
//!
//! | reason | the earlier command | after an orderly close, the write |
//! |---|---|---|
//! | `Users` | gives a password (`AUTH`, `HELLO`), shows users, or is `MONITOR` or `SYNC`. These read the ACL from the leader even if the local copy seems current. A gateway skips the read for its own current or previous password, and for the clients' password | continues |
//! | `PasswordCheck`, only at a gateway | gives a password for the gateway's user, other than the gateway's current one (1 s at most) | continues |
//! | `Fence` | is a tracked read (250 ms at most), a write whose reply waits for invalidations, `CLIENT TRACKING`, or a tracking client's `PING` or `INFO` (1 s at most) | continues |
//! | `CatchUp` | is a subscription or a subscriber's `PING`, and waits for this process's change feed | is dropped if the current attempt fails or takes more than 2.5 s, and otherwise continues |
//! | `ClusterQuery` | is about all clients, such as `CLIENT LIST` | continues |
//! | `Naming` | is a Sentinel command | continues |
//! | `Kills` | is `CLIENT KILL`, which also withholds earlier replies that have not been sent | continues |
//! | `BackgroundReply` | is `SAVE`, `SYNC`, or a command that a gateway forwards to a node, such as `ACL LIST` | is dropped. Behind `SYNC` it is always dropped, because `SYNC` closes the connection |
//!
//! A transaction waits at its `EXEC` in `CatchUp` if it contains a subscription, and in `ClusterQuery` if it contains a
//! command about all clients. Its writes are sent only afterwards.
//!
//! # Disconnection
//!
//! In the tables, "continues" means that an orderly close alone does not cancel the write, because a script may close
//! its side of the connection and still read the replies. `serving::late_writes` then refuses the write if the
//! connection has made no progress for 2 s. That module also lists the waits of the socket itself, and defines
//! `is_ending`, `is_closing` and the related flags.

use std::time::Instant;

use super::fences::FencePoint;
use super::in_flight::{InFlight, Sent};
use crate::resp::server_state::announcer::Version;

/// What a connection is doing.
#[expect(clippy::large_enum_variant, reason = "a box would cost an allocation for each request")]
pub(super) enum Activity {
    /// It processes commands, or waits for input.
    Running,
    Waiting(Wait),
    /// Its request is at the store, which always returns a result, or is still held at the connection. A request at the
    /// store cannot be called back, even if the client disconnects.
    InFlight(InFlight),
}

impl Activity {
    pub(super) fn waiting(reason: Reason, deadline: Option<Instant>) -> Self {
        Self::Waiting(Wait { reason, deadline })
    }

    /// The size of the replies that a split command has gathered from earlier requests.
    pub(super) fn gathered_bytes(&self) -> usize {
        match self {
            Self::InFlight(InFlight { sent: Sent::Pipeline(sent), .. }) => sent.gathered_bytes(),
            _ => 0,
        }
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
    /// The command cannot share a request with the client's earlier commands, so those must get
    /// their replies first. Either their pipeline is sent, or, if they changed subscriptions, the
    /// wait for an [`Announcement`](Self::Announcement) begins. Every other wait of a command
    /// begins only after this one.
    EarlierCommands,
    /// The client has changed its subscriptions. The replies to those changes, and all later commands, wait until all
    /// nodes know this version of the node's subscriptions, so that every later `PUBLISH` counts the subscriber. The
    /// wait ends early if the held messages exceed 1 MiB, and times out after 1 s.
    Announcement(Version),
    /// This node is about to stop being the Sentinels' master, and the client's library would send the write again to
    /// the next one. It ends 400 ms after the switch began, or when the client disconnects.
    MasterSwitch,
    /// The command would remove or see elements that this client has just added, so the clients that are blocked on
    /// those keys go first. It ends when they have made their attempts at all nodes, and times out after 0.5 s. A
    /// gateway waits only for its own clients, and no node waits for those.
    BlockedClients,
    /// This process's copy of the ACL may be stale, or would deny the command, so a request fetches
    /// the current ACL. If that request fails and the copy may be stale, a data command gets the
    /// request's error.
    ///
    /// A gateway continues with its existing copy instead, if it has one and the nodes have not
    /// refused its login. That is safe because the nodes check every command again.
    ///
    /// A gateway also makes this request before it refuses a command for its feature level.
    Users,
    /// `CLIENT PAUSE` holds the command until the pause expires or `CLIENT UNPAUSE` ends it.
    ClientPause,
    /// The command may add data, key eviction is not keeping up, and the client has used up the
    /// small amount that it may write per second regardless (its *allowance*). The wait ends when
    /// eviction has caught up or the allowance is renewed. After a disconnection, the command does
    /// not wait.
    KeyEviction,
    /// For client-side caching, this node must first receive the invalidations of all earlier
    /// writes. The wait ends when the node has caught up. It times out within 1 s, which may
    /// invalidate all caches. For a fence after a write, the reply waits instead of the command, and so do the
    /// postponed commands of its pipeline.
    Fence(FencePoint),
    /// A subscription, or a subscriber's `PING`, needs this node to have caught up. An attempt that fails, or has no
    /// result after 2.5 s, is repeated without limit. The connection is closed instead if the client has disconnected,
    /// or has waited for 2 s at a node that has no leader, lags or is cut off from a group. In the second case it stays
    /// open if a write of its pipeline may have been executed, because the client would repeat that write.
    CatchUp,
    /// A command about all clients waits for the replies of the other nodes, and times out after 1 s.
    ClusterQuery,
    /// At a gateway, `AUTH` or `HELLO` waits for a node to decide whether its password is valid. If the call fails, or
    /// times out after 1 s, the gateway accepts only its own current and previous password.
    PasswordCheck,
    /// A Sentinel command waits for a new leader to name the master, and times out after 1 s.
    Naming,
    /// A blocking command sleeps between its attempts. It wakes when one of its keys is written, at `CLIENT UNBLOCK`,
    /// at its time-out, or when a stream entry can be claimed. It also sleeps during `CLIENT PAUSE`, and for 1.5 s
    /// after a switch of the master. After an orderly close, a command that has not slept skips both waits. A pop also
    /// sleeps while its group has too many unacknowledged pops.
    Data,
    /// The reply to `CLIENT KILL` waits until the killed clients have no request in flight, and times out after 10 s.
    Kills,
    /// Another thread or node makes the reply, as for `SAVE` and `SYNC`. It ends with the last piece of that reply, and
    /// a node sets no time limit. A node executes the commands that one gateway forwards one at a time, so they also
    /// wait for each other. `CLIENT PAUSE` and `CLIENT UNPAUSE` have a queue of their own. The gateway retries a failed
    /// call until its `--wait` has passed.
    BackgroundReply,
}

impl Reason {
    /// Whether a disconnection of the client ends this wait, and closes the connection without
    /// executing the command.
    ///
    /// Two more waits can end that way, under their own conditions. For [`Data`](Self::Data),
    /// `Blocked` closes the connection without another attempt. [`CatchUp`](Self::CatchUp)
    /// closes the connection only when an attempt fails or times out.
    pub(super) fn ends_with_client(self) -> bool {
        matches!(self, Self::MasterSwitch | Self::ClientPause | Self::BackgroundReply)
    }
}
