//! Formats a run's results as text, JSON or CSV.

use std::fmt::Write as _;
use std::time::UNIX_EPOCH;

use hdrhistogram::Histogram;
use oarlock_cli::table::aligned;

use super::results::Results;

/// The percentiles of the tables.
const PERCENTILES: [(&str, f64); 4] =
    [("p50", 50.0), ("p90", 90.0), ("p99", 99.0), ("p99.9", 99.9)];

/// The name and the histogram of each kind of request that was answered.
pub(super) fn kinds(results: &Results) -> Vec<(&'static str, &Histogram<u64>)> {
    [("SET", &results.sets), ("GET", &results.gets), ("PING", &results.pings)]
        .into_iter()
        .filter(|(_, histogram)| !histogram.is_empty())
        .collect()
}

/// A latency in milliseconds.
#[expect(clippy::cast_precision_loss, reason = "three digits are worth reading")]
pub(super) fn ms(ns: u64) -> f64 {
    ns as f64 / 1e6
}

/// Answers per second.
#[expect(clippy::cast_precision_loss, reason = "three digits are worth reading")]
fn rate(histogram: &Histogram<u64>, results: &Results) -> f64 {
    histogram.len() as f64 / results.measured.as_secs_f64()
}

/// The results as a table for people.
pub(super) fn text(results: &Results) -> String {
    let head = ["", "answered", "per second", "p50 ms", "p90 ms", "p99 ms", "p99.9 ms", "max ms"];
    let rows: Vec<_> = kinds(results)
        .into_iter()
        .map(|(name, histogram)| {
            let at = |percentile| format!("{:.3}", ms(histogram.value_at_percentile(percentile)));
            let [p50, p90, p99, p999] = PERCENTILES.map(|(_, percentile)| at(percentile));
            let max = format!("{:.3}", ms(histogram.max()));
            let per_second = format!("{:.0}", rate(histogram, results));
            [name.to_owned(), histogram.len().to_string(), per_second, p50, p90, p99, p999, max]
        })
        .collect();

    let mut text = aligned(head, &rows);
    let errors: u64 = results.errors.values().sum();
    let line = format!(
        "in {:.1?}; {errors} errors, {} wrong answers; the longest time without an answer: {:.1?}\n",
        results.measured,
        results.wrong.len(),
        results.pause
    );
    text.push_str(&line);
    for (error, count) in &results.errors {
        _ = writeln!(text, "  {error}: {count} times");
    }
    for wrong in &results.wrong {
        _ = writeln!(text, "  wrong: {wrong}");
    }
    text
}

/// The results as one line of JSON.
pub(super) fn json(results: &Results) -> String {
    let mut object = serde_json::Map::new();
    for (name, histogram) in kinds(results) {
        let mut figures = serde_json::Map::new();
        figures.insert("count".to_owned(), histogram.len().into());
        figures.insert("per_second".to_owned(), rate(histogram, results).into());
        for (label, percentile) in PERCENTILES {
            let latency = ms(histogram.value_at_percentile(percentile));
            figures.insert(format!("{label}_ms"), latency.into());
        }
        figures.insert("max_ms".to_owned(), ms(histogram.max()).into());
        object.insert(name.to_lowercase(), figures.into());
    }

    object.insert("errors".to_owned(), results.errors.values().sum::<u64>().into());
    object.insert("wrong".to_owned(), results.wrong.len().into());
    object.insert("pause_ms".to_owned(), (results.pause.as_secs_f64() * 1e3).into());
    format!("{}\n", serde_json::Value::from(object))
}

/// The pauses as CSV: the start of each in seconds since 1970, and its length.
pub(super) fn pauses(results: &Results) -> String {
    let mut csv = "began_s,pause_ms\n".to_owned();
    for (ended, pause) in &results.pauses {
        let began = ended.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(*pause);
        _ = writeln!(csv, "{:.6},{:.3}", began.as_secs_f64(), pause.as_secs_f64() * 1e3);
    }
    csv
}

/// The histograms as CSV: the upper bound of each bucket in microseconds, and its count.
pub(super) fn csv(results: &Results) -> String {
    let mut csv = "request,latency_us_at_most,count\n".to_owned();
    for (name, histogram) in kinds(results) {
        for step in histogram.iter_recorded() {
            let at_most = ms(step.value_iterated_to()) * 1e3;
            _ = writeln!(csv, "{name},{at_most:.1},{}", step.count_at_value());
        }
    }
    csv
}
