//! The sparse index finds every record, and an invalid index is refused.

use super::*;

/// Indexes records of `len` bytes with these `hashes`. Checks that the range for each hash covers
/// its records, and is not much larger.
fn check(hashes: &[u64], len: usize) {
    let mut builder = IndexBuilder::default();
    for &hash in hashes {
        builder.push(hash, len);
    }
    let (bytes, end) = (builder.into_bytes(), hashes.len() * len);
    let positions = *hashes.first().unwrap_or(&0)..=*hashes.last().unwrap_or(&0);
    let index = SparseIndex::new(&bytes, end, positions);
    index.check().unwrap();
    for &wanted in hashes.iter().chain(&[0, 5, 1 << 40, u64::MAX]) {
        let found = index.start_of(wanted)..index.end_of(wanted);
        let first = hashes.partition_point(|&hash| hash < wanted) * len;
        let behind = hashes.partition_point(|&hash| hash <= wanted) * len;
        assert!(found.start <= first && found.end >= behind, "{wanted}: {found:?}");
        let slack = 2 * (STEP_BYTES + len);
        assert!(found.len() <= behind - first + slack, "{wanted}: {found:?}");
    }
}

#[test]
fn every_record_is_found_however_the_hashes_are_distributed() {
    // Only three different hashes: the records of each span several steps of the index.
    check(&(0..3000).map(|n| n / 1000 * 10).collect::<Vec<_>>(), 100);
    check(&[], 1);
    check(&[7], 5000);
    let mut random = fastrand::Rng::with_seed(1);
    for _ in 0..200 {
        let count = random.usize(1..300);
        let shift = random.u32(0..64);
        let mut hashes: Vec<u64> = (0..count).map(|_| random.u64(..) >> shift).collect();
        // A third of the hashes are among the three highest values.
        for hash in &mut hashes[..count / 3] {
            *hash = u64::MAX - random.u64(..3);
        }
        hashes.sort_unstable();
        check(&hashes, random.usize(8..6000));
    }
}

#[test]
fn an_index_out_of_order_is_refused() {
    let of = |entries: &[(u64, u64)]| {
        let bytes: Vec<u8> = entries
            .iter()
            .flat_map(|(hash, at)| [hash.to_le_bytes(), at.to_le_bytes()].concat())
            .collect();
        SparseIndex::new(&bytes, 10_000, 0..=9).check()
    };
    assert_eq!(of(&[(3, 1024), (3, 2048)]), Ok(()));
    assert_eq!(of(&[(3, 4096), (3, 8192)]), Ok(()), "they may be farther apart");
    assert!(of(&[(3, 1023)]).is_err(), "too close to the first record");
    assert!(of(&[(3, 1024), (2, 2048)]).is_err(), "hashes fall");
    assert!(of(&[(3, 1024), (4, 2047)]).is_err(), "too close");
    assert!(of(&[(3, 1024), (4, 10_000)]).is_err(), "behind the end");
    assert!(of(&[(3, 1024), (4, u64::MAX)]).is_err(), "far behind the end");
}
