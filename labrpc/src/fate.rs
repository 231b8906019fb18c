//! The *fate* of a call: its delays and losses, chosen at random from the fault settings when the call starts.
//!
//! All of the network's probabilities, and the bounds of all its random delays, are constants in this file.

use std::time::Duration;

use oarlock_sync::random::SplitMix64;

/// On an unreliable network a request is delayed by 0 to this many milliseconds.
const REQUEST_DELAY_MS_MAX: u64 = 26;
/// On an unreliable network one request in this many is lost, and one reply in this many.
const LOST_ONE_IN: u64 = 10;
/// With long reordering, one reply in this many arrives at once. The others are held back.
const NOT_HELD_ONE_IN: u64 = 3;
/// A held reply is late by at least this many milliseconds.
const HOLD_MS_MIN: u64 = 200;
/// A delayed reply gets an additional delay of up to this many milliseconds, on top of `HOLD_MS_MIN`. Short delays are
/// more likely than long ones.
const HOLD_MS_EXTRA_MAX: u64 = 1999;
/// A call that reaches no server fails after 0 to this many milliseconds.
const UNREACHABLE_MS_MAX: u64 = 99;
/// Replaces `UNREACHABLE_MS_MAX` when `Faults::long_delays` is set.
const UNREACHABLE_LONG_MS_MAX: u64 = 6999;

/// The network's fault settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Faults {
    /// Messages are neither delayed nor lost.
    pub(crate) reliable: bool,
    /// A call that reaches no server takes seconds to fail, not milliseconds.
    pub(crate) long_delays: bool,
    /// Two replies in three are delayed, so that later replies can overtake them.
    pub(crate) long_reordering: bool,
}

impl Default for Faults {
    fn default() -> Self {
        Self { reliable: true, long_delays: false, long_reordering: false }
    }
}

/// The delays and losses of one call that reaches a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fate {
    /// How long the request travels.
    pub(crate) request_delay: Duration,
    /// The request is lost at the end of its delay: the handler never runs.
    pub(crate) drop_request: bool,
    /// The reply is lost: the handler has run, and the call fails.
    pub(crate) drop_reply: bool,
    /// How long the reply is held back, if it is.
    pub(crate) hold_reply: Option<Duration>,
}

/// Draws the fate of a call that reaches a server.
pub(crate) fn draw(faults: Faults, random: &mut SplitMix64) -> Fate {
    let mut fate = Fate::default();

    if !faults.reliable {
        fate.request_delay = Duration::from_millis(up_to(REQUEST_DELAY_MS_MAX, random));
        fate.drop_request = random.chance(1, LOST_ONE_IN);
        fate.drop_reply = random.chance(1, LOST_ONE_IN);
    }

    if faults.long_reordering && !random.chance(1, NOT_HELD_ONE_IN) {
        let extra_ms_max = up_to(HOLD_MS_EXTRA_MAX, random);
        let extra_ms = up_to(extra_ms_max, random);
        fate.hold_reply = Some(Duration::from_millis(HOLD_MS_MIN + extra_ms));
    }
    fate
}

/// Chooses how long a call takes to fail if it reaches no server.
pub(crate) fn unreachable_delay(faults: Faults, random: &mut SplitMix64) -> Duration {
    let ms_max = if faults.long_delays { UNREACHABLE_LONG_MS_MAX } else { UNREACHABLE_MS_MAX };
    Duration::from_millis(up_to(ms_max, random))
}

fn up_to(max: u64, random: &mut SplitMix64) -> u64 {
    random.below(max + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DRAWS: usize = 30_000;

    fn fates(faults: Faults) -> Vec<Fate> {
        let mut random = SplitMix64::new(7);
        (0..DRAWS).map(|_| draw(faults, &mut random)).collect()
    }

    fn share(fates: &[Fate], which: impl Fn(&Fate) -> bool) -> f64 {
        let count = |n: usize| f64::from(u32::try_from(n).unwrap());
        count(fates.iter().filter(|f| which(f)).count()) / count(fates.len())
    }

    /// Smallest, mean and largest, in milliseconds.
    fn range_ms(delays: impl Iterator<Item = Duration>) -> (u128, u128, u128) {
        let ms: Vec<u128> = delays.map(|d| d.as_millis()).collect();
        let mean = ms.iter().sum::<u128>() / ms.len() as u128;
        (*ms.iter().min().unwrap(), mean, *ms.iter().max().unwrap())
    }

    #[track_caller]
    fn assert_near(found: f64, expected: f64) {
        assert!((found - expected).abs() < 0.01, "{found}, expected about {expected}");
    }

    #[test]
    fn a_reliable_network_neither_delays_nor_drops_nor_holds() {
        let nothing = Fate {
            request_delay: Duration::ZERO,
            drop_request: false,
            drop_reply: false,
            hold_reply: None,
        };
        assert!(fates(Faults::default()).iter().all(|f| *f == nothing));
        let long = Faults { long_delays: true, ..Faults::default() };
        assert!(fates(long).iter().all(|f| *f == nothing), "long delays are for dead targets only");
    }

    #[test]
    fn an_unreliable_network_delays_0_to_26_ms_and_drops_a_tenth_each_way() {
        let fates = fates(Faults { reliable: false, ..Faults::default() });
        assert_near(share(&fates, |f| f.drop_request), 0.10);
        assert_near(share(&fates, |f| f.drop_reply), 0.10);
        assert_near(share(&fates, |f| !f.drop_request && !f.drop_reply), 0.81);
        assert_near(share(&fates, |f| !f.drop_request && f.drop_reply), 0.09);
        assert_eq!(range_ms(fates.iter().map(|f| f.request_delay)), (0, 13, 26));
        for ms in 0..=26 {
            let delay = Duration::from_millis(ms);
            assert_near(share(&fates, |f| f.request_delay == delay), 1.0 / 27.0);
        }
        assert!(fates.iter().all(|f| f.hold_reply.is_none()));
    }

    #[test]
    fn long_reordering_holds_two_thirds_for_200_to_2199_ms_about_700_on_average() {
        for reliable in [true, false] {
            let fates = fates(Faults { reliable, long_reordering: true, long_delays: false });
            assert_near(share(&fates, |f| f.hold_reply.is_some()), 2.0 / 3.0);
            let (min, mean, max) = range_ms(fates.iter().filter_map(|f| f.hold_reply));
            assert_eq!(min, 200);
            assert!((690..=710).contains(&mean), "mean {mean} ms");
            assert!((2100..=2199).contains(&max), "longest {max} ms");
            assert_eq!(reliable, fates.iter().all(|f| !f.drop_request && !f.drop_reply));
        }
    }

    #[test]
    fn a_call_without_a_target_waits_up_to_99_ms_or_6999_with_long_delays() {
        let draw = |long_delays| {
            let faults = Faults { long_delays, ..Faults::default() };
            let mut random = SplitMix64::new(3);
            range_ms((0..DRAWS).map(|_| unreachable_delay(faults, &mut random)))
        };
        assert_eq!(draw(false), (0, 49, 99));
        let (min, mean, max) = draw(true);
        assert!(min <= 5 && (3450..=3550).contains(&mean) && (6990..=6999).contains(&max));
    }

    #[test]
    fn the_same_seed_draws_the_same_fates() {
        let faults = Faults { reliable: false, long_delays: true, long_reordering: true };
        assert_eq!(fates(faults), fates(faults));
    }
}
