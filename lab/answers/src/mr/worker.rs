//! The worker: does one task after the other. Map task `X` writes `mr-X-Y` for each partition `Y`.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::{fs, io, process};

use oarlock_lab::{LabApplication, decode, encode};

use super::messages::{Task, Work, receive, send};

type Pairs = Vec<(String, String)>;

pub(super) fn run(socket: &Path, application: LabApplication) -> io::Result<()> {
    let mut done = None;
    // A coordinator that cannot be reached has finished its job.
    while let Ok(Some(Task { number, work })) = ask(socket, done) {
        match work {
            Work::Map { file, n_reduce } => map(application, number, &file, n_reduce)?,
            Work::Reduce { partition, n_map } => reduce(application, partition, n_map)?,
        }
        done = Some(number);
    }
    Ok(())
}

fn ask(socket: &Path, done: Option<usize>) -> io::Result<Option<Task>> {
    let mut stream = UnixStream::connect(socket)?;
    send(&mut stream, &done)?;
    receive(&mut stream)
}

fn map(application: LabApplication, task: usize, file: &str, n_reduce: usize) -> io::Result<()> {
    let mut partitions = vec![Pairs::new(); n_reduce];
    for (key, value) in (application.map)(file, &fs::read_to_string(file)?) {
        // All workers must map a key to the same partition. A new `DefaultHasher` hashes
        // identically in every process, whereas the hasher of a `HashMap` is seeded at random.
        let mut hasher = DefaultHasher::new();
        key.hash(&mut hasher);
        partitions[hasher.finish() as usize % n_reduce].push((key, value));
    }
    for (partition, pairs) in partitions.iter().enumerate() {
        publish(&format!("mr-{task}-{partition}"), &encode(pairs))?;
    }
    Ok(())
}

fn reduce(application: LabApplication, partition: usize, n_map: usize) -> io::Result<()> {
    let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for task in 0..n_map {
        for (key, value) in decode::<Pairs>(&fs::read(format!("mr-{task}-{partition}"))?) {
            values.entry(key).or_default().push(value);
        }
    }
    let line = |(key, values): (String, Vec<String>)| {
        let value = (application.reduce)(&key, values);
        format!("{key} {value}\n")
    };
    let output: String = values.into_iter().map(line).collect();
    publish(&format!("mr-out-{partition}"), output.as_bytes())
}

/// Writes a file so that it is complete or absent, even if the worker dies.
fn publish(name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = format!("partial-{}", process::id());
    fs::write(&temporary, bytes)?;
    fs::rename(temporary, name)
}
