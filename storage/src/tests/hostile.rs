//! Invalid bytes with correct checksums, as a faulty tool might leave them. Opening must return an
//! error or a state. It must never panic, or allocate more memory than the files' length.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::open;
use super::workload::{Model, random_steps, run};
use crate::Persister;
use crate::fs::simulation::SimFs;

/// The location of a checksummed block in a directory: its file, offset and length, and the offset
/// of its CRC. The offset of the CRC also determines which bytes the CRC covers.
struct Block {
    name: String,
    at: usize,
    len: usize,
    crc_at: usize,
}

impl Block {
    fn fix_crc(&self, content: &mut [u8]) {
        let block = &mut content[self.at..self.at + self.len];
        let mut hasher = crc32fast::Hasher::new();
        if self.crc_at == 8 {
            hasher.update(&block[..8]);
        }
        hasher.update(&block[self.crc_at + 4..]);
        block[self.crc_at..self.crc_at + 4].copy_from_slice(&hasher.finalize().to_le_bytes());
    }
}

fn blocks(fs: &SimFs) -> Vec<Block> {
    let mut blocks = Vec::new();
    for (name, content) in fs.contents() {
        for at in (0..content.len()).step_by(512) {
            let len = match content.get(at..at + 8) {
                Some(b"OARLKSEG" | b"OARLKSNP") => 4096,
                Some(b"OARLKIDN" | b"OARLKVOT") => 512,
                Some(bytes) if bytes.starts_with(b"OBAT") => {
                    blocks.push(Block { name: name.clone(), at, len: 144, crc_at: 4 });
                    continue;
                }
                _ => continue,
            };
            blocks.push(Block { name: name.clone(), at, len, crc_at: 8 });
        }
    }
    blocks
}

#[test]
fn a_segment_header_must_match_the_preceding_segments() {
    let reference = SimFs::new();
    run(&reference, &random_steps(4, 40));
    let blocks: Vec<Block> = blocks(&reference)
        .into_iter()
        .filter(|block| block.name.starts_with("wal-") && block.at == 0)
        .collect();
    assert!(blocks.len() > 1, "there are segments to compare");

    // The offsets of these fields in the segment header: first batch number, last index, last term,
    // sequence number of the hard state, current term, vote, checksum of the previous batch, and
    // the reference to the current snapshot.
    for field in [56, 72, 80, 88, 96, 104, 112, 120, 128, 136, 144] {
        let mut contents = reference.contents();
        let block = &blocks[blocks.len() - 1];
        let content = contents.get_mut(&block.name).unwrap();
        content[field] ^= 1;
        block.fix_crc(content);
        let error = open(&SimFs::holding(&contents)).err();
        let text = error.unwrap_or_else(|| panic!("field {field} is not compared")).to_string();
        assert!(text.contains("does not continue") || text.contains("are gone"), "{field}: {text}");
    }
}

#[test]
fn a_first_segment_header_that_would_break_the_next_recovery_is_rejected() {
    let reference = SimFs::new();
    drop(open(&reference).unwrap());
    let head = blocks(&reference).into_iter().find(|it| it.name.starts_with("wal-")).unwrap();

    // The last term, and the highest byte of the first batch's number.
    for (field, cause) in [(80, "has 0@255 where the snapshot has 0@0"), (63, "no log reaches")] {
        let mut contents = reference.contents();
        let content = contents.get_mut(&head.name).unwrap();
        content[field] = u8::MAX;
        head.fix_crc(content);

        let text = open(&SimFs::holding(&contents)).err().expect(cause).to_string();
        assert!(text.contains(cause), "{text}");
    }
}

#[test]
fn invalid_fields_with_valid_checksums_never_panic() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut tried = 0;
    let mut opened = 0;
    for seed in [4, 5, 6] {
        let reference = SimFs::new();
        run(&reference, &random_steps(seed, 30));
        let contents = reference.contents();
        for block in blocks(&reference) {
            // Change each field in turn. The bytes after the last field are zero and unused.
            for field in (8..block.len.min(192) - 3).step_by(4) {
                for value in [0, 1, u64::MAX, u64::MAX / 2, random.u64(..), random.u64(..100)] {
                    let mut contents = contents.clone();
                    let content = contents.get_mut(&block.name).unwrap();
                    let len = 8.min(block.len - field);
                    let at = block.at + field;
                    content[at..at + len].copy_from_slice(&value.to_le_bytes()[..len]);
                    block.fix_crc(content);
                    let fs = SimFs::holding(&contents);
                    let result = catch_unwind(AssertUnwindSafe(|| {
                        open(&fs).map(|mut persister| Model::of(&persister.load())).is_ok()
                    }));
                    let Ok(is_ok) = result else {
                        panic!("{} at {} + {field}: {value:#x}", block.name, block.at);
                    };
                    tried += 1;
                    opened += u32::from(is_ok);
                }
            }
        }
    }
    assert!(tried > 3000 && opened > 100, "{opened} of {tried} opened");
}
