//! The rules of logs and commits. An entry is written `index@term`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::change::{Change, names};
use crate::raft::{Index, Inspection, Term};
use crate::record::{Failure, Role};

const APPEND_ENTRIES: &str = "Figure 2, AppendEntries";

#[derive(Default)]
pub(super) struct Logs {
    /// For each entry that has appeared in any log, by index and term: the term of the preceding
    /// entry, and the peer in whose log the entry was first seen.
    predecessors: BTreeMap<(Index, Term), (Term, usize)>,
    /// For each term, its leader and the last state in which that peer led.
    leaders: BTreeMap<Term, (usize, Arc<Inspection>)>,
    /// The committed entries. An entry is missing if it was compacted into a snapshot before it was
    /// seen.
    committed: BTreeMap<Index, Committed>,
    commit_index: Index,
    /// The terms whose leaders have crashed. Such a leader may have appended entries after it was
    /// last inspected.
    pub(super) crashed_terms: BTreeSet<Term>,
}

#[derive(Clone, Copy)]
struct Committed {
    term: Term,
    /// The term in which the entry was committed.
    in_term: Term,
}

impl Logs {
    pub(super) fn check(&mut self, change: &Change<'_>) -> Result<(), Failure> {
        let Change { peer, old, new, .. } = *change;
        let differs_at = first_difference(old, new);
        if change.is_restart {
            self.check_restart(change, differs_at)?;
        } else {
            self.check_deletion(change, differs_at)?;
        }
        self.check_matching(change, differs_at)?;
        self.check_origin(change)?;
        if new.role == Role::Leader {
            if !change.stays_leader() {
                self.check_completeness(change)?;
            }
            self.leaders.insert(new.term, (peer, Arc::clone(new)));
        }
        self.check_commit(change)
    }

    /// A majority must still hold each committed entry.
    fn check_restart(&self, change: &Change<'_>, differs_at: Index) -> Result<(), Failure> {
        let Change { peer, old, new, .. } = *change;
        let from = differs_at.min(new.last_index() + 1);
        for (&index, &Committed { term, .. }) in self.committed.range(from..) {
            let is_lost = old.holds(index, term) && !new.holds(index, term);
            if is_lost && !change.has_gaps && change.holders(index, term).len() < change.majority()
            {
                let what = format!(
                    "S{peer} restarts without the committed entry {index}@{term}, which a \
                     majority no longer holds: it was counted towards a majority before it was \
                     persisted"
                );
                let rule = "Figure 2, persistent state";
                return Err(Failure::rule_violation(rule, what, &[peer]).at_index(index));
            }
        }
        Ok(())
    }

    /// Checks that the peer was allowed to delete its entries from `index` on. A leader must never
    /// delete entries. A follower may delete only entries that conflict with its leader's log.
    fn check_deletion(&self, change: &Change<'_>, index: Index) -> Result<(), Failure> {
        let Change { peer, old, new, .. } = *change;
        if new.snapshot_index < old.snapshot_index {
            let newer = old.snapshot_index;
            let older = new.snapshot_index;
            let what = format!(
                "S{peer} replaces its snapshot up to index {newer} with an older one, up to {older}"
            );
            return Err(Failure::rule_violation("section 7", what, &[peer]).at_index(older));
        }
        let Some(term) = old.term_at(index) else { return Ok(()) };
        if change.stays_leader() {
            let mut what = format!("S{peer} deletes its entry {index}@{term} while it leads");
            if change.new.snapshot_index == 0 {
                what += " (or `inspect` does not report its snapshot)";
            }
            let rule = "Figure 3, Leader Append-Only";
            return Err(Failure::rule_violation(rule, what, &[peer]).at_index(index));
        }

        let Some((leader, theirs)) = self.leaders.get(&new.term) else { return Ok(()) };
        let is_committed = |entry: &Committed| entry.term == term && entry.in_term <= new.term;
        let leader_has_it = theirs.term_at(index) == Some(term)
            || self.committed.get(&index).is_some_and(is_committed);
        if !leader_has_it || change.has_gaps {
            return Ok(());
        }
        if *leader == peer {
            let what = format!(
                "S{peer} deletes the entry {index}@{term} in term {}, which it has led itself: it \
                 has accepted a request that was not sent by the leader of that term",
                new.term
            );
            let rule = "Figure 3, Leader Append-Only";
            return Err(Failure::rule_violation(rule, what, &[peer]).at_index(index));
        }
        let (how, rule) = if new.snapshot_index > old.snapshot_index {
            (" with a snapshot that ends before it", "Figure 13, step 6".to_owned())
        } else {
            ("", format!("{APPEND_ENTRIES}, step 3"))
        };
        let what = format!(
            "S{peer} deletes the entry {index}@{term}{how}, though the entry does not conflict \
             with the log of its leader S{leader}"
        );
        Err(Failure::rule_violation(&rule, what, &[peer, *leader]).at_index(index))
    }

    /// Checks the Log Matching property: if two logs contain the same entry, then that entry has
    /// the same predecessor in both. By induction, the logs are then equal up to that entry.
    fn check_matching(&mut self, change: &Change<'_>, differs_at: Index) -> Result<(), Failure> {
        let Change { peer, old, new, .. } = *change;
        let has_new_snapshot = new.snapshot_index != old.snapshot_index;
        let first = if has_new_snapshot { new.snapshot_index + 1 } else { differs_at };
        for index in first..=new.last_index() {
            let (Some(before), Some(term)) = (new.term_at(index - 1), new.term_at(index)) else {
                continue;
            };
            let (theirs, other) = *self.predecessors.entry((index, term)).or_insert((before, peer));
            if theirs == before {
                continue;
            }
            let rule = if has_new_snapshot && index == first {
                "Figure 13, step 7"
            } else {
                "Figure 3, Log Matching"
            };
            let previous = index - 1;
            let what = format!(
                "S{peer} has the entry {index}@{term} after {previous}@{before}, but S{other} had \
                 it after {previous}@{theirs}"
            );
            return Err(Failure::rule_violation(rule, what, &[peer, other]).at_index(index));
        }
        Ok(())
    }

    /// Only the leader of a term creates entries of that term.
    fn check_origin(&self, change: &Change<'_>) -> Result<(), Failure> {
        let Change { peer, new, .. } = *change;
        let (term, index) = new.last_entry();
        let Some(&(leader, _)) = self.leaders.get(&term) else { return Ok(()) };
        let theirs = &change.states[leader];
        let still_leads = theirs.role == Role::Leader
            && theirs.term == term
            && !self.crashed_terms.contains(&term);
        if !still_leads || index <= theirs.last_index() || change.has_gaps {
            return Ok(());
        }
        let what = format!(
            "S{peer} has the entry {index}@{term}, which S{leader} as the leader of that term has \
             not created: only a leader appends a command"
        );
        Err(Failure::rule_violation("section 5.3", what, &[peer, leader]).at_index(index))
    }

    /// Checks the Leader Completeness property: a new leader must have all entries that were
    /// committed in earlier terms.
    fn check_completeness(&self, change: &Change<'_>) -> Result<(), Failure> {
        let Change { peer, new, .. } = *change;
        let is_missing = |(index, entry): &(&Index, &Committed)| {
            entry.in_term < new.term && !new.holds(**index, entry.term)
        };
        let Some((&index, entry)) = self.committed.range(new.snapshot_index..).find(is_missing)
        else {
            return Ok(());
        };
        let what = format!(
            "S{peer} leads term {} without the committed entry {index}@{}",
            new.term, entry.term
        );
        Err(Failure::rule_violation("section 5.4.1", what, &[peer]).at_index(index))
    }

    fn check_commit(&mut self, change: &Change<'_>) -> Result<(), Failure> {
        let Change { peer, old, new, .. } = *change;
        let commit = new.commit_index;
        let last = new.last_index();
        if commit > last {
            let mut what = format!("S{peer} commits index {commit}, but its log ends at {last}");
            if last == 0 {
                what += " (or `inspect` does not report its log and its snapshot)";
            }
            let rule = format!("{APPEND_ENTRIES}, step 5");
            return Err(Failure::rule_violation(&rule, what, &[peer]).at_index(commit));
        }
        if commit > self.commit_index && !change.has_gaps {
            check_first_commit(change)?;
        }
        self.commit_index = self.commit_index.max(commit);

        let known = if change.is_restart { 0 } else { old.commit_index };
        for index in known + 1..=commit {
            // A leader may commit an entry, apply it and compact it into a snapshot between two
            // inspections. The entry's term is then found only in the old state.
            let discarded = || old.term_at(index).filter(|_| change.stays_leader());
            let Some(term) = new.term_at(index).or_else(discarded) else { continue };
            let first =
                self.committed.entry(index).or_insert(Committed { term, in_term: new.term });
            if first.term != term {
                let what = format!(
                    "S{peer} commits its entry {index}@{term}, but the committed entry is {index}@{}",
                    first.term
                );
                let rule = format!("{APPEND_ENTRIES}, steps 2 and 5");
                return Err(Failure::rule_violation(&rule, what, &[peer]).at_index(index));
            }
        }
        Ok(())
    }
}

/// Checks a commit index that no peer has had before.
fn check_first_commit(change: &Change<'_>) -> Result<(), Failure> {
    let Change { peer, new, .. } = *change;
    let index = new.commit_index;
    let Some(term) = new.term_at(index) else { return Ok(()) };
    let holders = change.holders(index, term);
    let (rule, why) = if new.role != Role::Leader {
        ("section 5.3", "which no leader has committed".to_owned())
    } else if holders.len() < change.majority() {
        ("section 5.3", format!("which no majority holds, only {}", names(&holders)))
    } else if term != new.term && holders.len() < change.states.len() {
        // The paper allows this for an entry that every peer holds.
        let why = format!("by counting replicas, though it leads term {}", new.term);
        ("section 5.4.2 and Figure 8", why)
    } else {
        return Ok(());
    };
    let what = format!("S{peer} commits the entry {index}@{term}, {why}");
    Err(Failure::rule_violation(rule, what, &[peer]).at_index(index))
}

/// The first index after both snapshots at which the logs differ, or at which one of them ends.
fn first_difference(old: &Inspection, new: &Inspection) -> Index {
    let base = old.snapshot_index.max(new.snapshot_index);
    let [old, new] = [old, new]
        .map(|state| state.log.get((base - state.snapshot_index) as usize..).unwrap_or_default());
    let shared = old.len().min(new.len());
    // Comparing slices is much faster than searching, and a log mostly just grows.
    let same = if old[..shared] == new[..shared] {
        shared
    } else {
        old.iter().zip(new).take_while(|(old, new)| old == new).count()
    };
    base + same as Index + 1
}
