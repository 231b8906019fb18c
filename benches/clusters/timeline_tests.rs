//! Tests of `timeline.rs`. They are a separate target because the benchmark has no test harness.

mod timeline;

use std::thread;
use std::time::{Duration, Instant};

use timeline::{Sample, by_second, percentiles, run, schedule};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn sample(due_ms: u64, latency_ms: u64) -> Sample {
    Sample { due: ms(due_ms), latency: ms(latency_ms) }
}

#[test]
fn percentiles_use_the_nearest_rank() {
    let descending =
        |count: u64| (1..=count).rev().map(|latency| sample(0, latency)).collect::<Vec<_>>();

    assert_eq!(percentiles(&descending(1000)), [500, 990, 1000].map(ms));
    assert_eq!(percentiles(&descending(101)), [51, 100, 101].map(ms));
    assert_eq!(percentiles(&descending(1)), [1, 1, 1].map(ms));
}

#[test]
fn a_request_counts_in_the_second_in_which_it_was_due() {
    let samples = [sample(1000, 7), sample(999, 2500), sample(2000, 3), sample(0, 1)];
    let expected = [[1, 2500, 2500], [7, 7, 7], [3, 3, 3]].map(|second| second.map(ms));

    assert_eq!(by_second(&samples), expected);
}

#[test]
fn the_requests_of_all_clients_are_evenly_spaced() {
    let mut all: Vec<_> = (0..3).flat_map(|client| schedule(client, 3, 4, 2)).collect();
    all.sort_unstable();

    assert_eq!(all, [0, 250, 500, 750, 1000, 1250, 1500, 1750].map(ms));
}

#[test]
fn a_stall_counts_for_every_request_that_was_due_during_it() {
    let mut stall = Some(ms(50));
    let request = || thread::sleep(stall.take().unwrap_or_default());
    let samples = run(Instant::now(), &[0, 10, 20].map(ms), request);

    assert_eq!(samples.len(), 3);
    for Sample { due, latency } in samples {
        assert!(due + latency >= ms(50), "the request due at {due:?} took {latency:?}");
    }
}

#[test]
fn a_request_is_not_sent_before_it_is_due() {
    let start = Instant::now();
    let mut sent = Duration::ZERO;
    run(start, &[ms(50)], || sent = start.elapsed());

    assert!(sent >= ms(50), "it was sent after {sent:?}");
}
