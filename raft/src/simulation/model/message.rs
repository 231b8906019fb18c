//! The messages of the model.

use crate::fingerprint::fingerprint;
use crate::simulation::{Reply, Request, Sent};
use crate::types::PeerId;

/// A request or a reply on the network.
#[derive(Clone, Debug, Hash)]
pub struct Message {
    /// The sender.
    pub from: PeerId,
    /// The receiver.
    pub to: PeerId,
    /// The content.
    pub body: Body,
    /// The caller's record of the call. It travels with the request and with the reply, so that a
    /// peer's state needs no table of its open calls.
    pub(super) sent: Sent,
}

/// The content of a message.
#[derive(Clone, Debug, Hash)]
pub enum Body {
    /// A request.
    Request(Request),
    /// The reply to a request.
    Reply(Reply),
}

impl Message {
    /// A hash that identifies the message.
    pub fn fingerprint(&self) -> u128 {
        fingerprint(self)
    }

    /// Whether this message belongs to a request for a pre-vote.
    pub fn is_pre_vote(&self) -> bool {
        matches!(&self.sent, Sent::Vote(args) if args.pre_vote)
    }

    pub(super) fn clear_header(&mut self) {
        match &mut self.body {
            Body::Request(request) => request.clear_header(),
            Body::Reply(reply) => reply.clear_header(),
        }
    }
}
