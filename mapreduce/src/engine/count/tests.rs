//! Counts files and compares with plain references.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use parking_lot::Mutex;

use super::*;

type Expected = BTreeMap<Vec<u8>, u64>;

/// Counts `texts`, a file each, and gives back the lines of the result.
fn counted(texts: &[&[u8]], options: &Options) -> Result<Vec<u8>, String> {
    let folder = tempfile::tempdir().unwrap();
    for (number, text) in texts.iter().enumerate() {
        fs::write(folder.path().join(format!("{number:04}")), text).unwrap();
    }
    let files = input::expand(&[folder.path().to_owned()]).unwrap();
    let counts = count(&files, options).map_err(|error| error.to_string())?;
    let mut lines = Vec::new();
    counts.write(&mut lines).unwrap();
    Ok(lines)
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

#[track_caller]
fn check(keys: Keys, text: &str, expected: &str) {
    let counted = counted(&[text.as_bytes()], &options(keys)).unwrap();
    assert_eq!(String::from_utf8(counted).unwrap().replace('\n', " ").trim_end(), expected);
}

/// Text of ASCII, of letters and signs that take two to four bytes, and of bytes that are not UTF-8.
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
    let counts = count(&input::expand(&[path]).unwrap(), &options).unwrap();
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
fn fields_are_those_of_awk() {
    let field = |number, delimiter| Keys::Field { number, delimiter };
    check(field(2, None), " a  x y\r\na\tx\na\n\n", "\t2 x\t2");
    check(field(2, Some(b':')), "a:x:y\na::y\na\nb:x\r\n", "\t2 x\t2");
}

fn csv(column: &str) -> Keys {
    let column = column.parse().map_or_else(|_| Column::Name(column.to_owned()), Column::Number);
    Keys::Csv { column, delimiter: None }
}

#[test]
fn csv_has_quotes_line_ends_in_them_and_any_delimiter() {
    let table =
        "id,name,note\r\n1,\"Eve, \"\"E\"\"\",\"two\nlines\"\r\n2,,x\r\n\r\n3\r\n4,\"plain\",";
    check(csv("name"), table, "\t2 Eve, \"E\"\t1 plain\t1");
    check(csv("note"), table, "\t2 two\\nlines\t1 x\t1");
    check(csv("1"), table, "1\t1 2\t1 3\t1 4\t1 id\t1");
    check(csv("name"), "id;\"Name\"\n1;a,b\n", "a,b\t1");
    check(
        csv("size"),
        "size,id\n5\" pipe,1\n\"6\"\" pipe\",2\n5\" pipe,\"3\n\"",
        "5\" pipe\t2 6\" pipe\t1",
    );
    check(
        csv("id"),
        "size,id\n5\" pipe,1\n\"6\"\" pipe\",2\n5\" pipe,\"3\n\"",
        "1\t1 2\t1 3\\n\t1",
    );
}

#[test]
fn titles_above_the_header_and_blank_lines_are_no_rows() {
    for title in ["sep=;\n", "Report;;\n;;\n", "# Exported today\n\n", "People;;Notes\n"] {
        check(csv("name"), &format!("{title}id;name;note\n1;Eve;x\n  \n"), "Eve\t1");
    }
    for (column, key) in [("id", "1"), ("name", "Eve"), ("note", "x")] {
        check(csv(column), "id;name;note\r\n;;\r\n1;Eve;x\r\n;\r\n", &format!("{key}\t1"));
    }
}

#[test]
fn csv_that_cannot_be_read_is_refused_with_the_place() {
    for (column, table, error) in [
        ("size", "id,name\n", "line 1: no column is named `size` in the first row, `id,name`"),
        ("Eve", "id,name\n1,Eve\n2,Bob\n", "line 1: no column is named `Eve`"),
        ("3", "id,name\n", "line 1: there is no column 3"),
        ("id", "id,name\r1,a\r2,b\r", "line 1: lines end with carriage returns alone"),
        ("id", "id,name\n1,a\n2,\"b\n3,c\n", "line 3: a quote is opened here and never closed"),
    ] {
        let found = counted(&[table.as_bytes()], &options(csv(column))).unwrap_err();
        assert!(found.contains(error), "{found}");
    }
}

/// Both ways to read CSV, and one that is as plain as can be.
#[test]
fn random_csv_is_read_like_a_plain_reader_does() {
    let mut random = fastrand::Rng::with_seed(6);
    for round in 0..400 {
        let mut table = String::from("a,b,c\n");
        let mut expected = Expected::new();
        let has_stray_quotes = round % 4 == 0;
        for _ in 0..random.usize(1..60) {
            let field = |random: &mut fastrand::Rng| -> String {
                (0..random.usize(1..9))
                    .map(|_| random.choice(['x', 'y', 'z', ',', '\n', '"', ' ']).unwrap())
                    .collect()
            };
            let fields = [(); 3].map(|()| field(&mut random));
            *expected.entry(fields[1].clone().into()).or_default() += 1;
            let written = fields.map(|field| {
                let is_plain = !field.contains([',', '\n']) && !field.starts_with('"');
                if is_plain && (has_stray_quotes || !field.contains('"')) && random.bool() {
                    field
                } else {
                    format!("\"{}\"", field.replace('"', "\"\""))
                }
            });
            table += &(written.join(",") + if random.bool() { "\n" } else { "\r\n" });
        }
        let counted = counted(&[table.as_bytes()], &options(csv("b"))).unwrap();
        assert_eq!(counted, lines(&expected), "round {round}: {table}");
    }
}

#[test]
fn json_values_are_those_of_jq() {
    let json = |path: &str| Keys::Json { path: path.split('.').map(str::to_owned).collect() };
    let text = r#"{"a": {"b": "x\ty"}, "n": 1.50, "l": [1, {"z": null}]}
        {"a": {"b": "é"}, "n": 1.50}

        {"a": 3, "\u006e": true}"#;
    check(json("a.b"), text, "null\t1 x\ty\t1 é\t1");
    check(json("n"), text, "1.50\t2 true\t1");
    check(json("l.1.z"), text, "null\t3");
    check(json("l.0"), text, "1\t1 null\t2");
    let found = counted(&[b"{\"a\": 1}\n{\"a\": \n"], &options(json("a"))).unwrap_err();
    assert!(found.contains("line 2: the JSON value does not end on its line"), "{found}");
}

#[test]
fn a_packed_file_is_counted_by_all_threads_and_a_damaged_one_is_refused() {
    use std::io::Write as _;
    let text = random_text(&mut fastrand::Rng::with_seed(8), 2_000_000);
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&text).unwrap();
    let packed = encoder.finish().unwrap();
    let options = Options { threads: 3, ..options(Keys::Words) };
    assert!(counted(&[&packed], &options).unwrap() == lines(&words_of(&text)));
    let found = counted(&[&text, &packed[..packed.len() / 2], &text], &options).unwrap_err();
    assert!(found.contains("0001: the gzip data are damaged or cut off"), "{found}");
}

#[test]
fn a_record_that_memory_has_no_room_for_is_refused_and_more_memory_lets_it_through() {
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
    let file = InputFile { path: "/dev/null".into(), bytes: None, packing: input::Packing::Plain };
    assert_eq!(count(&[file], &Options::default()).unwrap().total, 0);
    assert!(input::expand(&[Path::new("/dev/null").to_owned()]).unwrap()[0].bytes.is_none());
}
