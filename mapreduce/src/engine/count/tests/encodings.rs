//! Text that is not UTF-8, and files that are not text.

use super::*;

fn encoded(text: &str, label: &str) -> Vec<u8> {
    match label {
        "UTF-16LE" => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        "UTF-16BE" => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        _ => encoding_rs::Encoding::for_label(label.as_bytes()).unwrap().encode(text).0.into(),
    }
}

#[test]
fn a_named_encoding_decodes_every_line() {
    for (label, line) in [
        ("windows-1252", "„groß“–5€"),
        ("macintosh", "Köln"),
        ("ISO-2022-JP", "舟は川を下る"),
        ("UTF-16BE", "हिन्दी"),
        ("UTF-16LE", "row"),
        // The bytes of these two are also valid UTF-8.
        ("GBK", "女"),
        ("windows-1252", "Ã©"),
    ] {
        let text = encoded(&format!("{line}\r\n{line}"), label);
        assert!(check_counts(Keys::Lines, &text, label, &format!("{line}\t2")).is_empty());
    }
}

#[test]
fn invalid_bytes_are_an_error_that_names_the_file_the_line_and_the_option() {
    let in_second_piece = [&b"abcdefg\r\n".repeat(1_000_000)[..], b"M\xfcller\n"].concat();
    for (label, text, expected) in [
        ("auto", &b"M\xc3\xbcller\nM\xfcller\n"[..], "line 2: the text is not valid UTF-8"),
        ("auto", b"a\rb\rcut \xd0", "line 3: the text is not valid UTF-8"),
        ("auto", &in_second_piece, "line 1000001: the text is not valid UTF-8"),
        ("auto", b"\xff\xfea\0\n\0b", "line 2: the text is not valid UTF-16LE"),
        ("latin1", b"\xef\xbb\xbfM\xfcller", "line 1: the text is not valid UTF-8"),
        ("gbk", b"\xc5\xae\n\xc5\n", "line 2: the text is not valid GBK"),
    ] {
        let error = count_texts(&[text], label, &options(Keys::Lines)).unwrap_err();
        assert!(error.contains(&format!("0000, {expected}")), "{error}");
        assert!(error.contains("--encoding"), "{error}");
    }
}

#[test]
fn naming_utf8_passes_invalid_bytes_unchanged() {
    assert_eq!(counted(&[b"M\xfcller"], &options(Keys::Lines)).unwrap(), b"M\xfcller\t1\n");
}

#[test]
fn utf16_without_a_byte_order_mark_needs_the_option() {
    for label in ["UTF-16LE", "UTF-16BE"] {
        for line in ["row\n", "row your boat", "Лодка плывёт\n", "小船沿着河流\n", "नाव गंगा में है\n"]
        {
            check_refused(Keys::Words, encoded(line, label), "--encoding");
        }
    }
}

#[test]
fn a_byte_order_mark_overrides_the_encoding_option() {
    for label in ["UTF-8", "UTF-16LE", "UTF-16BE"] {
        let text = encoded("\u{feff}Größe\tn\r\n😀\t1\r\n", label);
        let keys = || Keys::Csv { column: Column::Name("Größe".to_owned()), delimiter: None };
        check(keys(), &text, "😀\t1");
        check_counts(keys(), &text, "koi8-r", "😀\t1");
    }
}

#[test]
fn characters_survive_the_borders_between_chunks() {
    for (label, word) in
        [("UTF-16LE", "a𝒳"), ("Shift_JIS", "表示"), ("ISO-2022-JP", "表示"), ("UTF-8", "añ𝒳")]
    {
        let text = encoded(&format!("{word} ").repeat(60_000), label);
        check_counts(Keys::Words, &text, label, &format!("{word}\t60000"));
    }
    check(Keys::Words, "añ𝒳 ".repeat(60_001), "añ𝒳\t60001");
}

#[test]
fn a_large_file_is_cut_only_if_its_pieces_can_be_read_alone() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("f");
    let json = Keys::Json { path: vec!["a".to_owned()] };
    for (keys, label, text, may_cut) in [
        (Keys::Words, "auto", "\u{feff}é\n".as_bytes(), true),
        (Keys::Words, "gbk", b"\xc5\xae\n", true),
        (Keys::Words, "gbk", "\u{feff}é\n".as_bytes(), false),
        (Keys::Words, "auto", b"\xff\xfea\0\n\0", false),
        (Keys::Words, "utf-16le", b"a\0\n\0", false),
        (Keys::Words, "iso-2022-jp", b"a\n", false),
        (Keys::Lines, "auto", b"a\rb\r", false),
        (json.clone(), "auto", b"{}\n{}\n", true),
        (json, "auto", b"[\n{},\n{}\n]", false),
    ] {
        fs::write(&path, text).unwrap();
        let file = InputFile::at(&path).unwrap();
        let found = BlockReader::may_cut(&file, &keys, label.parse().unwrap()).unwrap();
        assert_eq!(found, may_cut, "{label}: {}", text.escape_ascii());
    }
}

#[test]
fn archives_workbooks_and_binary_files_are_refused_by_name() {
    let tar = [&[b'a'; 257][..], b"ustar\x0000"].concat();
    let mut random = fastrand::Rng::with_seed(9);
    let noise: Vec<u8> = (0..300).map(|_| random.u8(..)).collect();
    let numbers: Vec<u8> = (0..99_u32).flat_map(u32::to_le_bytes).collect();

    for (bytes, error) in [
        (&b"PK\x03\x04\x14\0a.txt"[..], "it is a zip archive; `unzip "),
        (b"PK\x03\x04\x14\0xl/workbook.xml", "it is a workbook"),
        (&tar, "it is a tar archive"),
        (b"%PDF-1.7\n", "it is a PDF document"),
        (b"\x04\x22\x4d\x18", "it is compressed by lz4"),
        (b"\xff\xfe\0\0a\0\0\0", "it is UTF-32"),
        (&noise, "it is binary data"),
        (&numbers, "it is binary data"),
    ] {
        check_refused(Keys::Words, bytes, error);
    }
}

#[test]
fn text_with_zeros_or_control_characters_is_still_text() {
    check(Keys::Words, "BZh9 is a word", "BZh\t1 a\t1 is\t1 word\t1");
    check(Keys::Words, "abc\0", "abc\t1");
    check(Keys::Words, "ab\0cd\0e f\0g h\0", "ab\t1 cd\t1 e\t1 f\t1 g\t1 h\t1");
    check(Keys::Words, format!("up\n{}up\n", "\0".repeat(4000)), "up\t2");
    check_warned(Keys::Words, "\x1b[1m \x02up\x0f\x01up\x1a", "m\t1 up\t2", "colour codes");
}
