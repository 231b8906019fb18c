//! Reads many sorted runs as one.

use std::io;

use super::{RunReader, first_bytes};

/// A source of records that are sorted by key and then by value.
pub trait Records {
    /// Moves to the next record, and returns `false` if there is none.
    fn advance(&mut self) -> io::Result<bool>;
    /// The current key.
    fn key(&self) -> &[u8];
    /// The current value.
    fn value(&self) -> &[u8];
}

impl<R: io::Read> Records for RunReader<R> {
    fn advance(&mut self) -> io::Result<bool> {
        self.advance()
    }

    fn key(&self) -> &[u8] {
        self.key()
    }

    fn value(&self) -> &[u8] {
        self.value()
    }
}

/// The records of many runs, sorted by key and then by value.
///
/// The merge uses a loser tree. Each run is a leaf, and each inner node is a *match*: a comparison that the run with
/// the smaller current record wins. After the overall winner has advanced to its next record, only the matches between
/// its leaf and the root are repeated.
pub struct Merge<R> {
    runs: Vec<R>,
    /// For each run, whether it has ended, and the first eight bytes of its current key. Most comparisons between runs
    /// need only these pairs.
    heads: Vec<(bool, u64)>,
    /// The run that lost at each node of the tree. The root is at index 1, and index 0 holds the
    /// overall winner.
    losers: Vec<usize>,
    /// Whether the winner's current record has been returned.
    is_returned: bool,
}

/// Marks a node that no run has reached yet.
const NONE: usize = usize::MAX;

impl<R: Records> Merge<R> {
    /// Merges `runs`, none of which may have been advanced yet.
    pub fn new(runs: Vec<R>) -> io::Result<Self> {
        let count = runs.len();
        let mut merge = Self {
            runs,
            heads: vec![(true, 0); count],
            losers: vec![NONE; count],
            is_returned: false,
        };

        for run in 0..count {
            merge.advance(run)?;
        }
        for run in 0..count {
            merge.play(run);
        }
        Ok(merge)
    }

    /// The next key and its value.
    #[expect(clippy::should_implement_trait, reason = "an iterator cannot lend what it has read")]
    pub fn next(&mut self) -> io::Result<Option<(&[u8], &[u8])>> {
        let Some(&previous) = self.losers.first() else { return Ok(None) };
        if self.is_returned {
            self.advance(previous)?;
            self.play(previous);
        }

        let winner = self.losers[0];
        let (is_at_end, _) = self.heads[winner];
        self.is_returned = !is_at_end;
        let run = &self.runs[winner];
        Ok((!is_at_end).then(|| (run.key(), run.value())))
    }

    fn advance(&mut self, run: usize) -> io::Result<()> {
        let is_at_end = !self.runs[run].advance()?;
        self.heads[run] = (is_at_end, first_bytes(self.runs[run].key()));
        Ok(())
    }

    /// Repeats the comparisons on the path from the leaf of `run` to the root. Each node keeps the loser, and the
    /// winner moves up. While the tree is being built, the winner stops at the first empty node, to be compared with a
    /// later run.
    fn play(&mut self, run: usize) {
        let mut winner = run;
        let mut node = usize::midpoint(run, self.runs.len());
        while node > 0 {
            let other = self.losers[node];
            if other == NONE {
                self.losers[node] = winner;
                return;
            }
            if self.is_before(other, winner) {
                self.losers[node] = winner;
                winner = other;
            }
            node /= 2;
        }
        self.losers[0] = winner;
    }

    fn is_before(&self, run: usize, other: usize) -> bool {
        if self.heads[run] != self.heads[other] {
            return self.heads[run] < self.heads[other];
        }

        let run = &self.runs[run];
        let other = &self.runs[other];
        (run.key(), run.value()) < (other.key(), other.value())
    }
}
