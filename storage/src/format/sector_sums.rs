//! The checksums of the old sectors of a recycled segment.
//!
//! Oarlock 0.1 reused old segment files without zeroing them. After a torn write in such a file,
//! the unwritten sectors contain old data instead of zeros. These checksums let recovery
//! distinguish such a sector from a corrupt one. Recycled segments are only read; the log never
//! creates one.

use super::SECTOR_BYTES;
use super::block::get_u32;

const SUM_BYTES: usize = 4;

/// The CRC of each sector of a file, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SectorSums(Vec<u32>);

/// How many bytes the sums of a file of `file_bytes` bytes take: whole sectors.
pub(crate) fn sums_bytes(file_bytes: u64) -> u64 {
    (file_bytes / SECTOR_BYTES as u64 * SUM_BYTES as u64).next_multiple_of(SECTOR_BYTES as u64)
}

impl SectorSums {
    /// Reads the sums of a file of `file_bytes` bytes; `None` if their CRC is not `crc`.
    pub(crate) fn decode(bytes: &[u8], file_bytes: u64, crc: u32) -> Option<Self> {
        assert_eq!(bytes.len() as u64, sums_bytes(file_bytes), "the caller reads all of them");
        if crc32fast::hash(bytes) != crc {
            return None;
        }
        let sectors = 0..sector_of(file_bytes);
        Some(Self(sectors.map(|nth| get_u32(bytes, nth * SUM_BYTES)).collect()))
    }

    /// Whether `sector` equals the old content at offset `at`.
    pub(crate) fn holds(&self, at: u64, sector: &[u8]) -> bool {
        self.0[sector_of(at)] == crc32fast::hash(sector)
    }

    /// Translates `bytes`, which run from offset `at` to the end of the file, into the equivalent
    /// content of a zero-filled segment, so that the same rules for torn writes apply.
    ///
    /// A sector that still has its old content becomes zeros, which means "never written". A sector
    /// that was overwritten with zeros becomes non-zero, because it was written.
    pub(crate) fn as_if_zero_filled(&self, at: usize, bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        let sums = &self.0[sector_of(at as u64)..];
        for (sector, before) in bytes.chunks_mut(SECTOR_BYTES).zip(sums) {
            if crc32fast::hash(sector) == *before {
                sector.fill(0);
            } else if super::is_zero(sector) {
                sector.fill(0xff);
            }
        }
        bytes
    }
}

fn sector_of(at: u64) -> usize {
    usize::try_from(at).expect("a segment fits in memory") / SECTOR_BYTES
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The sums of a file that holds `before`, as a segment keeps them, and their CRC.
    pub(crate) fn encode(before: &[u8]) -> (Vec<u8>, u32) {
        let sums = before.chunks(SECTOR_BYTES).map(crc32fast::hash);
        let mut bytes: Vec<u8> = sums.flat_map(u32::to_le_bytes).collect();
        bytes.resize(sums_bytes(before.len() as u64) as usize, 0);
        let crc = crc32fast::hash(&bytes);
        (bytes, crc)
    }

    #[test]
    fn unchanged_sectors_count_as_unwritten_and_newly_zeroed_ones_do_not() {
        let mut before = vec![0; 8192];
        before[4096..5632].copy_from_slice(&[[1; 512], [2; 512], [3; 512]].concat());
        let (mut kept, crc) = encode(&before);
        let sums = SectorSums::decode(&kept, 8192, crc).unwrap();
        let mut bytes = [[1; 512], [0; 512], [9; 512]].concat();
        bytes.resize(4096, 0);
        let found = sums.as_if_zero_filled(4096, &bytes);
        assert!(crate::format::is_zero(&found[..512]), "as before");
        assert_eq!(found[512..1024], [0xff; 512], "zeros that were not there");
        assert_eq!(found[1024..1536], [9; 512], "something new");
        assert!(crate::format::is_zero(&found[1536..]), "zeros as before");
        for bit in 0..kept.len() * 8 {
            kept[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SectorSums::decode(&kept, 8192, crc), None, "bit {bit}");
            kept[bit / 8] ^= 1 << (bit % 8);
        }
    }
}
