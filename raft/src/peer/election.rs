//! The election thread (section 5.2). It campaigns when no leader is heard, and makes a leader step
//! down when that hears from no majority.

use std::sync::Arc;

use super::replication::call;
use crate::message::REQUEST_VOTE;
use crate::peer::Shared;
use crate::rules::Rules;

pub(crate) fn election_thread(shared: &Arc<Shared>) {
    while let Ok(round) = shared.take(&shared.election, Rules::election_due) {
        // This peer's own vote must be on disk before it asks the others.
        let Ok(round) = shared.wait_until_durable(round) else { return };
        let args = Arc::new(round.args);
        let counted = shared.step(|rules, now| {
            rules.on_own_vote(&args, now);
            let with_header = |voter| (voter, rules.header_for(voter));
            round.voters.into_iter().map(with_header).collect::<Vec<_>>()
        });
        let Ok(voters) = counted else { return };

        let ends = shared.ends();
        for (voter, header) in voters {
            let Some(end) = ends.get(&voter) else { continue };
            let asked = Arc::clone(&args);
            let request = (&*args, header);
            call(shared, (voter, &**end), REQUEST_VOTE, request, move |rules, reply, now| {
                if let Some(reply) = reply {
                    rules.on_vote_reply(voter, &asked, &reply, now);
                }
            });
        }
    }
}
