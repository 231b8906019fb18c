//! Generates eight texts with the sizes of the course's texts. Every check gets the same texts.

use std::fs;
use std::path::Path;

/// The names of the input files, and their sizes in bytes. The check for early exits depends on two
/// of the names: its reduce function sleeps for keys that contain `sherlock` or `tom`.
const TEXTS: [(&str, usize); 8] = [
    ("pg-earnest.txt", 139_000),
    ("pg-dorian.txt", 453_000),
    ("pg-frankenstein.txt", 441_000),
    ("pg-grimm.txt", 540_000),
    ("pg-huckleberry.txt", 594_000),
    ("pg-metamorphosis.txt", 139_000),
    ("pg-sherlock.txt", 582_000),
    ("pg-tom.txt", 413_000),
];

/// How many different words there are.
const WORDS: usize = 12_000;

/// Writes the texts into `folder` and returns their names.
pub(super) fn write_texts(folder: &Path) -> Vec<String> {
    let mut random = fastrand::Rng::with_seed(1);
    let words: Vec<String> = (0..WORDS)
        .map(|_| (0..random.usize(1..12)).map(|_| random.alphabetic()).collect())
        .collect();
    let mut names = Vec::new();
    for (name, bytes) in TEXTS {
        let mut text = String::with_capacity(bytes + 16);
        while text.len() < bytes {
            // Few words are frequent and most are rare, as in any text.
            let bits = random.u32(0..14);
            let rank = random.usize(0..1 << bits);
            text.push_str(&words[rank.min(WORDS - 1)]);
            text.push(
                *random.choice(&[' ', ' ', ' ', ' ', ',', '\n', '\'']).expect("there is one"),
            );
        }
        fs::write(folder.join(name), text).expect("the folder can be written");
        names.push(name.to_owned());
    }
    names
}
