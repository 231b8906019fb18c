//! Reads the key count that a server writes before each database in an RDB file.
//!
//! The import uses these counts to check that the main RDB reader has found all keys. To keep that check independent,
//! this file shares no code with that reader.

use std::fs::File;
use std::io::{BufReader, Read as _, Seek as _, SeekFrom};
use std::ops::RangeInclusive;
use std::path::Path;

/// The first bytes of records.
const PROPERTY: u8 = 250;
const DATABASE_SIZES: u8 = 251;
const SELECT: u8 = 254;

/// The first bytes of lengths, and of strings that are stored as numbers.
const LENGTH_14_BITS: u8 = 0x40;
const LENGTH_32_BITS: u8 = 0x80;
const LENGTH_64_BITS: u8 = 0x81;
const INTEGER_8_BITS: u8 = 0xc0;
const INTEGER_32_BITS: u8 = 0xc2;
const COMPRESSED: u8 = 0xc3;

/// Reads the number of keys that the RDB file at `path` declares for `db`, and returns the range of key counts that are
/// consistent with it. The declaration must lie between `offset` and the database's first key. Returns `None` if there
/// is none.
///
/// The result is a range because Redis before version 5 includes expired keys in the declared number, but does not
/// write them to the file.
pub(super) fn declared(path: &Path, offset: u64, db: u64) -> Option<RangeInclusive<u64>> {
    let mut input = Input(BufReader::new(File::open(path).ok()?));
    input.0.seek(SeekFrom::Start(offset)).ok()?;
    let mut selected = 0;
    loop {
        match input.byte()? {
            PROPERTY => (0..2).try_for_each(|_| input.skip_string())?,
            SELECT => selected = input.length()?,
            DATABASE_SIZES => {
                let all = input.length()?;
                let expiring = input.length()?;
                if selected == db {
                    return Some(all.saturating_sub(expiring)..=all);
                }
            }
            _ => return None,
        }
    }
}

struct Input(BufReader<File>);

impl Input {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.0.read_exact(&mut bytes).ok().map(|()| bytes)
    }

    fn byte(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    fn length(&mut self) -> Option<u64> {
        let first = self.byte()?;
        self.length_from(first)
    }

    fn length_from(&mut self, first: u8) -> Option<u64> {
        Some(match first {
            ..LENGTH_14_BITS => first.into(),
            LENGTH_14_BITS..LENGTH_32_BITS => {
                u16::from_be_bytes([first - LENGTH_14_BITS, self.byte()?]).into()
            }
            LENGTH_32_BITS => u32::from_be_bytes(self.array()?).into(),
            LENGTH_64_BITS => u64::from_be_bytes(self.array()?),
            _ => return None,
        })
    }

    fn skip_string(&mut self) -> Option<()> {
        let len: u64 = match self.byte()? {
            first @ INTEGER_8_BITS..=INTEGER_32_BITS => 1 << (first - INTEGER_8_BITS),
            COMPRESSED => {
                let stored_len = self.length()?;
                self.length().map(|_| stored_len)?
            }
            first => self.length_from(first)?,
        };
        self.0.seek_relative(len.try_into().ok()?).ok()
    }
}
