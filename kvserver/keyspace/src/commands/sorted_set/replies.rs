//! Members and scores in replies.

use super::score;
use super::value::Scored;
use crate::commands::prelude::*;
use crate::operation::Protocol;

/// How an array holds members and their scores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// Only the members.
    Members,
    /// Each member, and after it its score.
    Flat,
    /// An array of member and score for each member.
    Pairs,
}

impl Layout {
    /// The layout for a command that takes the option `WITHSCORES`.
    pub(super) fn of(has_scores: bool, protocol: Protocol) -> Self {
        match (has_scores, protocol) {
            (false, _) => Self::Members,
            (true, Protocol::Resp2) => Self::Flat,
            (true, Protocol::Resp3) => Self::Pairs,
        }
    }

    /// Builds the items of an array of `members`. Fails if they exceed the request's reply limit.
    pub(super) fn items<'s>(
        self,
        data: &Database<'_>,
        members: impl IntoIterator<Item = Result<Scored<'s>, OpError>>,
    ) -> Result<Items, OpError> {
        let mut items = Items::default();
        for scored in members {
            let Scored { member, score } = scored?;
            match self {
                Self::Members => data.push_bulk(&mut items, member)?,
                Self::Flat => {
                    data.push_bulk(&mut items, member)?;
                    items.push(score_reply(data, score)?);
                }
                Self::Pairs => {
                    let member = data.bulk(member)?;
                    data.budget.charge_reply(0)?;
                    items.push(Reply::Array(vec![member, score_reply(data, score)?]));
                }
            }
        }
        Ok(items)
    }
}

/// The text of a score, charged as an item of a reply.
pub(super) fn score_text(data: &Database<'_>, score: f64) -> Result<String, OpError> {
    data.budget.charge(Work::PrintDouble)?;
    let text = score::to_text(score);
    data.budget.charge_reply(text.len())?;
    Ok(text)
}

pub(super) fn score_reply(data: &Database<'_>, score: f64) -> Result<Reply, OpError> {
    score_text(data, score).map(Reply::Double)
}
