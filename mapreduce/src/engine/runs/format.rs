//! Writes and reads one run. The documentation of [`super`] describes the format.

use std::io::{self, ErrorKind, Read, Write};

const MAGIC: &[u8] = b"OARRUN1\n";

/// A block is full when it has this many bytes. A longer record makes a longer block.
const BLOCK_BYTES: usize = 64 << 10;

/// The header of a block: the length of its records (8 bytes) and their checksum (4 bytes).
const HEADER_BYTES: usize = 12;

/// Writes a run. The caller must add the records in sorted order.
pub struct RunWriter<W> {
    out: W,
    /// The next block: room for its header, then its records.
    block: Vec<u8>,
    block_bytes: usize,
    written: u64,
}

impl<W: Write> RunWriter<W> {
    /// Begins a run at the current position of `out`.
    pub fn new(out: W) -> io::Result<Self> {
        Self::with_blocks(out, BLOCK_BYTES)
    }

    /// Begins a run whose blocks are full at `block_bytes`.
    pub(crate) fn with_blocks(mut out: W, block_bytes: usize) -> io::Result<Self> {
        out.write_all(MAGIC)?;
        let written = MAGIC.len() as u64;
        Ok(Self { out, block: vec![0; HEADER_BYTES], block_bytes, written })
    }

    /// If the next record will start a new block, returns that block's offset. A reader can
    /// [`resume`](RunReader::resume) at this offset.
    pub(crate) fn block_start(&self) -> Option<u64> {
        (self.block.len() == HEADER_BYTES).then_some(self.written)
    }

    /// Adds a record, which must not sort before the previous one.
    pub fn add(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        write_number(&mut self.block, key.len() as u64);
        write_number(&mut self.block, value.len() as u64);
        self.block.extend_from_slice(key);
        self.block.extend_from_slice(value);
        if self.block.len() >= self.block_bytes { self.write_block() } else { Ok(()) }
    }

    /// Writes the empty block that ends the run. Without it, a reader reports the run as cut off.
    pub fn finish(mut self) -> io::Result<W> {
        if self.block.len() > HEADER_BYTES {
            self.write_block()?;
        }
        self.write_block()?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn write_block(&mut self) -> io::Result<()> {
        let (head, records) = self.block.split_at_mut(HEADER_BYTES);
        head[..8].copy_from_slice(&(records.len() as u64).to_le_bytes());
        head[8..].copy_from_slice(&crc32fast::hash(records).to_le_bytes());
        self.out.write_all(&self.block)?;
        self.written += self.block.len() as u64;
        self.block.truncate(HEADER_BYTES);
        Ok(())
    }
}

/// Reads a run, record by record.
pub struct RunReader<R> {
    from: R,
    block: Vec<u8>,
    /// The offset of the next record in the block.
    next: usize,
    record: RecordSpan,
    state: ReaderState,
}

/// The offsets of the current record in its block.
#[derive(Default)]
struct RecordSpan {
    key: usize,
    value: usize,
    end: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReaderState {
    New,
    Reading,
    End,
}

impl<R: Read> RunReader<R> {
    /// Reads the run that begins at the current position of `from`. Blocks are read whole, so
    /// `from` needs no buffer.
    pub fn new(from: R) -> Self {
        Self {
            from,
            block: Vec::new(),
            next: 0,
            record: RecordSpan::default(),
            state: ReaderState::New,
        }
    }

    /// Reads the rest of a run. `from` must be at the beginning of a block.
    pub(crate) fn resume(from: R) -> Self {
        Self { state: ReaderState::Reading, ..Self::new(from) }
    }

    /// Moves to the next record, and returns `false` if there is none.
    pub fn advance(&mut self) -> io::Result<bool> {
        if self.next == self.block.len() && !self.read_block()? {
            self.record = RecordSpan::default();
            return Ok(false);
        }

        let mut at = self.next;
        let cut_off = || damaged("a length is cut off");
        let key_bytes = read_number(&self.block, &mut at).ok_or_else(cut_off)?;
        let value_bytes = read_number(&self.block, &mut at).ok_or_else(cut_off)?;

        let key_end = at.checked_add(key_bytes as usize);
        let end = key_end.and_then(|end| end.checked_add(value_bytes as usize));
        match (key_end, end) {
            (Some(key_end), Some(end)) if end <= self.block.len() => {
                self.record = RecordSpan { key: at, value: key_end, end };
                self.next = end;
                Ok(true)
            }
            _ => Err(damaged("a record is longer than its block")),
        }
    }

    /// The current key.
    pub fn key(&self) -> &[u8] {
        &self.block[self.record.key..self.record.value]
    }

    /// The current value.
    pub fn value(&self) -> &[u8] {
        &self.block[self.record.value..self.record.end]
    }

    /// Reads and checks the next block, and returns `false` at the end of the run.
    fn read_block(&mut self) -> io::Result<bool> {
        if self.state == ReaderState::New {
            let mut magic = [0; MAGIC.len()];
            self.from.read_exact(&mut magic)?;
            if magic != *MAGIC {
                return Err(damaged("it is no file of runs"));
            }
            self.state = ReaderState::Reading;
        }
        if self.state == ReaderState::End {
            return Ok(false);
        }

        let mut head = [0; HEADER_BYTES];
        self.from.read_exact(&mut head)?;
        let length = u64::from_le_bytes(head[..8].try_into().expect("8 bytes"));
        let checksum = u32::from_le_bytes(head[8..].try_into().expect("4 bytes"));

        self.block.clear();
        self.next = 0;
        // The block grows as bytes arrive, so that a damaged length cannot cause a huge allocation.
        if (&mut self.from).take(length).read_to_end(&mut self.block)? as u64 != length {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if crc32fast::hash(&self.block) != checksum {
            return Err(damaged("a checksum is wrong"));
        }
        if length == 0 {
            self.state = ReaderState::End;
        }
        Ok(length > 0)
    }
}

fn damaged(why: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

/// Appends `number` in LEB128: seven bits a byte, the lowest first.
pub(in crate::engine) fn write_number(to: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}

/// Reads a LEB128 number at `at`, and moves `at` past it.
pub(in crate::engine) fn read_number(from: &[u8], at: &mut usize) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *from.get(*at)?;
        *at += 1;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(records: &[(Vec<u8>, Vec<u8>)]) -> Vec<u8> {
        let mut writer = RunWriter::new(Vec::new()).unwrap();
        for (key, value) in records {
            writer.add(key, value).unwrap();
        }
        writer.finish().unwrap()
    }

    fn read(run: &[u8]) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let mut reader = RunReader::new(run);
        let mut records = Vec::new();
        while reader.advance()? {
            records.push((reader.key().to_vec(), reader.value().to_vec()));
        }
        assert!(!reader.advance()?, "the end is the end");
        Ok(records)
    }

    #[test]
    fn records_of_all_lengths_survive_a_round_trip() {
        let lengths = [0, 1, 127, 128, 300, BLOCK_BYTES, 3 * BLOCK_BYTES, 5];
        let records: Vec<_> = lengths.map(|length| (vec![7; length], vec![9; length / 2])).into();
        assert_eq!(read(&run(&records)).unwrap(), records);
        assert_eq!(read(&run(&[])).unwrap(), []);
    }

    #[test]
    fn a_run_that_was_cut_off_or_changed_anywhere_is_an_error() {
        let whole = run(&[(b"key".to_vec(), b"value".to_vec()), (b"oar".to_vec(), Vec::new())]);
        for at in 0..whole.len() {
            read(&whole[..at]).unwrap_err();
            let mut changed = whole.clone();
            changed[at] ^= 4;
            read(&changed).unwrap_err();
        }
    }
}
