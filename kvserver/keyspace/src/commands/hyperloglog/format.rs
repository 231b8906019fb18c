//! The string that holds a HyperLogLog. Redis defines this format, so values can be copied both ways.
//!
//! ```text
//! header  "HYLL"; u8 0 for dense or 1 for sparse; 3 unused bytes;
//!         i64 little-endian: the cached count, which is stale if its sign bit is set
//! dense   6 bits for each register, the lowest bits of each byte first
//! sparse  runs of equal registers; each field holds its number minus 1
//!         00llllll           l registers are 0
//!         01llllll llllllll  the same, for a longer run
//!         1rrrrrll           l registers have the rank r
//! ```

use super::registers::{REGISTERS, Registers, Update};
use crate::level::costs::Work;

const HEADER_BYTES: usize = 16;
const EMPTY_HEADER: &[u8; HEADER_BYTES] = b"HYLL\0\0\0\0\0\0\0\0\0\0\0\0";
const ENCODING_OFFSET: usize = 4;
const STALE_BIT: u8 = 0x80;

const REGISTER_BITS: usize = 6;
const REGISTER_MASK: u32 = (1 << REGISTER_BITS) - 1;

/// In the dense encoding a *group* of three bytes holds four registers.
type Group = [u8; 3];
const GROUP_REGISTERS: usize = 4;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS / GROUP_REGISTERS * size_of::<Group>();

/// The maximum size of a value in the sparse encoding. A larger value is written in the dense encoding. The limit is
/// Redis's default for `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3000;

/// The opcodes of the sparse encoding. A byte from `LONG_ZEROS` upwards begins a long run of zeros, and a byte from
/// `RANKS` upwards is a run of registers with the same non-zero rank.
const LONG_ZEROS: u8 = 0b0100_0000;
const RANKS: u8 = 0b1000_0000;

const SHORT_ZEROS_MAX: usize = 64;
const RANK_RUN_MAX: u8 = 4;
const SPARSE_RANK_MAX: u8 = 32;

/// Decoding one byte of the sparse encoding takes as long as scanning this many registers.
const REGISTERS_PER_SPARSE_BYTE: usize = 3;

/// How the registers are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Encoding {
    Sparse,
    Dense,
}

/// A stored HyperLogLog whose header has been validated. If it is sparse, the data after the header may still be
/// corrupt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stored<'a> {
    pub(super) encoding: Encoding,
    header: &'a [u8; HEADER_BYTES],
    body: &'a [u8],
}

impl<'a> Stored<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (header, body) = bytes.split_first_chunk::<HEADER_BYTES>()?;
        let encoding = match header {
            [b'H', b'Y', b'L', b'L', 0, ..] if bytes.len() == DENSE_BYTES => Encoding::Dense,
            [b'H', b'Y', b'L', b'L', 1, ..] => Encoding::Sparse,
            _ => return None,
        };
        Some(Self { encoding, header, body })
    }

    pub(super) fn cached_count(self) -> Option<i64> {
        Some(i64::from_le_bytes(*self.header.last_chunk()?)).filter(|count| *count >= 0)
    }

    /// Whether `update` would change this value, which is dense.
    pub(super) fn is_raised_by(self, Update { index, rank }: Update) -> bool {
        rank > unpack(self.body.as_chunks().0[index / GROUP_REGISTERS])[index % GROUP_REGISTERS]
    }

    /// The work of [`merge_into`](Self::merge_into).
    pub(super) fn merging(self) -> Work {
        let count = match self.encoding {
            Encoding::Dense => REGISTERS,
            Encoding::Sparse => REGISTERS_PER_SPARSE_BYTE * self.body.len(),
        };
        Work::Registers { count }
    }

    /// Merges this value into `registers`: each register becomes the maximum of its two values. Returns `None` if this
    /// value is corrupt, which means that its sparse runs do not add up to exactly `REGISTERS` registers.
    pub(super) fn merge_into(self, registers: &mut Registers) -> Option<()> {
        if self.encoding == Encoding::Sparse {
            return merge_runs(self.body, &mut registers.0);
        }
        let groups = registers.0.as_chunks_mut::<GROUP_REGISTERS>().0;
        for (highest, group) in groups.iter_mut().zip(self.body.as_chunks().0) {
            let ranks = unpack(*group);
            *highest = std::array::from_fn(|nth| highest[nth].max(ranks[nth]));
        }
        Some(())
    }
}

fn merge_runs(mut runs: &[u8], mut registers: &mut [u8]) -> Option<()> {
    while let Some(&first) = runs.split_off_first() {
        match first {
            ..LONG_ZEROS => _ = registers.split_off_mut(..=usize::from(first))?,
            LONG_ZEROS..RANKS => {
                let last = u16::from_be_bytes([first - LONG_ZEROS, *runs.split_off_first()?]);
                registers.split_off_mut(..=usize::from(last))?;
            }
            RANKS.. => {
                let rank = (first - RANKS) / RANK_RUN_MAX + 1;
                for register in registers.split_off_mut(..=usize::from(first % RANK_RUN_MAX))? {
                    *register = rank.max(*register);
                }
            }
        }
    }
    registers.is_empty().then_some(())
}

/// Applies `updates` to a dense value, in place.
pub(super) fn raise_dense(bytes: &mut [u8], updates: &[Update]) {
    bytes[HEADER_BYTES - 1] |= STALE_BIT;
    let groups = bytes[HEADER_BYTES..].as_chunks_mut().0;
    for &Update { index, rank } in updates {
        let mut ranks = unpack(groups[index / GROUP_REGISTERS]);
        ranks[index % GROUP_REGISTERS] = ranks[index % GROUP_REGISTERS].max(rank);
        groups[index / GROUP_REGISTERS] = pack(ranks);
    }
}

/// Encodes `registers` as a string, reusing the header of the `old` value if there is one. If `encoding` is sparse but
/// the registers do not fit into that encoding, the result is dense.
pub(super) fn encode(
    old: Option<Stored<'_>>,
    registers: &Registers,
    encoding: Encoding,
) -> Vec<u8> {
    let mut bytes = old.map_or(EMPTY_HEADER, |old| old.header).to_vec();
    bytes[HEADER_BYTES - 1] |= STALE_BIT;

    let is_sparse = encoding == Encoding::Sparse && write_runs(registers, &mut bytes).is_some();
    bytes[ENCODING_OFFSET] = is_sparse.into();
    if !is_sparse {
        bytes.resize(DENSE_BYTES, 0);
        let groups = bytes[HEADER_BYTES..].as_chunks_mut().0;
        for (group, ranks) in groups.iter_mut().zip(registers.0.as_chunks().0) {
            *group = pack(*ranks);
        }
    }
    bytes
}

fn write_runs(registers: &Registers, out: &mut Vec<u8>) -> Option<()> {
    for run in registers.0.chunk_by(PartialEq::eq) {
        match run[0] {
            0 if run.len() <= SHORT_ZEROS_MAX => out.push((run.len() - 1) as u8),
            0 => {
                let [high, low] = ((run.len() - 1) as u16).to_be_bytes();
                out.extend([LONG_ZEROS + high, low]);
            }
            rank @ 1..=SPARSE_RANK_MAX => {
                let first = RANKS + (rank - 1) * RANK_RUN_MAX;
                let parts = run.chunks(RANK_RUN_MAX.into());
                out.extend(parts.map(|part| first + (part.len() - 1) as u8));
            }
            _ => return None,
        }
        if out.len() > SPARSE_BYTES_MAX {
            return None;
        }
    }
    Some(())
}

fn unpack([low, middle, high]: Group) -> [u8; GROUP_REGISTERS] {
    let bits = u32::from_le_bytes([low, middle, high, 0]);
    std::array::from_fn(|nth| (bits >> (nth * REGISTER_BITS) & REGISTER_MASK) as u8)
}

fn pack(ranks: [u8; GROUP_REGISTERS]) -> Group {
    let bits = ranks.iter().rev().fold(0, |bits, rank| bits << REGISTER_BITS | u32::from(*rank));
    let [low, middle, high, _] = bits.to_le_bytes();
    [low, middle, high]
}
