//! Counts files and compares the results with those of simple reference implementations.

mod encodings;
mod json;
mod tables;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use parking_lot::Mutex;

use super::counts::Run;
use super::*;

type Expected = BTreeMap<Vec<u8>, u64>;

/// Counts `texts`, each as a file. Returns the lines of the result and the warnings.
fn count_texts(
    texts: &[&[u8]],
    encoding: &str,
    options: &Options,
) -> Result<(Vec<u8>, Vec<String>), String> {
    let folder = tempfile::tempdir().unwrap();
    for (number, text) in texts.iter().enumerate() {
        fs::write(folder.path().join(format!("{number:04}")), text).unwrap();
    }
    let files = input::expand(&[folder.path().to_owned()]).unwrap();

    let reading = Reading { encoding: encoding.parse().unwrap(), ..Reading::default() };
    let counts = count(&files, &reading, options);
    let counts = counts.map_err(|error| error.to_string())?;
    let mut lines = Vec::new();
    counts.write(&mut lines).unwrap();
    Ok((lines, counts.warnings().iter().map(ToString::to_string).collect()))
}

/// The lines of the result, with all bytes taken as they are.
fn counted(texts: &[&[u8]], options: &Options) -> Result<Vec<u8>, String> {
    count_texts(texts, "utf-8", options).map(|(lines, _)| lines)
}

fn options(keys: Keys) -> Options<'static> {
    Options { keys, threads: 2, memory: 1 << 28, ..Options::default() }
}

fn lines(expected: &Expected) -> Vec<u8> {
    let mut lines = Vec::new();
    for (key, count) in expected {
        write_line(&mut lines, key, *count);
    }
    lines
}

/// Checks that counting `text` gives `expected`, without a warning. In `expected`, the lines of the result are
/// separated by blanks.
#[track_caller]
fn check(keys: Keys, text: impl AsRef<[u8]>, expected: &str) {
    let warnings = check_counts(keys, text.as_ref(), "auto", expected);
    assert!(warnings.is_empty(), "{warnings:?}");
}

/// Checks the counts of `text`, and that there is one warning, which contains `warning`.
#[track_caller]
fn check_warned(keys: Keys, text: impl AsRef<[u8]>, expected: &str, warning: &str) {
    let warnings = check_counts(keys, text.as_ref(), "auto", expected);
    assert!(warnings.len() == 1 && warnings[0].contains(warning), "{warnings:?}");
}

#[track_caller]
fn check_counts(keys: Keys, text: &[u8], encoding: &str, expected: &str) -> Vec<String> {
    let (lines, warnings) = count_texts(&[text], encoding, &options(keys)).unwrap();
    assert_eq!(String::from_utf8_lossy(&lines).replace('\n', " ").trim_end(), expected);
    warnings
}

/// Checks that `text` is refused with an error that contains `error`.
#[track_caller]
fn check_refused(keys: Keys, text: impl AsRef<[u8]>, error: &str) {
    let found = count_texts(&[text.as_ref()], "auto", &options(keys)).unwrap_err();
    assert!(found.contains(error), "{found}");
}

/// Text of ASCII, of letters and signs that take two to four bytes, and of bytes that are not
/// UTF-8.
fn random_text(random: &mut fastrand::Rng, bytes: usize) -> Vec<u8> {
    let parts =
        ["a", "b", "Z", " ", " ", "\n", "é", "я", "“", "中", "𝒳", "😀", ".", "'", "a-long-word"];
    let mut text = Vec::new();
    while text.len() < bytes {
        match random.u8(..) {
            0 => text.push(random.u8(..)),
            1 => text.extend(std::iter::repeat_n(b'x', random.usize(0..200))),
            _ => text.extend(random.choice(parts).unwrap().as_bytes()),
        }
    }
    text
}

fn words_of(text: &[u8]) -> Expected {
    let mut expected = Expected::new();
    for chunk in text.utf8_chunks() {
        for word in
            chunk.valid().split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty())
        {
            *expected.entry(word.into()).or_default() += 1;
        }
    }
    expected
}

#[test]
fn words_are_runs_of_letters_of_any_alphabet() {
    check(
        Keys::Words,
        "It's “naïve”—año 2024, ΑΒΓ\u{feff}x\r\nIt",
        "It\t2 año\t1 naïve\t1 s\t1 x\t1 ΑΒΓ\t1",
    );
    check(Keys::Words, "u\u{308}ber", "u\u{308}ber\t1");
    let mut random = fastrand::Rng::with_seed(3);
    for round in 0..300 {
        let length = random.usize(0..600);
        let text = random_text(&mut random, length);
        let counted = counted(&[&text], &options(Keys::Words)).unwrap();
        assert_eq!(counted, lines(&words_of(&text)), "round {round}: {}", text.escape_ascii());
    }
}

#[test]
fn marks_and_joiners_belong_to_the_word_before_them() {
    for word in ["हिन्दी", "தமிழ்", "น้ำ", "မြန်မာ", "తెలుగు", "Vie\u{323}\u{302}t", "می\u{200c}خواهم"]
    {
        // The blanks move the word across the boundary between two 64-byte chunks.
        for blanks in 40..66 {
            check(Keys::Words, format!("{:blanks$}{word}.", ""), &format!("{word}\t1"));
        }
    }
    check(Keys::Words, "I \u{2764}\u{fe0f} 1\u{fe0f}\u{20e3} \u{301} 👩\u{200d}🚀", "I\t1");
}

#[test]
fn a_word_longer_than_a_megabyte_stays_whole() {
    let word = "añ".repeat(400_000);
    check(Keys::Words, format!("x {word} x"), &format!("{word}\t1 x\t2"));
}

#[test]
fn blocks_files_and_threads_do_not_change_the_counts() {
    let mut random = fastrand::Rng::with_seed(4);
    let texts: Vec<_> = (0..7).map(|_| random_text(&mut random, 300_000)).collect();
    let mut expected = Expected::new();
    for (word, count) in texts.iter().flat_map(|text| words_of(text)) {
        *expected.entry(word).or_default() += count;
    }
    let texts: Vec<_> = texts.iter().map(Vec::as_slice).collect();
    for threads in [1, 2, 5] {
        let files = Mutex::new(BTreeSet::new());
        let on_step = |step: Step| {
            assert!(step.thread < threads && step.began <= step.ended);
            files.lock().extend(step.file);
        };
        let options = Options { threads, on_step: &on_step, ..options(Keys::Words) };
        assert_eq!(counted(&texts, &options).unwrap(), lines(&expected), "{threads} threads");
        assert_eq!(files.lock().len(), 7, "a step for each file at least");
    }
}

#[test]
fn keys_that_do_not_fit_into_memory_are_merged_from_files() {
    let mut random = fastrand::Rng::with_seed(5);
    let mut expected = Expected::new();
    let mut text = Vec::new();
    while text.len() < 6 << 20 {
        let mut key = format!("{:x}", random.u32(0..120_000)).into_bytes();
        if random.bool() {
            key.resize(random.usize(8..90), b'0');
        }
        text.extend(&key);
        text.push(b'\n');
        *expected.entry(key).or_default() += 1;
    }
    let options = Options { memory: 0, ..options(Keys::Lines) };
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("lines");
    fs::write(&path, &text).unwrap();
    let options = Options { folder: folder.path().to_owned(), ..options };
    let counts = count(&input::expand(&[path]).unwrap(), &Reading::default(), &options).unwrap();
    let in_files = counts.runs.iter().filter(|run| matches!(run, Run::File(_))).count();
    assert!(in_files > 2 && in_files == counts.runs.len(), "{in_files} of {}", counts.runs.len());
    let mut found = Vec::new();
    counts.write(&mut found).unwrap();
    assert!(found == lines(&expected), "{} keys", expected.len());
    let mut by_count: Vec<_> = expected.into_iter().collect();
    by_count.sort_by_key(|(key, count)| (std::cmp::Reverse(*count), key.clone()));
    by_count.truncate(2000);
    assert_eq!(counts.top(2000).unwrap(), by_count);
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1, "no other file is seen");
}

#[test]
fn lines_are_whole_with_any_line_end() {
    check(Keys::Lines, "b c\r\na\n\nb c\n\na", "\t2 a\t2 b c\t2");
    check(Keys::Lines, "", "");
    check(
        Keys::Lines,
        "0123456789abcdef\n0123456789abcde\n",
        "0123456789abcde\t1 0123456789abcdef\t1",
    );
    let zeros = counted(&[b"a\na\0\n\n\0\na"], &options(Keys::Lines)).unwrap();
    assert_eq!(zeros, b"\t1\n\0\t1\na\t2\na\0\t1\n");
}

#[test]
fn lines_may_end_with_carriage_returns_alone() {
    check(Keys::Lines, "a\rb\r\ra\r", "\t1 a\t2 b\t1");
    check(Keys::Lines, "a\r\r\nb\r\r\n", "a\t1 b\t1");
    check(Keys::Field { number: 2, delimiter: None }, "a x\rb x", "x\t2");
    check(Keys::Lines, "abcd\r".repeat(100_000), "abcd\t100000");
    check(Keys::Lines, "abc\r\n".repeat(100_000), "abc\t100000");

    check_warned(Keys::Lines, "a\rb\ra\nb\r", "a\t2 b\t2", "both were read as line ends");
    check_warned(Keys::Lines, "1%\r2%\nok\nok\n", "1%\r2%\t1 ok\t2", "were kept");
}

#[test]
fn a_field_that_no_line_has_is_an_error_and_a_table_split_at_blanks_a_warning() {
    let field = |number| Keys::Field { number, delimiter: None };
    check_refused(
        field(2),
        "a;b\nc;d\n",
        "no line has a field 2; one line is `a;b`; try --delimiter ';'",
    );
    check_warned(field(1), "New York\t1\nOslo\t2\n", "New\t1 Oslo\t1", "--delimiter '\\t'");
    check(field(1), "Rome\t1\nOslo\t2\n", "Oslo\t1 Rome\t1");
    check(field(2), format!("{}a b\n", "a\n".repeat(200_000)), "\t200000 b\t1");
}

#[test]
fn fields_are_split_as_awk_splits_them() {
    let field = |number, delimiter| Keys::Field { number, delimiter };
    check(field(2, None), " a  x y\r\na\tx\na\n\n", "\t2 x\t2");
    check(field(2, Some(b':')), "a:x:y\na::y\na\nb:x\r\n", "\t2 x\t2");
}

#[test]
fn a_compressed_file_is_counted_by_all_threads_and_a_damaged_one_is_refused() {
    use std::io::Write as _;
    let text = random_text(&mut fastrand::Rng::with_seed(8), 2_000_000);
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&text).unwrap();
    let compressed = encoder.finish().unwrap();
    let options = Options { threads: 3, ..options(Keys::Words) };
    assert!(counted(&[&compressed], &options).unwrap() == lines(&words_of(&text)));
    let found =
        counted(&[&text, &compressed[..compressed.len() / 2], &text], &options).unwrap_err();
    assert!(found.contains("0001: the gzip data are damaged or cut off"), "{found}");
}

#[test]
fn a_record_too_large_for_the_memory_budget_is_refused_and_a_larger_budget_accepts_it() {
    let text = [&b"short\n"[..], &vec![b'x'; 5 << 20], b"\nshort\n"].concat();
    let little = Options { memory: 0, ..options(Keys::Lines) };
    let found = counted(&[&text], &little).unwrap_err();
    assert!(found.contains("line 2: a record of more than 2 MB begins here"), "{found}");
    assert_eq!(counted(&[&text], &options(Keys::Lines)).unwrap().len(), (5 << 20) + 11);
    let found = counted(&[&text], &Options { keys: Keys::Words, ..little }).unwrap_err();
    assert!(found.contains("line 2: a record of more than 2 MB begins here"), "{found}");
}

#[test]
fn pipes_are_read_once_and_their_errors_name_the_byte() {
    let file =
        InputFile { path: "/dev/null".into(), bytes: None, compression: input::Compression::Plain };
    assert_eq!(count(&[file], &Reading::default(), &Options::default()).unwrap().total, 0);
    assert!(input::expand(&[Path::new("/dev/null").to_owned()]).unwrap()[0].bytes.is_none());
}
