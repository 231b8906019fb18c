//! The delays and losses of a call, which are chosen at random when the call starts. The parameters
//! are those of the course, except for the latency.

use std::ops::RangeInclusive;
use std::time::Duration;

use fastrand::Rng;

/// The range of a message's latency in virtual time, in microseconds. Without any latency, clients
/// that make calls without a pause would keep the virtual clock from ever advancing.
pub(super) const LATENCY_MICROS: RangeInclusive<u64> = 100..=1000;
/// On an unreliable network a request is delayed by up to this many milliseconds.
const REQUEST_DELAY_MS_MAX: u64 = 26;
/// On an unreliable network one request in this many is lost, and one reply in this many.
const LOST_ONE_IN: u64 = 10;
/// When the network is set to reorder replies ("long reordering"), one reply in this many arrives
/// without extra delay. The other replies are delayed.
const PROMPT_ONE_IN: u64 = 3;
/// A late reply is late by at least this many milliseconds.
const LATE_MS_MIN: u64 = 200;
/// The maximum random delay that is added to `LATE_MS_MIN`, in milliseconds. Short delays are more
/// frequent than long ones.
const LATE_MS_EXTRA_MAX: u64 = 1999;
/// A call that reaches no server fails after up to this many milliseconds.
const UNREACHABLE_MS_MAX: u64 = 99;
/// The same bound with long delays.
const UNREACHABLE_LONG_MS_MAX: u64 = 6999;

/// The network's settings.
pub(crate) struct Faults {
    pub(crate) latency_micros: RangeInclusive<u64>,
    pub(crate) reliable: bool,
    pub(crate) long_delays: bool,
    pub(crate) long_reordering: bool,
}

/// What happens to a call that reaches a server.
#[derive(Clone, Copy, Default)]
pub(super) struct CallFaults {
    pub(super) request_delay: Duration,
    pub(super) loses_request: bool,
    pub(super) reply_delay: Duration,
    pub(super) loses_reply: bool,
}

impl Faults {
    pub(super) fn draw_call_faults(&self, random: &mut Rng) -> CallFaults {
        let mut call_faults = CallFaults {
            request_delay: self.draw_latency(random),
            reply_delay: self.draw_latency(random),
            ..CallFaults::default()
        };
        if !self.reliable {
            call_faults.request_delay += Duration::from_millis(random.u64(..=REQUEST_DELAY_MS_MAX));
            call_faults.loses_request = random.u64(..LOST_ONE_IN) == 0;
            call_faults.loses_reply = random.u64(..LOST_ONE_IN) == 0;
        }
        if self.long_reordering && !call_faults.loses_reply && random.u64(..PROMPT_ONE_IN) != 0 {
            let extra_ms_max = random.u64(..=LATE_MS_EXTRA_MAX);
            call_faults.reply_delay +=
                Duration::from_millis(LATE_MS_MIN + random.u64(..=extra_ms_max));
        }
        call_faults
    }

    /// Chooses how long a call to an unreachable server takes to fail.
    pub(super) fn draw_unreachable(&self, random: &mut Rng) -> Duration {
        let ms_max = if self.long_delays { UNREACHABLE_LONG_MS_MAX } else { UNREACHABLE_MS_MAX };
        self.draw_latency(random) + Duration::from_millis(random.u64(..=ms_max))
    }

    fn draw_latency(&self, random: &mut Rng) -> Duration {
        Duration::from_micros(random.u64(self.latency_micros.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenth_is_lost_each_way_and_two_thirds_of_the_other_replies_are_late() {
        let faults = Faults {
            latency_micros: 0..=0,
            reliable: false,
            long_delays: true,
            long_reordering: true,
        };
        let mut random = Rng::with_seed(7);
        let calls: Vec<_> = (0..20_000).map(|_| faults.draw_call_faults(&mut random)).collect();
        let percent =
            |which: fn(&&CallFaults) -> bool| (calls.iter().filter(which).count() + 100) / 200;
        assert_eq!(percent(|call_faults| call_faults.loses_request), 10);
        assert_eq!(percent(|call_faults| call_faults.loses_reply), 10);
        assert_eq!(percent(|call_faults| call_faults.reply_delay.as_millis() >= 200), 60);
    }
}
