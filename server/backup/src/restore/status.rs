//! The health of a standby: how far it lags behind its source cluster, and whether it is fit to be promoted.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::route::IDLE_MAX;
use super::standby::Progress;
use crate::archive::names::unix_time;
use oarlock_sync::display::format_duration;

/// How far the source cluster's clock may be ahead of this machine's before one of them counts as wrong.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(10);

/// The latest progress of a standby, shared between the thread that replays the log and the HTTP server. The lag is
/// computed when it is read, so that it keeps growing while the replaying thread hangs in a request.
#[derive(Default)]
pub struct Status(Mutex<Option<Observed>>);

struct Observed {
    progress: Progress,
    /// When `progress.complete_until` last changed.
    advanced_at: Instant,
    /// Whether the standby saw the archive grow at `advanced_at`. The entries that it finds when it starts, or when its
    /// replay has been blocked, may have been in the archive for any length of time.
    has_seen_growth: bool,
}

impl Status {
    /// Records the result of a poll.
    pub fn record(&self, progress: &Progress) {
        let mut observed = self.0.lock();
        let (advanced_at, has_seen_growth) = match observed.as_ref() {
            Some(last) if last.progress.complete_until == progress.complete_until => {
                (last.advanced_at, last.has_seen_growth)
            }
            last => (Instant::now(), last.is_some_and(|it| it.progress.obstacle.is_none())),
        };
        *observed = Some(Observed { progress: progress.clone(), advanced_at, has_seen_growth });
    }

    /// The number of keys. `None` until the standby has loaded a backup.
    pub fn keys(&self) -> Option<u64> {
        self.0.lock().as_ref().map(|it| it.progress.keys)
    }

    /// The age of the standby's data. `None` until the standby has loaded a backup.
    ///
    /// The age of the last timestamp alone would hide a stalled standby if the source cluster's clock is ahead of this
    /// machine's. So the lag is at least the monotonic time since the standby last advanced.
    pub fn lag(&self) -> Option<Duration> {
        let (until, advanced_at) =
            self.0.lock().as_ref().map(|it| (it.progress.complete_until, it.advanced_at))?;
        let age = until.map_or(Duration::ZERO, |until| {
            unix_time().saturating_sub(Duration::from_micros(until.0.unsigned_abs()))
        });
        Some(age.max(advanced_at.elapsed()))
    }

    /// Explains the lag if it is longer than that of an idle cluster can be, or if a wrong clock may hide it.
    pub fn staleness(&self) -> Option<String> {
        let Some(lag) = self.lag().filter(|lag| *lag > IDLE_MAX) else { return self.clock_doubt() };
        Some(format!(
            "the newest archived log entry is {} old, although a running cluster archives one every five minutes. \
             The source cluster has stopped or cannot write to its archive, or a clock is wrong",
            format_duration(Duration::from_secs(lag.as_secs()))
        ))
    }

    /// Explains why the lag is unknown: the newest entry is dated in the future, and the standby did not see it arrive.
    fn clock_doubt(&self) -> Option<String> {
        let observed = self.0.lock();
        let observed = observed.as_ref().filter(|it| !it.has_seen_growth)?;
        let until = Duration::from_micros(observed.progress.complete_until?.0.unsigned_abs());

        // Compare with the time at which the entry was read. Otherwise the doubt would end when this machine's clock
        // reaches the timestamp, which shows nothing about the source.
        let read_at = unix_time().saturating_sub(observed.advanced_at.elapsed());
        let lead = until.checked_sub(read_at).filter(|lead| *lead > CLOCK_SKEW_MAX)?;
        Some(format!(
            "the standby cannot tell how old its data is: the newest archived log entry was dated {} in the future \
             when it was read, and no entry has arrived since. Check the clocks of this machine and of the source cluster",
            format_duration(Duration::from_secs(lead.as_secs()))
        ))
    }

    /// Why the standby should not be relied on at the moment.
    pub fn problem(&self) -> Option<String> {
        let obstacle = self.0.lock().as_ref().map(|it| it.progress.obstacle.clone());
        match obstacle {
            None => Some("the standby has not loaded a backup yet".to_owned()),
            Some(obstacle) => obstacle.or_else(|| self.staleness()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::Moment;

    fn data_from(seconds_ago: i64) -> Progress {
        let until = Moment::from_seconds(unix_time().as_secs()).plus_seconds(-seconds_ago);
        Progress { keys: 1, complete_until: Some(until), obstacle: None, waiting: None }
    }

    fn status_with_data_from(seconds_ago: i64) -> Status {
        let status = Status::default();
        status.record(&data_from(seconds_ago));
        status
    }

    #[test]
    fn entries_from_the_future_are_stale_until_the_standby_sees_the_log_grow() {
        assert_eq!(status_with_data_from(-5).problem(), None);

        let status = Status::default();
        let (first, second) = (data_from(-3600), data_from(-3601));
        for _ in 0..2 {
            status.record(&first);
            assert!(status.staleness().unwrap().contains("in the future"));
        }
        for _ in 0..2 {
            status.record(&second);
            assert_eq!(status.problem(), None);
        }
    }

    #[test]
    fn catching_up_after_an_outage_does_not_show_that_the_log_still_grows() {
        let status = status_with_data_from(-3600);
        status.record(&Progress { obstacle: Some("an outage".to_owned()), ..data_from(-3610) });
        status.record(&data_from(-3620));
        assert!(status.problem().unwrap().contains("in the future"));
    }

    #[test]
    fn an_entry_from_the_future_stays_in_doubt_when_the_clock_reaches_its_timestamp() {
        let status = status_with_data_from(0);
        status.0.lock().as_mut().unwrap().advanced_at =
            Instant::now().checked_sub(Duration::from_secs(30)).unwrap();
        assert!(status.problem().unwrap().contains("in the future"));
    }

    #[test]
    fn a_standby_has_a_problem_while_it_loads_and_when_its_data_is_stale() {
        assert!(Status::default().problem().is_some());
        assert_eq!(status_with_data_from(240).problem(), None);
        assert!(status_with_data_from(480).problem().is_some());
    }

    #[test]
    fn a_source_clock_that_is_ahead_does_not_hide_the_lag() {
        let status = status_with_data_from(-7200);
        let progress = {
            let mut observed = status.0.lock();
            let observed = observed.as_mut().unwrap();
            observed.advanced_at = Instant::now().checked_sub(Duration::from_secs(30)).unwrap();
            observed.progress.clone()
        };
        status.record(&progress);
        assert!(status.lag() >= Some(Duration::from_secs(30)));
    }
}
