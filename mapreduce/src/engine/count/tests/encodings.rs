//! Text that is not UTF-8, and files that are not text.

use super::*;
use crate::engine::input::Encoding;

fn encoded(text: &str, label: &str) -> Vec<u8> {
    match label {
        "UTF-16LE" => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        "UTF-16BE" => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        _ => encoding_rs::Encoding::for_label(label.as_bytes()).unwrap().encode(text).0.into(),
    }
}

#[test]
fn encodings_are_guessed_and_the_guess_is_reported() {
    for (label, line) in [
        ("windows-1252", "Müller"),
        ("windows-1252", "São João, £5, 20 °C, naïve, año"),
        ("windows-1252", "„groß“ – it’s 5 €"),
        ("windows-1250", "Zażółć gęślą jaźń, Łódź i Świnoujście"),
        ("windows-1250", "Příliš žluťoučký kůň úpěl ďábelské ódy"),
        ("windows-1251", "Лодка плывёт по реке"),
        ("KOI8-U", "Лодка плывёт по реке, и весла скрипят"),
        ("windows-1253", "Η βάρκα πλέει στο ποτάμι"),
        ("Shift_JIS", "舟は川を下っていきます"),
        ("GBK", "小船沿着河流慢慢地向前行驶"),
        ("EUC-KR", "배가 강을 따라 내려갑니다"),
        ("macintosh", "Müller, Köln, café"),
        ("windows-1254", "İstanbul ağaç şeker"),
        ("UTF-16BE", "हिन्दी भाषा"),
        ("UTF-16LE", "Привет"),
        ("UTF-16LE", "row your boat"),
        ("UTF-16BE", "Лодка плывёт по реке"),
    ] {
        let text = encoded(&format!("{line}\r\n"), label);
        check_warned(Keys::Lines, &text, &format!("{line}\t1"), &format!("as {label}, which"));
        assert!(check_counts(Keys::Lines, &text, label, &format!("{line}\t1")).is_empty());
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
    check_warned(Keys::Lines, b"\xff\xfea\0b", "a\u{fffd}\t1", "not valid UTF-16LE");
}

#[test]
fn characters_survive_the_borders_between_chunks() {
    for (label, word) in [("UTF-16LE", "a𝒳"), ("Shift_JIS", "表示"), ("UTF-8", "añ𝒳")] {
        let text = encoded(&format!("{word} ").repeat(60_000), label);
        check_counts(Keys::Words, &text, label, &format!("{word}\t60000"));
    }
}

#[test]
fn a_large_file_is_cut_only_if_its_pieces_can_be_read_alone() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("f");
    let json = Keys::Json { path: vec!["a".to_owned()] };
    for (keys, text, may_cut) in [
        (Keys::Words, "é\n".as_bytes(), true),
        (Keys::Words, b"\xff\xfea\0\n\0", false),
        (Keys::Words, b"M\xfcller\n", false),
        (Keys::Lines, b"a\rb\r", false),
        (json.clone(), b"{}\n{}\n", true),
        (json, b"[\n{},\n{}\n]", false),
    ] {
        fs::write(&path, text).unwrap();
        let file = InputFile::at(&path).unwrap();
        let found = BlockReader::may_cut(&file, &keys, Encoding::default()).unwrap();
        assert_eq!(found, may_cut, "{}", text.escape_ascii());
    }
}

#[test]
fn a_legacy_encoding_is_noticed_after_any_amount_of_ascii() {
    let text = [&b"a\n".repeat(200_000)[..], b"M\xfcller\n"].concat();
    check_warned(Keys::Words, text, "Müller\t1 a\t200000", "windows-1252");
}

#[test]
fn lines_of_utf8_stay_as_they_are_among_other_lines() {
    check_warned(Keys::Words, b"M\xc3\xbcller\nM\xfcller\n", "Müller\t2", "windows-1252");
    check_warned(Keys::Words, b"\xd0\xb4\xd0\xb0 \xd0\n", "да\t1", "UTF-8 with some invalid bytes");

    let warnings = check_counts(Keys::Words, "Müller".as_bytes(), "latin1", "Müller\t1");
    assert!(warnings[0].contains("valid UTF-8"), "{warnings:?}");
    assert!(check_counts(Keys::Words, b"M\xfcller", "utf-8", "M\t1 ller\t1").is_empty());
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
