//! Sorts records by partition, key and value, within a memory limit.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{Merge, RunReader, RunWriter, first_bytes};

/// Collects records and writes one run for each partition. When its memory is full, the sorter
/// spills the records to an unnamed temporary file, which vanishes with the process.
pub struct Sorter {
    folder: PathBuf,
    bytes_max: usize,
    /// The keys and values of the records in memory.
    text: Vec<u8>,
    records: Vec<Record>,
    spills: Vec<Spill>,
}

/// The offsets of a record's key, value and end in the sorter's text.
#[derive(Clone, Copy)]
struct Record {
    partition: u32,
    /// The first bytes of the key, which decide most comparisons.
    first: u64,
    key: usize,
    value: usize,
    end: usize,
}

/// A file with one run for each partition that had records.
struct Spill {
    file: Arc<File>,
    /// Those partitions in ascending order, each with the offset of its run.
    runs: Vec<(u32, u64)>,
}

impl Sorter {
    /// A sorter that takes about `bytes_max` of memory, or more if a single record is larger. It
    /// spills into `folder`.
    pub fn new(folder: &Path, bytes_max: usize) -> Self {
        Self {
            folder: folder.to_owned(),
            bytes_max,
            text: Vec::new(),
            records: Vec::new(),
            spills: Vec::new(),
        }
    }

    /// Adds a record.
    pub fn add(&mut self, partition: u32, key: &[u8], value: &[u8]) -> io::Result<()> {
        let more = key.len() + value.len() + size_of::<Record>();
        // A vector doubles when it grows, so the sorter spills at half of its bound.
        let used = self.text.len() + self.records.len() * size_of::<Record>();
        if (used + more) * 2 > self.bytes_max && !self.records.is_empty() {
            self.spill()?;
        }

        let start = self.text.len();
        self.text.extend_from_slice(key);
        self.text.extend_from_slice(value);
        self.records.push(Record {
            partition,
            first: first_bytes(key),
            key: start,
            value: start + key.len(),
            end: self.text.len(),
        });
        Ok(())
    }

    /// Calls `create` for each partition below `partitions`, writes that partition's run to the
    /// new writer, and returns the writers.
    pub fn finish<W: Write>(
        mut self,
        partitions: u32,
        mut create: impl FnMut(u32) -> io::Result<W>,
    ) -> io::Result<Vec<W>> {
        // After this step the records are either all in memory or all in spills.
        if !self.spills.is_empty() {
            self.spill()?;
        }
        self.sort();

        let mut written = Vec::new();
        let mut records = self.records.as_slice();
        for partition in 0..partitions {
            let mut writer = RunWriter::new(create(partition)?)?;
            let count = records.partition_point(|record| record.partition <= partition);
            let (here, rest) = records.split_at(count);
            records = rest;
            for record in here {
                writer.add(
                    &self.text[record.key..record.value],
                    &self.text[record.value..record.end],
                )?;
            }

            let spilled = self.spills.iter().filter_map(|spill| spill.run(partition));
            let mut merge = Merge::new(spilled.collect())?;
            while let Some((key, value)) = merge.next()? {
                writer.add(key, value)?;
            }
            written.push(writer.finish()?);
        }

        assert!(
            records.is_empty(),
            "a record of partition {} of {partitions}",
            records[0].partition
        );
        Ok(written)
    }

    fn sort(&mut self) {
        let text = &self.text;
        self.records.sort_unstable_by(|a, b| {
            let rest = |record: &Record| {
                (&text[record.key..record.value], &text[record.value..record.end])
            };
            (a.partition, a.first).cmp(&(b.partition, b.first)).then_with(|| rest(a).cmp(&rest(b)))
        });
    }

    fn spill(&mut self) -> io::Result<()> {
        self.sort();
        let mut file =
            BufWriter::new(CountingFile { file: tempfile::tempfile_in(&self.folder)?, bytes: 0 });
        let mut runs = Vec::new();
        for records in self.records.chunk_by(|a, b| a.partition == b.partition) {
            runs.push((records[0].partition, file.get_ref().bytes));
            let mut writer = RunWriter::new(file)?;
            for record in records {
                writer.add(
                    &self.text[record.key..record.value],
                    &self.text[record.value..record.end],
                )?;
            }
            // Finishing flushes the buffer, so the count of bytes is exact for the next run.
            file = writer.finish()?;
        }

        let file = file.into_inner().map_err(io::IntoInnerError::into_error)?.file;
        self.spills.push(Spill { file: Arc::new(file), runs });
        self.records.clear();
        self.text.clear();
        Ok(())
    }
}

impl Spill {
    fn run(&self, partition: u32) -> Option<RunReader<FileCursor>> {
        let index = self.runs.binary_search_by_key(&partition, |run| run.0).ok()?;
        Some(RunReader::new(FileCursor { file: self.file.clone(), offset: self.runs[index].1 }))
    }
}

/// A file that counts the bytes written to it.
struct CountingFile {
    file: File,
    bytes: u64,
}

impl Write for CountingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reads a shared file at an offset of its own, so that several readers do not disturb each other.
pub(crate) struct FileCursor {
    pub(crate) file: Arc<File>,
    pub(crate) offset: u64,
}

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.offset)?;
        self.offset += read as u64;
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sorts `count` random records in `bytes_max` of memory, and compares the result with the
    /// standard library's.
    fn check(bytes_max: usize, count: usize, does_spill: bool) {
        let mut random = fastrand::Rng::with_seed(bytes_max as u64);
        let mut word =
            |length| -> Vec<u8> { (0..random.usize(..length)).map(|_| random.u8(0..3)).collect() };
        let folder = tempfile::tempdir().unwrap();
        let mut sorter = Sorter::new(folder.path(), bytes_max);
        let mut expected = vec![Vec::new(); 5];
        for _ in 0..count {
            let key = word(12);
            let value = word(4);
            let partition = key.len() % 4;
            sorter.add(partition as u32, &key, &value).unwrap();
            expected[partition].push((key, value));
        }
        assert_eq!(sorter.spills.len() > 1, does_spill);
        let files = sorter.finish(5, |_| Ok(Vec::new())).unwrap();
        for (file, expected) in files.iter().zip(&mut expected) {
            expected.sort();
            let mut merge = Merge::new(vec![RunReader::new(file.as_slice())]).unwrap();
            let mut found = Vec::new();
            while let Some((key, value)) = merge.next().unwrap() {
                found.push((key.to_vec(), value.to_vec()));
            }
            assert_eq!(found, *expected);
        }
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0, "no file stays");
    }

    #[test]
    fn records_are_sorted_in_memory_and_through_files() {
        check(1 << 20, 5000, false);
        check(20_000, 5000, true);
        check(0, 50, true);
    }
}
