//! A second implementation of majorities, so that the checks do not rely on the code under test.

use std::collections::BTreeSet;

use oarlock_raft::{Configuration, PeerId};

/// Whether more than half of the voters agree, and also more than half of any outgoing voters.
pub(crate) fn has_majority(configuration: &Configuration, agrees: impl Fn(PeerId) -> bool) -> bool {
    [configuration.voters(), configuration.outgoing()].iter().all(|voters| {
        let agreeing = voters.iter().filter(|&&peer| agrees(peer)).count();
        voters.is_empty() || 2 * agreeing > voters.len()
    })
}

/// Whether every majority of `one` shares a voter with every majority of `other`.
pub(super) fn majorities_overlap(one: &Configuration, other: &Configuration) -> bool {
    let one = voter_masks(one);
    let other = voter_masks(other);
    if one.iter().any(|voters| other.contains(voters)) {
        return true;
    }

    // Search for two disjoint majorities. Try every subset of the voters as a majority of `one`, and test whether the
    // remaining voters are a majority of `other`.
    let all = one.iter().chain(&other).fold(0, |all, voters| all | voters);
    let mut subset = all;
    loop {
        if is_majority(subset, &one) && is_majority(all & !subset, &other) {
            return false;
        }
        if subset == 0 {
            return true;
        }
        subset = (subset - 1) & all;
    }
}

/// The voters of a configuration as a bit mask, with one bit for each peer. A joint configuration gives two masks, one
/// for the old voters and one for the new ones.
fn voter_masks(configuration: &Configuration) -> Vec<u64> {
    let mask = |voters: &BTreeSet<PeerId>| voters.iter().fold(0, |mask, peer| mask | 1 << peer.0);
    let sets = [configuration.voters(), configuration.outgoing()];
    sets.into_iter().filter(|voters| !voters.is_empty()).map(mask).collect()
}

fn is_majority(subset: u64, voter_masks: &[u64]) -> bool {
    voter_masks.iter().all(|voters| 2 * (voters & subset).count_ones() > voters.count_ones())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn overlap(one: &[u64], other: &[u64]) -> bool {
        let of = |voters: &[u64]| Configuration::of_voters(voters.iter().copied().map(PeerId));
        majorities_overlap(&of(one), &of(other))
    }

    #[test]
    fn a_change_of_one_voter_overlaps_but_two_such_changes_need_not() {
        assert!(overlap(&[1, 2, 3, 4], &[1, 2, 3, 4, 5]));
        assert!(overlap(&[1, 2, 3, 4], &[2, 3, 4]));
        assert!(!overlap(&[1, 2, 3, 4, 5], &[2, 3, 4]), "1, 2, 5 and 3, 4");
        assert!(!overlap(&[2, 3, 4], &[1, 2, 3, 4, 5]));
    }

    #[test]
    fn replacing_voters_in_one_step_does_not_overlap() {
        assert!(!overlap(&[1, 2, 3], &[4, 5, 6]));
        assert!(!overlap(&[1, 2, 3], &[2, 3, 4]), "1, 2 and 3, 4");
        assert!(overlap(&[1, 2, 3], &[1, 2, 3]));
    }
}
