//! Corrupts a data directory in many ways, and opens it. Recovery must either return exactly the
//! right state, or refuse the directory without changing it. A refusal must name the file, the
//! offset and the log index.
//!
//! One exception is unavoidable. Corruption of the last batch looks like a torn write if the
//! batch's sectors have their old content again, or end in zeros. Recovery then drops the batch.
//! Nothing else on the disk shows that the batch was durable, unless it contained a vote.
//!
//! Every test runs on zero-filled segments, and on *recycled* segments: old files that were
//! reused without zeroing them.
//!
//! Every test prints how many cases had each outcome:
//! `cargo test -p oarlock-storage damage -- --ignored --nocapture`.

mod reference;
mod used;

use crate::format::is_zero;
use crate::fs::simulation::SimFs;
use reference::{
    Contents, Ground, Reference, SECTOR, Tally, Verdict, next, range, reference, vote,
};

const GROUNDS: [Ground; 2] = [Ground::Zeros, Ground::Used];

/// Runs `work` on two threads, numbered 0 and 1. Each thread takes every second case.
fn on_two_threads(work: impl Fn(usize) -> Tally + Sync) -> Tally {
    std::thread::scope(|scope| {
        let work = &work;
        let other = scope.spawn(move || work(1));
        let own = work(0);
        own.and(other.join().unwrap())
    })
}

#[test]
#[ignore = "exhaustive"]
fn a_flipped_bit_in_any_byte_is_refused_or_harmless() {
    GROUNDS.into_iter().for_each(flip_bits);
}

/// Flips every fifth bit, which includes at least one bit of each byte. Set `OARLOCK_ALL_BITS` to
/// flip all of them.
fn flip_bits(ground: Ground) {
    let stride = if std::env::var_os("OARLOCK_ALL_BITS").is_some() { 1 } else { 5 };
    let reference = reference(ground, next(900, 3));
    let tally = on_two_threads(|nth| {
        let mut tally = Tally::default();
        let mut disk = SimFs::holding(&reference.contents);
        for (name, content) in &reference.contents {
            for bit in (nth * stride..content.len() * 8).step_by(2 * stride) {
                disk.flip(name, bit);
                let outcome = reference.check_disk(&disk, &|| format!("{name}, bit {bit}"));
                tally.count(outcome);
                if outcome == Verdict::Refused {
                    disk.flip(name, bit);
                } else {
                    disk = SimFs::holding(&reference.contents);
                }
            }
        }
        tally
    });
    tally.tell(ground, "bits flipped");
    assert_eq!(tally.without_last, 0, "no flipped bit loses anything");
    assert!(
        tally.refused > 300_000 / stride as u64 && tally.same > 5_000 / stride as u64,
        "{tally:?}"
    );
}

/// Some sectors of the last batch were written with the bytes that they already had, so they look
/// as if they were never written. Recovery must not take them as evidence of a torn write when a
/// bit is flipped elsewhere in the batch.
#[test]
#[ignore = "exhaustive"]
fn a_flipped_bit_beside_unchanged_sectors_is_refused() {
    let mut unchanged = 0;
    for fill in 0..4 {
        let reference = reference(Ground::Used, next(2600, fill));
        let (name, last, _) = &reference.last_batch;
        let is_unchanged = |sector: &usize| {
            let content = &reference.contents[name];
            reference.before_last(name, *sector) == &content[range(content, *sector)]
        };
        unchanged += (last.start / SECTOR..last.end / SECTOR).filter(is_unchanged).count();
        for bit in (last.start * 8..last.end * 8).step_by(7) {
            let context = || format!("{fill}: {name}, bit {bit}");
            let outcome = reference.check_changed(name, &context, |content| {
                content[bit / 8] ^= 1 << (bit % 8);
            });
            assert_eq!(outcome, Verdict::Refused, "{}", context());
        }
    }
    assert!(unchanged > 0, "{unchanged} sectors");
}

#[test]
#[ignore = "exhaustive"]
fn every_subset_of_the_last_batchs_sectors_is_a_torn_write() {
    for (ground, fill) in GROUNDS.into_iter().flat_map(|ground| [(ground, 0), (ground, 3)]) {
        let reference = reference(ground, next(2600, fill));
        let (name, last, _) = &reference.last_batch;
        let sectors: Vec<usize> = (last.start / SECTOR..last.end / SECTOR).collect();
        for bits in 0..1_usize << sectors.len() {
            let context = || format!("{ground:?}, {fill}, {bits:b}");
            let outcome = reference.check_changed(name, &context, |content| {
                let is_lost = |(nth, _): &(usize, &usize)| bits >> nth & 1 == 0;
                for (_, sector) in sectors.iter().enumerate().filter(is_lost) {
                    let range = range(content, *sector);
                    content[range].copy_from_slice(reference.before_last(name, *sector));
                }
            });
            assert_ne!(outcome, Verdict::Refused, "{}", context());
        }
    }
}

#[test]
#[ignore = "exhaustive"]
fn every_zeroed_sector_is_refused_or_harmless() {
    GROUNDS.into_iter().for_each(zero_sectors);
}

fn zero_sectors(ground: Ground) {
    let reference = reference(ground, next(900, 3));
    let mut tally = Tally::default();
    for (name, sector) in reference.sectors() {
        let context = || format!("{name}, sector {sector}");
        let outcome = reference.check_changed(name, &context, |content| {
            let range = range(content, sector);
            content[range].fill(0);
        });
        let may_lose_last = reference.may_lose_last(name, sector);
        assert!(outcome != Verdict::WithoutLast || may_lose_last, "{}", context());
        tally.count(outcome);
    }

    tally.tell(ground, "every sector zeroed");
    let (name, last, _) = &reference.last_batch;
    let blank = |sector: usize| is_zero(reference.before_last(name, sector));
    let unwritten =
        (last.start / SECTOR..last.end / SECTOR).filter(|sector| blank(*sector)).count();
    assert_eq!(
        tally.without_last, unwritten as u64,
        "those of the last batch that were zeros before"
    );
    assert_eq!(unwritten == 3, ground == Ground::Zeros);
    assert!(tally.refused > 50, "{tally:?}");
}

#[test]
#[ignore = "exhaustive"]
fn every_sector_of_earlier_content_is_refused_or_harmless() {
    GROUNDS.into_iter().for_each(go_back);
}

fn go_back(ground: Ground) {
    let reference = reference(ground, next(900, 3));
    let mut tally = Tally::default();
    for earlier in &reference.earlier {
        for (name, sector) in reference.sectors() {
            let Some(old) = earlier.get(name) else { continue };
            let context = || format!("{name}, sector {sector}");
            let outcome = reference.check_changed(name, &context, |content| {
                let range = range(content, sector);
                if let Some(old) = old.get(range.clone()) {
                    content[range].copy_from_slice(old);
                }
            });
            let may_lose_last = reference.may_lose_last(name, sector);
            assert!(outcome != Verdict::WithoutLast || may_lose_last, "{}", context());
            tally.count(outcome);
        }
    }
    tally.tell(ground, "every sector as it was before each step");
    assert!(tally.refused > 50, "{tally:?}");
}

#[test]
#[ignore = "exhaustive"]
fn every_swap_of_two_sectors_is_refused_or_harmless() {
    GROUNDS.into_iter().for_each(swap_sectors);
}

fn swap_sectors(ground: Ground) {
    let reference = reference(ground, next(900, 3));
    let whole: Vec<(&String, usize)> = reference
        .sectors()
        .filter(|(name, sector)| range(&reference.contents[*name], *sector).len() == SECTOR)
        .collect();
    let tally = on_two_threads(|nth| {
        let mut tally = Tally::default();
        for (one, a) in whole.iter().enumerate().skip(nth).step_by(2) {
            for b in &whole[..one] {
                tally.count(check_swapped(&reference, *a, *b));
            }
        }
        tally
    });
    tally.tell(ground, "every two sectors swapped, of one file or of two");
    assert!(tally.refused > 5_000, "{tally:?}");
}

/// Checks the directory with two sectors swapped.
fn check_swapped(reference: &Reference, a: (&String, usize), b: (&String, usize)) -> Verdict {
    let sector = |(name, sector): (&String, usize)| {
        let content = &reference.contents[name];
        &content[range(content, sector)]
    };
    if sector(a) == sector(b) {
        return Verdict::Same;
    }

    let described = || format!("{a:?} and {b:?}");
    let mut contents = reference.contents.clone();
    let mut put = |to: (&String, usize), from| {
        let content = contents.get_mut(to.0).unwrap();
        let range = range(content, to.1);
        content[range].copy_from_slice(sector(from));
    };
    put(a, b);
    put(b, a);
    let outcome = reference.check(&contents, &described);

    // Recovery may drop the last batch only if the sector that was swapped into it looks as if it
    // was never written. In a zero-filled segment, the sector must end with zeros, and come from a
    // place in another file where its loss goes unnoticed. In a recycled segment, it must equal the
    // old content at its new position.
    let may_lose = |to: (&String, usize), from| {
        let looks_unwritten = match reference.ground {
            Ground::Zeros => sector(from).ends_with(&[0; 8]),
            Ground::Used => sector(from) == reference.before_last(to.0, to.1),
        };
        reference.may_lose_last(to.0, to.1) && looks_unwritten
    };
    let is_possible = a.0 != b.0 || reference.ground == Ground::Used;
    let may_lose_last = is_possible && (may_lose(a, b) || may_lose(b, a));
    assert!(outcome != Verdict::WithoutLast || may_lose_last, "{}", described());
    outcome
}

#[test]
#[ignore = "exhaustive"]
fn every_file_cut_removed_or_exchanged_is_refused_or_harmless() {
    GROUNDS.into_iter().for_each(cut_and_exchange);
}

fn cut_and_exchange(ground: Ground) {
    let reference = reference(ground, next(900, 3));
    let mut tally = Tally::default();
    let mut check = |contents: &Contents, context: &dyn Fn() -> String| {
        let outcome = reference.check(contents, context);
        assert_ne!(outcome, Verdict::WithoutLast, "{}", context());
        tally.count(outcome);
        outcome
    };
    for (name, content) in &reference.contents {
        for len in (0..content.len()).step_by(SECTOR) {
            let mut contents = reference.contents.clone();
            contents.get_mut(name).unwrap().truncate(len);
            check(&contents, &|| format!("{name} cut to {len}"));
        }
        let mut contents = reference.contents.clone();
        contents.get_mut(name).unwrap().extend_from_slice(&[0; SECTOR]);
        check(&contents, &|| format!("{name} made longer"));
        contents.remove(name);
        let outcome = check(&contents, &|| format!("{name} removed"));
        assert_eq!(outcome == Verdict::Refused, name.starts_with("wal-") || name == "IDENTITY");
        for other in reference.contents.keys() {
            let mut contents = reference.contents.clone();
            contents.insert(name.clone(), reference.contents[other].clone());
            check(&contents, &|| format!("{other} in place of {name}"));
        }
    }

    tally.tell(
        ground,
        "every file cut at each sector, made longer, removed, or replaced by another",
    );
    assert!(tally.refused > 100, "{tally:?}");
}

/// With any damage to one of the two copies of a vote, the node starts and still has the vote.
#[test]
#[ignore = "exhaustive"]
fn a_vote_outlives_any_damage_to_one_of_its_copies() {
    GROUNDS.into_iter().for_each(damage_a_vote);
}

fn damage_a_vote(ground: Ground) {
    let reference = reference(ground, vote(99));
    let (wal, last, _) = &reference.last_batch;
    let places = [(wal.as_str(), last.clone()), ("VOTE", 0..512), ("VOTE", 4096..4608)];
    for (name, place) in places {
        for bit in place.start * 8..place.end * 8 {
            let outcome =
                reference.check_changed(name, &|| format!("{name}, bit {bit}"), |content| {
                    content[bit / 8] ^= 1 << (bit % 8);
                });
            assert_eq!(outcome, Verdict::Same, "{name}, bit {bit}");
        }
        for earlier in [vec![0; 512], vec![0xff; 512]] {
            let outcome = reference.check_changed(name, &|| name.to_owned(), |content| {
                content[place.clone()].copy_from_slice(&earlier);
            });
            assert_eq!(outcome, Verdict::Same, "{name}");
        }
    }
}
