//! The applications of lab 1's checks. Some count the workers that run in parallel, some sleep, and
//! one crashes its process.

use std::fs;
use std::process;
use std::thread;
use std::time::Duration;

use super::programs::LabApplication;

/// The applications by name: those of the course's plug-ins, and an additional one that produces a
/// large output.
pub(super) const APPLICATIONS: [LabApplication; 9] = [
    LabApplication { name: "wc", map: words, reduce: count },
    LabApplication { name: "indexer", map: index, reduce: list },
    LabApplication { name: "mtiming", map: map_concurrently, reduce: join },
    LabApplication { name: "rtiming", map: ten_letters, reduce: reduce_concurrently },
    LabApplication { name: "jobcount", map: leave_mark, reduce: count_marks },
    LabApplication { name: "early_exit", map: name_only, reduce: slow_count },
    LabApplication {
        name: "crash",
        map: |file, content| {
            crash();
            lengths(file, content)
        },
        reduce: |key, values| {
            crash();
            join(key, values)
        },
    },
    LabApplication { name: "nocrash", map: lengths, reduce: join },
    LabApplication { name: "large", map: ten_letters, reduce: |key, _| key.repeat(1 << 20) },
];

fn split(content: &str) -> impl Iterator<Item = &str> {
    content.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty())
}

fn words(_: &str, content: &str) -> Vec<(String, String)> {
    split(content).map(|word| (word.to_owned(), "1".to_owned())).collect()
}

fn count(_: &str, values: Vec<String>) -> String {
    values.len().to_string()
}

fn index(file: &str, content: &str) -> Vec<(String, String)> {
    let mut words: Vec<_> = split(content).collect();
    words.sort_unstable();
    words.dedup();
    words.into_iter().map(|word| (word.to_owned(), file.to_owned())).collect()
}

fn list(_: &str, mut files: Vec<String>) -> String {
    files.sort();
    format!("{} {}", files.len(), files.join(","))
}

fn join(_: &str, mut values: Vec<String>) -> String {
    values.sort();
    values.join(" ")
}

/// Counts the worker processes that are currently in `phase`, which is map or reduce. To be
/// counted, each process creates a marker file and keeps it for a second.
fn count_concurrent(phase: &str) -> usize {
    let prefix = format!("mr-worker-{phase}-");
    let own = format!("{prefix}{}", process::id());
    fs::write(&own, "x").expect("the folder can be written");
    let count = names().iter().filter(|name| name.starts_with(&prefix)).count();
    thread::sleep(Duration::from_secs(1));
    fs::remove_file(own).expect("it is there");
    count
}

fn names() -> Vec<String> {
    let entries = fs::read_dir(".").expect("the folder can be read");
    entries
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .collect()
}

fn map_concurrently(_: &str, _: &str) -> Vec<(String, String)> {
    let count = count_concurrent("map");
    let pid = process::id();
    vec![(format!("times-{pid}"), "1".to_owned()), (format!("parallel-{pid}"), count.to_string())]
}

fn ten_letters(_: &str, _: &str) -> Vec<(String, String)> {
    ('a'..='j').map(|letter| (letter.to_string(), "1".to_owned())).collect()
}

fn reduce_concurrently(_: &str, _: Vec<String>) -> String {
    count_concurrent("reduce").to_string()
}

const MARK: &str = "mr-worker-jobcount";

fn leave_mark(file: &str, _: &str) -> Vec<(String, String)> {
    let own = format!("{MARK}-{}-{}", process::id(), fastrand::u64(..));
    fs::write(own, file).expect("the folder can be written");
    thread::sleep(Duration::from_millis(fastrand::u64(2000..5000)));
    vec![("a".to_owned(), "x".to_owned())]
}

fn count_marks(_: &str, _: Vec<String>) -> String {
    names().iter().filter(|name| name.starts_with(MARK)).count().to_string()
}

fn name_only(file: &str, _: &str) -> Vec<(String, String)> {
    vec![(file.to_owned(), "1".to_owned())]
}

/// Some reduce tasks take long, so that workers which exit too early are noticed.
fn slow_count(key: &str, values: Vec<String>) -> String {
    if key.contains("sherlock") || key.contains("tom") {
        thread::sleep(Duration::from_secs(3));
    }
    values.len().to_string()
}

fn lengths(file: &str, content: &str) -> Vec<(String, String)> {
    let pair = |key: &str, value: String| (key.to_owned(), value);
    vec![
        pair("a", file.to_owned()),
        pair("b", file.len().to_string()),
        pair("c", content.len().to_string()),
        pair("d", "xyzzy".to_owned()),
    ]
}

/// Exits the process in a third of all calls, and sleeps in another third.
fn crash() {
    match fastrand::u32(0..1000) {
        0..330 => process::exit(1),
        330..660 => thread::sleep(Duration::from_millis(fastrand::u64(0..10_000))),
        _ => {}
    }
}
