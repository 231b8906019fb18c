//! The common layout of all fixed-size blocks: magic (8 bytes), CRC-32 (4), major version (2),
//! minor version (2), then the fields. The CRC covers the whole block except itself.
//!
//! A reader rejects a block whose major version is newer than it supports. Each block is written
//! with the lowest version that can represent its content, and not with the newest one. An older
//! release can therefore still open a directory as long as no block uses a newer feature.

use std::fmt;

/// The newest major version that this build reads.
const MAJOR: u16 = 5;
/// The major version that introduced a block's layout. Releases that support only older versions
/// reject the block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub(crate) enum FormatVersion {
    /// The original layout.
    V1 = 1,
    /// The header of a recycled segment.
    V2 = 2,
    /// The header of a snapshot that builds on another snapshot.
    V3 = 3,
    /// A segment header that specifies a block size.
    V4 = 4,
    /// The header of a compacted snapshot file, or of a snapshot that lists its files.
    V5 = 5,
}
const MINOR: u16 = 0;

const CRC_AT: usize = 8;
const MAJOR_AT: usize = 12;
const MINOR_AT: usize = 14;
/// Where a block's own fields begin.
pub(crate) const FIELDS_AT: usize = 16;

/// Why a block cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockError {
    /// Its CRC or its magic is wrong: corruption.
    Damaged,
    /// It was written by a newer major version, and must not be changed.
    Newer(u16),
}

impl fmt::Display for BlockError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damaged => f.write_str("the checksum does not match"),
            Self::Newer(major) => write!(f, "format {major} is newer than {MAJOR}, the last known"),
        }
    }
}

/// Completes a block whose fields are in place: magic, version, CRC.
pub(crate) fn finalize(block: &mut [u8], magic: [u8; 8]) {
    finalize_as(FormatVersion::V1, block, magic);
}

/// Like [`finalize`], for a block that needs the given major version.
pub(crate) fn finalize_as(version: FormatVersion, block: &mut [u8], magic: [u8; 8]) {
    block[..8].copy_from_slice(&magic);
    block[MAJOR_AT..MINOR_AT].copy_from_slice(&(version as u16).to_le_bytes());
    block[MINOR_AT..FIELDS_AT].copy_from_slice(&MINOR.to_le_bytes());
    let crc = block_crc(block);
    put_u32(block, CRC_AT, crc);
}

/// Checks a block's magic and CRC, and only then its version, so that corruption is never mistaken
/// for a newer version.
pub(crate) fn check(block: &[u8], magic: [u8; 8]) -> Result<(), BlockError> {
    if block[..8] != magic || get_u32(block, CRC_AT) != block_crc(block) {
        return Err(BlockError::Damaged);
    }
    match u16::from_le_bytes([block[MAJOR_AT], block[MAJOR_AT + 1]]) {
        major if major > MAJOR => Err(BlockError::Newer(major)),
        _ => Ok(()),
    }
}

fn block_crc(block: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&block[..CRC_AT]);
    hasher.update(&block[CRC_AT + 4..]);
    hasher.finalize()
}

pub(crate) fn put_u32(block: &mut [u8], at: usize, value: u32) {
    block[at..at + 4].copy_from_slice(&value.to_le_bytes());
}

pub(crate) fn put_u64(block: &mut [u8], at: usize, value: u64) {
    block[at..at + 8].copy_from_slice(&value.to_le_bytes());
}

pub(crate) fn get_u32(block: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(block[at..at + 4].try_into().expect("four bytes were asked for"))
}

pub(crate) fn get_u64(block: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(block[at..at + 8].try_into().expect("eight bytes were asked for"))
}
