//! Tests the listing, planning and reading of realistic inputs.

use std::assert_matches;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use flate2::write::GzEncoder;

use super::compression::MAGIC_BYTES;
use super::*;
use crate::engine::Error;

/// The bytes of all pieces of a plan.
fn read_all(splits: &[Split]) -> Result<Vec<u8>, Error> {
    let mut all = Vec::new();
    for piece in splits.iter().flat_map(|split| &split.pieces) {
        piece.open()?.read_to_end(&mut all).map_err(Text::error)?;
    }
    Ok(all)
}

fn planned(paths: &[PathBuf], split_bytes: u64) -> Vec<Split> {
    plan(&expand(paths).unwrap(), split_bytes).unwrap()
}

/// Writes `bytes` to a file, and reads that as an input.
fn read_file(bytes: &[u8]) -> Result<Vec<u8>, Error> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("f");
    fs::write(&path, bytes).unwrap();
    read_all(&planned(&[path], 1 << 20))
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn a_large_file_is_cut_at_line_ends_into_equal_pieces() {
    let mut random = fastrand::Rng::with_seed(1);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("f");
    for round in 0..200 {
        let mut text = Vec::new();
        for _ in 0..random.usize(0..200) {
            let length = if random.u8(..) == 0 { 9000 } else { random.usize(0..30) };
            text.resize(text.len() + length, b'x');
            text.push(b'\n');
        }
        if round % 2 == 0 {
            text.pop();
        }
        fs::write(&path, &text).unwrap();
        let splits = planned(std::slice::from_ref(&path), 100 + round);
        assert_eq!(read_all(&splits).unwrap(), text, "round {round}");
        for split in &splits {
            assert_eq!(split.pieces.len(), 1);
            let piece = &split.pieces[0];
            let is_line_end = |at: u64| at == 0 || text[at as usize - 1] == b'\n';
            assert!(is_line_end(piece.start), "round {round}: {piece:?}");
            let lines = piece.work().saturating_sub(100 + round);
            assert!(lines <= 9001, "at most a line too long: {piece:?}");
        }
    }
}

#[test]
fn small_files_share_a_split_and_a_folder_expands_to_its_files_in_order() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("3")).unwrap();
    for (name, text) in [("2", "two\n"), ("1", "one\n"), ("3/a", "three\n"), (".hidden", "no\n")] {
        fs::write(folder.path().join(name), text).unwrap();
    }
    symlink(folder.path(), folder.path().join("circle")).unwrap();
    let splits = planned(&[folder.path().to_owned()], 10);
    assert_eq!(splits.iter().map(|split| split.pieces.len()).collect::<Vec<_>>(), [2, 1]);
    assert_eq!(read_all(&splits).unwrap(), b"one\ntwo\nthree\n");
    let missing = folder.path().join("4");
    let error = expand(std::slice::from_ref(&missing)).unwrap_err().to_string();
    assert!(error.starts_with(missing.to_str().unwrap()), "{error}");
}

#[test]
fn compression_is_detected_from_the_first_bytes() {
    let members = [gzip(b"one\n"), gzip(b""), gzip(b"two\n"), vec![0; 600]].concat();
    assert_eq!(read_file(&members).unwrap(), b"one\ntwo\n");
    // `echo three | zstd`, and a frame that programs skip.
    let frame = [
        0x28, 0xb5, 0x2f, 0xfd, 0x04, 0x58, 0x31, 0x00, 0x00, b't', b'h', b'r', b'e', b'e', b'\n',
        0xd7, 0x06, 0xfd, 0x28,
    ];
    let skipped = [0x50, 0x2a, 0x4d, 0x18, 2, 0, 0, 0, 7, 7];
    let frames = [&frame[..], &skipped, &frame].concat();
    assert_eq!(read_file(&frames).unwrap(), b"three\nthree\n");
    let mut wrong_checksum = frame;
    wrong_checksum[frame.len() - 1] ^= 1;
    let error = read_file(&wrong_checksum).unwrap_err();
    assert_matches!(error, Error::Damaged { compression: "zstd", .. }, "{error}");
    let stream = read(io::Cursor::new(members), Path::new("-")).unwrap();
    assert_eq!(io::read_to_string(stream).unwrap(), "one\ntwo\n");
}

#[test]
fn compressed_files_that_are_cut_off_or_damaged_are_refused_by_name() {
    let text: Vec<u8> = (0..9000_u32).flat_map(|n| format!("{}\n", n * n).into_bytes()).collect();
    let compressed = gzip(&text);
    for end in [5, 11, compressed.len() / 2, compressed.len() - 1] {
        let error = read_file(&compressed[..end]).unwrap_err();
        assert_matches!(error, Error::Damaged { compression: "gzip", .. }, "{end}: {error}");
    }
    let mut damaged = compressed.clone();
    damaged[compressed.len() / 2] ^= 1;
    let error = read_file(&damaged).unwrap_err();
    assert_matches!(error, Error::Damaged { .. }, "{error}");
    let error = read_file(&[compressed, b"rest".to_vec()].concat()).unwrap_err();
    assert_matches!(error, Error::Damaged { .. }, "{error}");
}

#[test]
fn byte_order_marks_are_stripped_from_the_text() {
    assert_eq!(read_file(b"\xef\xbb\xbfword\n").unwrap(), b"word\n");
    assert_eq!(read_file(&gzip(b"\xef\xbb\xbfword\n")).unwrap(), b"word\n");
    assert_eq!(read_file(b"\xef").unwrap(), b"\xef");
    assert_eq!(read_file(b"").unwrap(), b"");
    assert_matches!(read_file(b"\xff\xfew\0o\0"), Err(Error::Utf16 { .. }));
}

#[test]
fn a_file_that_grew_is_read_as_planned_and_one_that_shrank_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    fs::write(&path, "one\ntwo\n").unwrap();
    let splits = planned(std::slice::from_ref(&path), 100);
    fs::write(&path, "one\ntwo\nthree\n").unwrap();
    assert_eq!(read_all(&splits).unwrap(), b"one\ntwo\n");
    fs::write(&path, "one\n").unwrap();
    assert_matches!(read_all(&splits), Err(Error::Shrunk { .. }));
}

/// `echo apple | xz`.
const XZ: &[u8] =
    b"\xfd\x37\x7a\x58\x5a\x00\x00\x04\xe6\xd6\xb4\x46\x02\x00\x21\x01\x0c\x00\x00\x00\x8f\x98\
    \x41\x9c\x01\x00\x05\x61\x70\x70\x6c\x65\x0a\x00\x00\x00\x2c\x3a\x91\x7a\xdc\xf9\xa4\xd7\
    \x00\x01\x1e\x06\xc1\x2f\xa4\x1d\x1f\xb6\xf3\x7d\x01\x00\x00\x00\x00\x04\x59\x5a";

/// `echo apple | zstd --long=31 --no-check`.
const ZSTD_LONG: &[u8] = b"\x28\xb5\x2f\xfd\x00\xa8\x31\0\0apple\n";

fn bzip2(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn every_compression_is_read_in_several_streams_and_nested() {
    let pzstd = [b"\x50\x2a\x4d\x18\x04\0\0\0\x0f\0\0\0", ZSTD_LONG].concat();
    for compressed in [XZ, ZSTD_LONG, &pzstd, &bzip2(b"apple\n")] {
        assert_eq!(read_file(&compressed.repeat(2)).unwrap(), b"apple\napple\n");
        assert_eq!(read_file(&bzip2(&gzip(compressed))).unwrap(), b"apple\n");

        let stream = read(io::Cursor::new(gzip(compressed)), Path::new("-")).unwrap();
        assert_eq!(io::read_to_string(stream).unwrap(), "apple\n");
    }
    assert_eq!(read_file(&bzip2(b"")).unwrap(), b"");

    let too_deep = (0..9).fold(b"apple".to_vec(), |bytes, _| gzip(&bytes));
    assert_matches!(read_file(&too_deep), Err(Error::Unsupported { .. }));
}

#[test]
fn an_error_names_the_layer_that_is_cut_off() {
    for (name, compressed) in [("xz", XZ), ("bzip2", &bzip2(b"apple\n")), ("zstd", ZSTD_LONG)] {
        for end in MAGIC_BYTES..compressed.len() {
            let error = read_file(&gzip(&compressed[..end])).unwrap_err();
            assert_matches!(error, Error::Damaged { compression, .. } if compression == name,
                "{error}");
        }
    }
}

#[test]
fn links_are_followed_once_and_skipped_names_are_recorded() {
    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    for name in ["in/2024/a", "in/.data/b", "in/_SUCCESS", "in/_notes", "in/out/c", "real/d"] {
        fs::create_dir_all(at(name).parent().unwrap()).unwrap();
        fs::write(at(name), "x").unwrap();
    }
    for (link, target) in [
        ("in/data", ".data"),
        ("in/latest", "2024"),
        ("in/march", "../real"),
        ("in/may", "../real"),
        ("in/up", ".."),
    ] {
        symlink(target, at(link)).unwrap();
    }
    let _socket = std::os::unix::net::UnixListener::bind(at("in/socket")).unwrap();

    let listing = list(&[at("in")], &[&at("in/out")]).unwrap();

    let files: Vec<_> = listing.files.into_iter().map(|file| file.path).collect();
    assert_eq!(files, ["in/2024/a", "in/_notes", "in/data/b", "in/march/d"].map(at));
    let skipped: Vec<_> = listing.skipped.into_iter().map(|it| (it.path, it.reason)).collect();
    let expected = [
        ("in/.data", SkipReason::Hidden),
        ("in/_SUCCESS", SkipReason::SuccessMarker),
        ("in/latest", SkipReason::RepeatedFolder),
        ("in/may", SkipReason::RepeatedFolder),
        ("in/out", SkipReason::Output),
        ("in/socket", SkipReason::Special),
        ("in/up", SkipReason::RepeatedFolder),
    ];
    assert_eq!(skipped, expected.map(|(name, reason)| (at(name), reason)));
}

/// Guards against a planner that recomputes the size of the current split for every file, which takes quadratic time.
#[test]
fn many_small_files_are_planned_in_linear_time() {
    let file = InputFile { path: "f".into(), bytes: Some(5), compression: Compression::Plain };
    let files = vec![file; 300_000];

    // Linear time is some milliseconds here, and quadratic time most of a minute.
    let began = std::time::Instant::now();
    assert_eq!(plan(&files, 2 << 20).unwrap().len(), 1);
    assert!(began.elapsed().as_secs() < 10, "{:?}", began.elapsed());
}

#[test]
fn a_plan_for_decoding_does_not_cut_utf16() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("f");
    let planner = Planner::new(4).decoding(Encoding::default());
    for (text, splits) in [(&b"abc\nabc\n"[..], 2), (b"\xff\xfea\0\n\0b\0\n\0", 1)] {
        fs::write(&path, text).unwrap();
        assert_eq!(planner.plan(&[InputFile::at(&path).unwrap()]).unwrap().len(), splits);
    }
}

#[test]
fn files_for_commands_are_checked_after_decompression() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("f");
    let check = |bytes: &[u8]| {
        fs::write(&path, gzip(bytes)).unwrap();
        check_bytes(&[InputFile::at(&path).unwrap()]).unwrap().warnings
    };

    assert_eq!(check(b"M\xfcller\r\n"), []);
    assert!(check(b"a\rb\r")[0].text.contains("carriage returns alone"));
    assert!(check(b"PK\x03\x04")[0].text.contains("zip archive"));
    assert!(check(b"a\0b\0\n\0")[0].text.contains("UTF-16"));
}
