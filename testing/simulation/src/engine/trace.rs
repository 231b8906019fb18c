//! The trace of a run: a fingerprint of its events in order, and their text on request.

use std::fmt;
use std::time::Duration;

use super::fingerprint::{add_bytes, add_number};

/// Two runs with the same fingerprint recorded the same events at the same times.
#[derive(Debug)]
pub(crate) struct Trace {
    fingerprint: u64,
    show: bool,
}

impl Trace {
    pub(super) fn new(show: bool) -> Self {
        Self { fingerprint: 0, show }
    }

    pub(super) fn record(
        &mut self,
        elapsed: Duration,
        topic: &str,
        numbers: &[u64],
        text: fmt::Arguments<'_>,
    ) {
        self.fingerprint = add_number(self.fingerprint, elapsed.as_nanos() as u64);
        self.fingerprint = add_bytes(self.fingerprint, topic.as_bytes());
        self.fingerprint = numbers.iter().copied().fold(self.fingerprint, add_number);

        if self.show {
            println!("{:>12.6} {topic:<5} {text}", elapsed.as_secs_f64());
        }
    }

    pub(crate) fn fingerprint(&self) -> u64 {
        self.fingerprint
    }
}
