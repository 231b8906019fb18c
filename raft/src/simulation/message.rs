//! Raft's messages for a simulated network. They are opaque, except for the summaries that checks
//! and traces need.

use std::time::Instant;

use oarlock_rpc_core::codec::{self, Wire};

use super::Sent;
use crate::message::{
    APPEND_ENTRIES, AppendEntriesArgs, AppendEntriesReply, AppendOutcome, INSTALL_SNAPSHOT,
    InstallSnapshotArgs, InstallSnapshotReply, REQUEST_VOTE, RequestVoteArgs, RequestVoteReply,
    TIMEOUT_NOW, TimeoutNowArgs, TimeoutNowReply,
};
use crate::mutation::AfterDurable;
use crate::peer_header::PeerHeader;
use crate::rules::{Outgoing, Rules};
use crate::types::{Entry, EntryId, Index, PeerId, Term};

/// A request to a peer.
#[derive(Clone, Debug, Hash)]
pub struct Request {
    kind: Kind,
    header: PeerHeader,
}

#[derive(Clone, Debug, Hash)]
enum Kind {
    Vote(RequestVoteArgs),
    Append(AppendEntriesArgs),
    Chunk(InstallSnapshotArgs),
    TimeoutNow(TimeoutNowArgs),
}

/// A peer's answer.
#[derive(Clone, Debug, Hash)]
pub struct Reply {
    kind: ReplyKind,
    header: PeerHeader,
}

#[derive(Clone, Debug, Hash)]
enum ReplyKind {
    Vote(RequestVoteReply),
    Append(AppendEntriesReply),
    Chunk(InstallSnapshotReply),
    TimeoutNow(TimeoutNowReply),
}

/// The fields of a request that checks and traces need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestSummary {
    /// `RequestVote`.
    Vote {
        /// Whether this is a pre-vote.
        pre_vote: bool,
        /// The candidate.
        candidate: PeerId,
        /// The candidate's last entry.
        last: EntryId,
    },
    /// `AppendEntries`.
    Append {
        /// The entry before the new ones.
        prev: EntryId,
        /// How many there are.
        count: u64,
        /// The leader's commit index.
        commit: Index,
    },
    /// `InstallSnapshot`.
    SnapshotChunk {
        /// The last entry that the snapshot covers.
        last_included: EntryId,
        /// The chunk's offset in the snapshot.
        offset: u64,
    },
    /// `TimeoutNow`.
    TimeoutNow,
}

/// The fields of a reply that checks and traces need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplySummary {
    /// The replier's term.
    pub term: Term,
    /// The result of the request.
    pub result: ReplyResult,
}

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyResult {
    /// The vote or pre-vote was granted.
    VoteGranted,
    /// The vote or pre-vote was refused.
    VoteRefused,
    /// The logs match up to this index, durably.
    Matched(Index),
    /// The logs do not match at the entry before the new ones.
    Conflict,
    /// The sender's term is over.
    StaleTerm,
    /// This offset of the snapshot is wanted next.
    WantsOffset(u64),
    /// The snapshot is installed, or was not needed.
    Installed,
    /// The `TimeoutNow` was received.
    TimeoutNowReceived,
}

impl Request {
    pub(super) fn vote(args: RequestVoteArgs, header: PeerHeader) -> Self {
        Self { kind: Kind::Vote(args), header }
    }

    pub(super) fn clear_header(&mut self) {
        self.header = PeerHeader::default();
    }

    /// The request for an outgoing message, and the part of it that the sender keeps.
    pub(super) fn of(message: Outgoing) -> (Self, Sent) {
        match message {
            Outgoing::Append(args, sent, header) => {
                assert!(args.is_well_formed(), "entries that are no run: {args:?}");
                let term = args.term;
                (Self { kind: Kind::Append(args), header }, Sent::Append(term, sent))
            }
            Outgoing::Chunk(snapshot, sent, header) => {
                (Self { kind: Kind::Chunk(sent.of(&snapshot)), header }, Sent::Chunk(sent))
            }
            Outgoing::TimeoutNow(args) => {
                let term = args.term;
                let header = PeerHeader::default();
                (Self { kind: Kind::TimeoutNow(args), header }, Sent::TimeoutNow(term))
            }
        }
    }

    pub(super) fn handle(&self, rules: &mut Rules, now: Instant) -> AfterDurable<Reply> {
        let header = &self.header;
        match &self.kind {
            Kind::Vote(args) => {
                map(rules.answer_request_vote((args.clone(), header), now), ReplyKind::Vote)
            }
            Kind::Append(args) => {
                map(rules.answer_append_entries((args.clone(), header), now), ReplyKind::Append)
            }
            Kind::Chunk(args) => {
                map(rules.answer_install_snapshot((args.clone(), header), now), ReplyKind::Chunk)
            }
            Kind::TimeoutNow(args) => {
                map(rules.answer_timeout_now((args.clone(), header), now), ReplyKind::TimeoutNow)
            }
        }
    }

    /// The sender's term; for a pre-vote, the term in which it would campaign.
    pub fn term(&self) -> Term {
        match &self.kind {
            Kind::Vote(args) => args.term,
            Kind::Append(args) => args.term,
            Kind::Chunk(args) => args.term,
            Kind::TimeoutNow(args) => args.term,
        }
    }

    /// The fields that checks and traces need.
    pub fn summary(&self) -> RequestSummary {
        match &self.kind {
            Kind::Vote(args) => RequestSummary::Vote {
                pre_vote: args.pre_vote,
                candidate: args.candidate_id,
                last: args.last_log,
            },
            Kind::Append(args) => RequestSummary::Append {
                prev: args.prev_log,
                count: args.entries.len() as u64,
                commit: args.leader_commit,
            },
            Kind::Chunk(args) => RequestSummary::SnapshotChunk {
                last_included: args.last_included,
                offset: args.offset,
            },
            Kind::TimeoutNow(_) => RequestSummary::TimeoutNow,
        }
    }

    /// The entry that the sender has at `index`, as far as the request says.
    pub fn id_at(&self, index: Index) -> Option<EntryId> {
        match &self.kind {
            Kind::Append(args) if args.prev_log.index == index => Some(args.prev_log),
            Kind::Append(args) => {
                args.entries.iter().map(|e: &Entry| e.id).find(|id| id.index == index)
            }
            Kind::Chunk(args) => Some(args.last_included).filter(|id| id.index == index),
            Kind::Vote(_) | Kind::TimeoutNow(_) => None,
        }
    }

    /// The name of the request's method.
    pub fn method(&self) -> &'static str {
        match self.kind {
            Kind::Vote(_) => REQUEST_VOTE.name,
            Kind::Append(_) => APPEND_ENTRIES.name,
            Kind::Chunk(_) => INSTALL_SNAPSHOT.name,
            Kind::TimeoutNow(_) => TIMEOUT_NOW.name,
        }
    }

    /// The request as it is on the wire.
    pub fn encode(&self) -> Vec<u8> {
        match &self.kind {
            Kind::Vote(args) => encode(args, &self.header),
            Kind::Append(args) => encode(args, &self.header),
            Kind::Chunk(args) => encode(args, &self.header),
            Kind::TimeoutNow(args) => encode(args, &self.header),
        }
    }

    /// The request in `bytes`, unless a peer would ignore them.
    pub fn decode(method: &str, bytes: &[u8]) -> Option<Self> {
        let (args, header) = PeerHeader::split(bytes)?;
        let kind = if method == REQUEST_VOTE.name {
            Kind::Vote(codec::decode(args).ok()?)
        } else if method == APPEND_ENTRIES.name {
            Kind::Append(codec::decode(args).ok().filter(AppendEntriesArgs::is_well_formed)?)
        } else if method == INSTALL_SNAPSHOT.name {
            Kind::Chunk(codec::decode(args).ok().filter(InstallSnapshotArgs::is_well_formed)?)
        } else if method == TIMEOUT_NOW.name {
            Kind::TimeoutNow(codec::decode(args).ok()?)
        } else {
            return None;
        };
        Some(Self { kind, header })
    }

    /// The request after it was encoded and decoded.
    ///
    /// # Panics
    ///
    /// If that has changed it.
    #[must_use]
    pub fn through_codec(&self) -> Self {
        let kind = match &self.kind {
            Kind::Vote(args) => Kind::Vote(round_trip(args)),
            Kind::Append(args) => Kind::Append(round_trip(args)),
            Kind::Chunk(args) => Kind::Chunk(round_trip(args)),
            Kind::TimeoutNow(args) => Kind::TimeoutNow(round_trip(args)),
        };
        Self { kind, header: round_trip(&self.header) }
    }
}

impl Reply {
    pub(super) fn clear_header(&mut self) {
        self.header = PeerHeader::default();
    }

    /// The reply as it is on the wire.
    pub fn encode(&self) -> Vec<u8> {
        match &self.kind {
            ReplyKind::Vote(reply) => encode(reply, &self.header),
            ReplyKind::Append(reply) => encode(reply, &self.header),
            ReplyKind::Chunk(reply) => encode(reply, &self.header),
            ReplyKind::TimeoutNow(reply) => encode(reply, &self.header),
        }
    }

    /// Decodes `bytes` as a reply of the same RPC as `self`. Returns `None` if a peer would ignore
    /// those bytes.
    pub fn decode_alike(&self, bytes: &[u8]) -> Option<Self> {
        let (reply, header) = PeerHeader::split(bytes)?;
        let kind = match self.kind {
            ReplyKind::Vote(_) => ReplyKind::Vote(codec::decode(reply).ok()?),
            ReplyKind::Append(_) => ReplyKind::Append(codec::decode(reply).ok()?),
            ReplyKind::Chunk(_) => ReplyKind::Chunk(codec::decode(reply).ok()?),
            ReplyKind::TimeoutNow(_) => ReplyKind::TimeoutNow(codec::decode(reply).ok()?),
        };
        Some(Self { kind, header })
    }

    /// The fields that checks and traces need.
    pub fn summary(&self) -> ReplySummary {
        match &self.kind {
            ReplyKind::Vote(reply) => ReplySummary {
                term: reply.term,
                result: if reply.vote_granted {
                    ReplyResult::VoteGranted
                } else {
                    ReplyResult::VoteRefused
                },
            },
            ReplyKind::Append(reply) => ReplySummary {
                term: reply.term,
                result: match reply.outcome {
                    AppendOutcome::Matched { index } => ReplyResult::Matched(index),
                    AppendOutcome::Conflict { .. } => ReplyResult::Conflict,
                    AppendOutcome::StaleTerm => ReplyResult::StaleTerm,
                },
            },
            ReplyKind::Chunk(reply) => ReplySummary {
                term: reply.term,
                result: reply.wants.map_or(ReplyResult::Installed, ReplyResult::WantsOffset),
            },
            ReplyKind::TimeoutNow(reply) => {
                ReplySummary { term: reply.term, result: ReplyResult::TimeoutNowReceived }
            }
        }
    }
}

fn map<T>(
    answer: AfterDurable<(T, PeerHeader)>,
    kind: impl FnOnce(T) -> ReplyKind,
) -> AfterDurable<Reply> {
    let AfterDurable { value: (value, header), until } = answer;
    AfterDurable { value: Reply { kind: kind(value), header }, until }
}

fn encode(message: &impl Wire, header: &PeerHeader) -> Vec<u8> {
    let mut bytes = codec::encode(message).expect("a peer's messages fit their limit");
    header.append_to(&mut bytes);
    bytes
}

fn round_trip<T: Wire + PartialEq + std::fmt::Debug>(message: &T) -> T {
    let bytes = codec::encode(message).expect("a peer's messages fit their limit");
    let decoded = codec::decode(&bytes).expect("an encoded message can be read");
    assert_eq!(&decoded, message, "the codec changes a message");
    decoded
}

/// Gives a reply, or the lack of one, to the sender's rules.
pub(super) fn on_reply(
    rules: &mut Rules,
    peer: PeerId,
    sent: &Sent,
    reply: Option<&Reply>,
    now: Instant,
) {
    let reply = reply.filter(|reply| rules.accept_reply_header(peer, &reply.header, now));
    match (sent, reply.map(|reply| &reply.kind)) {
        (Sent::Vote(args), Some(ReplyKind::Vote(reply))) => {
            rules.on_vote_reply(peer, args, reply, now);
        }
        (Sent::Vote(_), None) => {}
        (Sent::Append(term, sent), Some(ReplyKind::Append(reply))) => {
            rules.on_append_reply(peer, *term, sent, Some(reply), now);
        }
        (Sent::Append(term, sent), None) => rules.on_append_reply(peer, *term, sent, None, now),
        (Sent::Chunk(sent), Some(ReplyKind::Chunk(reply))) => {
            rules.on_chunk_reply(peer, sent, Some(reply), now);
        }
        (Sent::Chunk(sent), None) => rules.on_chunk_reply(peer, sent, None, now),
        (Sent::TimeoutNow(term), Some(ReplyKind::TimeoutNow(reply))) => {
            rules.on_timeout_now_reply(*term, Some(reply), now);
        }
        (Sent::TimeoutNow(term), None) => rules.on_timeout_now_reply(*term, None, now),
        (sent, reply) => unreachable!("{reply:?} answers {sent:?}"),
    }
}
