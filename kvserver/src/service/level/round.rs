//! The rule by which a leader raises the level. The caller passes in the answers and the time.

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_keyspace::Level;
use oarlock_raft::{Configuration, PeerId, Term};

/// One round in which a leader asks all members, itself included, which level they offer. A
/// [`KvServer`](crate::KvServer) runs such rounds by itself.
///
/// A round knows nothing of earlier rounds, because a member may have gone back to an older build
/// since. A member can still do that between its answer and the entry. That member then stops at the
/// entry, and so its state never differs from that of the others.
///
/// ```
/// use std::time::Duration;
/// use oarlock_kvserver::{Level, LevelRound};
/// use oarlock_raft::{Configuration, PeerId};
///
/// let members = Configuration::of_voters([PeerId(1), PeerId(2)]);
/// let (term, now) = (7, Duration::ZERO);
///
/// let mut round = LevelRound::begin(term, now);
/// round.hear(PeerId(1), Level::TWO);
/// assert_eq!(round.decide(Some(term), &members, Level::ONE, now), None);
/// round.hear(PeerId(2), Level::TWO);
/// assert_eq!(round.decide(Some(term), &members, Level::ONE, now), Some(Level::TWO));
/// ```
#[derive(Clone, Debug)]
pub struct LevelRound {
    term: Term,
    began: Duration,
    offers: BTreeMap<PeerId, Level>,
}

impl LevelRound {
    /// A round that is older than this decides nothing. That can happen after a pause of the leader's process.
    pub const AGE_MAX: Duration = Duration::from_secs(1);

    /// Begins a round of the leader of `term`, before it sends the first question. `now` is the time
    /// since any fixed moment.
    pub fn begin(term: Term, now: Duration) -> Self {
        Self { term, began: now, offers: BTreeMap::new() }
    }

    /// Records that `member` has answered this round's question with the level `offer`.
    pub fn hear(&mut self, member: PeerId, offer: Level) {
        self.offers.insert(member, offer);
    }

    /// Lets the level rise without an answer of `member`.
    ///
    /// This is for a new cluster that has executed no request, and for a member that has never been seen in it. No
    /// older build has served that cluster, so no downgrade has to remain possible.
    pub fn excuse(&mut self, member: PeerId) {
        self.offers.entry(member).or_insert(Level::HIGHEST);
    }

    /// The level to which the leader is to raise the group now, if any. `leads_in` is the term in
    /// which it leads, `configuration` the latest in its log, and `current` the level of its state.
    ///
    /// Every member counts that receives the log: also a learner, a voter that is leaving, and a member that was added
    /// during the round. A member that has not replied counts as offering [`Level::ONE`].
    pub fn decide(
        &self,
        leads_in: Option<Term>,
        configuration: &Configuration,
        current: Level,
        now: Duration,
    ) -> Option<Level> {
        if leads_in != Some(self.term) || now.saturating_sub(self.began) > Self::AGE_MAX {
            return None;
        }

        let offer_of = |member| self.offers.get(&member).copied().unwrap_or(Level::ONE);
        let lowest = configuration.members().into_iter().map(offer_of).min()?;

        // A leader that is being removed may no longer be a member, and all members may run a newer build than it does.
        Some(lowest.min(Level::HIGHEST)).filter(|level| *level > current)
    }
}
