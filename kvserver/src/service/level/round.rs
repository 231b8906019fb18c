//! The rule by which a leader raises the level. The caller passes in the answers and the time.

use std::collections::BTreeMap;
use std::time::Duration;

use oarlock_keyspace::Level;
use oarlock_raft::{Configuration, PeerId, Term};

/// One poll in which a leader asks all members, including itself, for the highest feature level that they accept (their
/// *offer*). A [`KvServer`](crate::KvServer) runs such rounds automatically.
///
/// A round ignores the replies to earlier rounds, because a member may have been downgraded to an older build since. A
/// member can still be downgraded after its reply and before the entry that raises the level. That member then stops
/// when it reaches the entry, so its state never diverges from the state of the others.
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
    /// A round that began longer ago than this cannot raise the level, because its replies may be outdated. That can
    /// happen if the leader's process was paused.
    pub const AGE_MAX: Duration = Duration::from_secs(1);

    /// Begins a round for the leader of `term`. Call it before the first member is queried. `now` is a monotonic time,
    /// measured from any fixed moment.
    pub fn begin(term: Term, now: Duration) -> Self {
        Self { term, began: now, offers: BTreeMap::new() }
    }

    /// Records that `member` has answered this round's question with the level `offer`.
    pub fn hear(&mut self, member: PeerId, offer: Level) {
        self.offers.insert(member, offer);
    }

    /// Lets the level rise without an answer of `member`.
    ///
    /// Use this only in a new cluster that has not executed any request, and only for a member that has never been in
    /// contact. No older build has served such a cluster, so there is no need to keep a downgrade possible.
    pub fn excuse(&mut self, member: PeerId) {
        self.offers.entry(member).or_insert(Level::HIGHEST);
    }

    /// Returns the level to which the leader should raise the group now, if any. `leads_in` is the term in which this
    /// node currently leads. `configuration` is the latest membership in its log, and `current` is the feature level of
    /// its state.
    ///
    /// The offer of every member that receives the log counts. That includes learners, voters that are being removed,
    /// and members that were added during the round. A member that has not replied counts as offering [`Level::ONE`].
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

        // Cap the level at what this build supports. The leader's own offer normally does that. But a leader that is
        // being removed may no longer be a member, and all members may run a newer build.
        Some(lowest.min(Level::HIGHEST)).filter(|level| *level > current)
    }
}
