//! The election thread (section 5.2): campaigns when no leader is heard, and lets a leader step
//! down when it hears no majority.

use std::sync::Arc;

use super::replication::call;
use crate::message::REQUEST_VOTE;
use crate::peer::Shared;
use crate::rules::Rules;

pub(crate) fn election_thread(shared: &Arc<Shared>) {
    while let Ok(round) = shared.take(&shared.election, Rules::election_due) {
        // This peer's own vote first: it must be on disk before the others are asked.
        let Ok(round) = shared.wait_until_durable(round) else { return };
        let args = Arc::new(round.args);
        let cards = shared.step(|rules, now| {
            rules.on_own_vote(&args, now);
            round
                .voters
                .into_iter()
                .map(|voter| (voter, rules.header_for(voter)))
                .collect::<Vec<_>>()
        });
        let (Ok(cards), ends) = (cards, shared.ends()) else { return };
        for (voter, header) in cards {
            let (Some(end), asked) = (ends.get(&voter), Arc::clone(&args)) else { continue };
            let request = (&*args, header);
            call(shared, (voter, &**end), REQUEST_VOTE, request, move |rules, reply, now| {
                if let Some(reply) = reply {
                    rules.on_vote_reply(voter, &asked, &reply, now);
                }
            });
        }
    }
}
