//! Draws the record of a run as one HTML file, which needs no network.
//!
//! The file holds the record as JSON lines, and the scripts that draw it: `record.js` reads the
//! lines, `layout.js` places the events, `chart.js` and `panels.js` show them, and `main.js` has
//! the controls.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::record::{Event, Kind, Record};

/// The maximum number of detail events on a page. Details are the events of RPCs, and the lines of
/// the student's trace. If there are more, the oldest are left out.
const DETAILS_MAX: usize = 100_000;

/// If the cause of a failure is known, the page shows all events up to this long after that cause.
/// Most later events are left out.
const AFTERMATH_MICROS: u64 = 3_000_000;

/// Forbids the page to load anything.
const POLICY: &str = "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'";
const STYLE: &str = include_str!("style.css");
const BODY: &str = include_str!("body.html");
const SCRIPT: &str = concat!(
    include_str!("record.js"),
    include_str!("layout.js"),
    include_str!("chart.js"),
    include_str!("panels.js"),
    include_str!("main.js"),
);

/// The page of `record`, as the text of an HTML file.
pub fn render(record: &Record) -> String {
    // In JSON, `<` occurs only inside strings, where it can be escaped. That keeps a student's text
    // from closing the `<script>` element.
    let lines =
        shortened(&without_aftermath(record), DETAILS_MAX).to_json_lines().replace('<', "\\u003c");
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"{POLICY}\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>A run of the labs</title>\n<style>\n{STYLE}</style></head>\n<body>\n{BODY}\
         <script id=\"record\" type=\"application/jsonl\">\n{lines}</script>\n\
         <script>\n'use strict';\n{SCRIPT}</script>\n</body></html>\n"
    )
}

/// Returns a copy of the record without the messages and state changes that come more than
/// `AFTERMATH_MICROS` after the cause of the failure. The last state of each server is kept.
fn without_aftermath(record: &Record) -> Record {
    let mut record = record.clone();
    let cause = record.events.iter().find(|event| matches!(event.kind, Kind::Cause { .. }));
    let end = cause.map_or(u64::MAX, |cause| cause.t + AFTERMATH_MICROS);
    let aftermath = record.events.split_off(record.events.partition_point(|event| event.t <= end));
    let Some(last) = aftermath.last().map(|event| event.t) else { return record };

    let text = "later messages and changes are left out".to_owned();
    let kind = Kind::Log { server: None, topic: "TEST".to_owned(), text };
    record.events.push(Event { t: end, kind });

    let mut last_states = BTreeMap::new();
    for event in aftermath.into_iter().filter(|event| !is_detail(event)) {
        if let Kind::State { server, .. } = event.kind {
            last_states.insert(server, Event { t: last, ..event });
            continue;
        }
        if let Kind::Crash { server } = event.kind {
            last_states.remove(&server);
        }
        record.events.push(event);
    }
    record.events.extend(last_states.into_values());
    record
}

/// Returns a copy of the record that keeps only the last `details_max` detail events, which are the
/// events of RPCs and the lines of the student's trace. A line is inserted to mark where the
/// details begin. Changes of roles and logs, and injected faults, are kept for the whole run.
fn shortened(record: &Record, details_max: usize) -> Record {
    let details = record.events.iter().filter(|event| is_detail(event)).count();
    let mut to_drop = details.saturating_sub(details_max);
    let mut events = Vec::new();
    for event in &record.events {
        if to_drop == 0 || !is_detail(event) {
            events.push(event.clone());
            continue;
        }

        to_drop -= 1;
        if to_drop == 0 {
            let text = "earlier messages are left out".to_owned();
            let kind = Kind::Log { server: None, topic: "TEST".to_owned(), text };
            events.push(Event { t: event.t, kind });
        }
    }
    Record { test: record.test.clone(), seed: record.seed, failure: record.failure.clone(), events }
}

fn is_detail(event: &Event) -> bool {
    match &event.kind {
        Kind::Call { .. } | Kind::Deliver { .. } | Kind::Reply { .. } | Kind::Return { .. } => true,
        Kind::Log { topic, .. } => topic != "TEST",
        _ => false,
    }
}
