//! The workload: draws the kind and the key of each request.

use anyhow::ensure;

use super::options::Args;

/// The largest Zipf exponent. Beyond it, practically all requests go to one key.
const ZIPF_MAX: f64 = 10.0;

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Set,
    Get,
    Ping,
    Remove,
}

/// Draws requests.
pub(super) struct Workload {
    random: fastrand::Rng,
    reads: u64,
    pings: bool,
    creates_first: bool,
    keys: usize,
    value_bytes: usize,
    /// The cumulative probability of each key. Empty if all keys are equally likely.
    cumulative: Vec<f64>,
}

impl Workload {
    pub(super) fn new(args: &Args) -> anyhow::Result<Self> {
        let keys = usize::try_from(args.keys).expect("bounded");
        let mut cumulative = Vec::new();
        if let Some(exponent) = args.zipf {
            ensure!(
                (0.0..=ZIPF_MAX).contains(&exponent),
                "--zipf {exponent}: give a number from 0 to {ZIPF_MAX}"
            );
            let mut sum = 0.0;
            cumulative = (1..=u32::try_from(args.keys).expect("bounded"))
                .map(|rank| {
                    sum += f64::from(rank).powf(-exponent);
                    sum
                })
                .collect();
            for chance in &mut cumulative {
                *chance /= sum;
            }
        }

        Ok(Self {
            random: fastrand::Rng::with_seed(args.seed),
            reads: args.reads,
            pings: args.ping,
            creates_first: args.protocol.creates_first(),
            keys,
            value_bytes: usize::try_from(args.value_bytes).expect("bounded"),
            cumulative,
        })
    }

    /// Whether the workload has reads.
    pub(super) fn reads(&self) -> bool {
        self.reads > 0
    }

    /// The next request's kind and key.
    pub(super) fn draw(&mut self) -> (Kind, usize) {
        if self.pings {
            return (Kind::Ping, 0);
        }
        let reads = self.random.u64(0..100) < self.reads;
        let key = if self.cumulative.is_empty() {
            self.random.usize(0..self.keys)
        } else {
            let drawn = self.random.f64();
            self.cumulative.partition_point(|&chance| chance < drawn).min(self.keys - 1)
        };
        (if reads { Kind::Get } else { Kind::Set }, key)
    }

    pub(super) fn keys(&self) -> usize {
        self.keys
    }

    /// Whether all keys must be written before the measurement.
    pub(super) fn needs_filling(&self) -> bool {
        (self.reads > 0 || self.creates_first) && !self.pings
    }

    pub(super) fn value_bytes(&self) -> usize {
        self.value_bytes
    }
}

/// The name of the key with this number, such as `bench:00000042`. Every request needs a name, so it is built without
/// `format!` and without allocating.
pub(super) fn key_name(key: usize) -> [u8; 14] {
    let mut name = *b"bench:00000000";
    let mut rest = key;
    for digit in name[6..].iter_mut().rev() {
        *digit += (rest % 10) as u8;
        rest /= 10;
    }
    debug_assert_eq!(rest, 0, "there are no more than eight digits");
    name
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: Args,
    }

    fn drawn(line: &[&str]) -> Vec<(Kind, usize)> {
        let line = Line::parse_from([&["bench"], line].concat());
        let mut workload = Workload::new(&line.args).unwrap();
        (0..10_000).map(|_| workload.draw()).collect()
    }

    #[test]
    fn keys_are_named_by_their_numbers() {
        assert_eq!(key_name(0), *b"bench:00000000");
        assert_eq!(key_name(9_204_310), *b"bench:09204310");
    }

    #[test]
    fn requests_are_mixed_as_asked() {
        let drawn = drawn(&["--reads", "30", "--keys", "10"]);
        let reads = drawn.iter().filter(|(kind, _)| *kind == Kind::Get).count();
        assert!((2700..3300).contains(&reads), "{reads}");
        let count_for_key = |key| drawn.iter().filter(|(_, k)| *k == key).count();
        assert!((0..10).all(|key| (800..1200).contains(&count_for_key(key))));
    }

    #[test]
    fn some_keys_are_asked_for_more_than_others() {
        let drawn = drawn(&["--zipf", "1", "--keys", "100"]);
        let count_for_key = |key| drawn.iter().filter(|(_, k)| *k == key).count();
        // The sum of 1/n up to 100 is 5.19.
        assert!((1700..2150).contains(&count_for_key(0)), "{}", count_for_key(0));
        assert!((800..1120).contains(&count_for_key(1)), "{}", count_for_key(1));
        assert!(count_for_key(99) < 60);
    }
}
