//! Detects from the beginning (the *head*) of a decompressed input whether it is text, UTF-16 text,
//! or binary.

use std::path::Path;

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE};

use crate::engine::Error;

/// The length of the head that is examined.
pub(super) const HEAD_BYTES: usize = 8 << 10;

/// A tar archive has its signature at this offset.
const TAR_MAGIC_OFFSET: usize = 257;

const EXPORT: &str = "export it as text or CSV first";
const SAVE_AS_CSV: &str = "save the sheet as CSV first";
const LEAVE_OUT: &str = "name only the text files, as in `FOLDER/*.txt`";
const ICONV_UTF_32: &str = "`iconv -f UTF-32 -t UTF-8 {}` writes it as text that can be read";

/// A format that is not read as text.
#[derive(Clone, Copy)]
pub(super) struct Format {
    pub(super) name: &'static str,
    /// What the user can do. `{}` stands for the file.
    hint: &'static str,
}

const fn format(name: &'static str, hint: &'static str) -> Format {
    Format { name, hint }
}

impl Format {
    /// The error for the input at `path`, which has this format.
    pub(super) fn refusal(self, path: &Path) -> Error {
        let hint = self.hint.replace("{}", &shell_word(path));
        Error::Unsupported { path: path.to_owned(), why: format!("it is {}; {hint}", self.name) }
    }
}

/// Binary data without a known signature.
const BINARY: Format = format("binary data, not text", LEAVE_OUT);

/// UTF-16 without a byte-order mark.
const UTF_16_LE: Format =
    format("UTF-16LE", "`iconv -f UTF-16LE -t UTF-8` makes a copy that can be read");
const UTF_16_BE: Format =
    format("UTF-16BE", "`iconv -f UTF-16BE -t UTF-8` makes a copy that can be read");

/// Formats by their first bytes.
const FORMATS: &[(&[u8], Format)] = &[
    (b"7z\xbc\xaf\x27\x1c", format("a 7z archive", "`7z x {}` unpacks its files")),
    (b"Rar!\x1a\x07", format("a RAR archive", "`unrar x {}` unpacks its files")),
    (b"\x04\x22\x4d\x18", format("compressed by lz4", "`lz4 -dc {}` writes its text")),
    (b"\x1f\x9d", format("compressed by `compress`", "`gzip -dc {}` writes its text")),
    (b"LZIP\x01", format("compressed by lzip", "`lzip -dc {}` writes its text")),
    (b"\x5d\0\0", format("compressed by lzma", "`xz -dc {}` writes its text")),
    (b"\xff\x06\0\0sNaPpY", format("compressed by Snappy", "decompress it first")),
    (b"\xff\xfe\0\0", format("UTF-32", ICONV_UTF_32)),
    (b"\0\0\xfe\xff", format("UTF-32", ICONV_UTF_32)),
    (b"\xd0\xcf\x11\xe0\xa1\xb1", format("an Office workbook or document (xls, doc)", EXPORT)),
    (b"%PDF-", format("a PDF document", "`pdftotext {} -` writes its text")),
    (b"SQLite format 3\0", format("an SQLite database", EXPORT)),
    (b"PAR1\x15", format("a Parquet file", EXPORT)),
    (b"ARROW1\0\0", format("an Arrow file", EXPORT)),
    (b"Obj\x01", format("an Avro file", EXPORT)),
    (b"SEQ\x06", format("a Hadoop sequence file", "`hadoop fs -text {}` writes its text")),
    (b"\x89PNG", format("a PNG image", LEAVE_OUT)),
    (b"\xff\xd8\xff", format("a JPEG image", LEAVE_OUT)),
    (b"\x7fELF", format("a compiled program", LEAVE_OUT)),
];

/// Refuses an input that has the signature of an archive, a workbook or another known format.
pub(super) fn refuse_known_format(head: &[u8], path: &Path) -> Result<(), Error> {
    known_format(head, path).map_or(Ok(()), |format| Err(format.refusal(path)))
}

/// Returns the input's format if it cannot be split into lines at the byte `\n`: a known binary format, UTF-16, or
/// other binary data. Returns `None` for ordinary text.
pub(super) fn format_without_lines(head: &[u8], path: &Path) -> Option<Format> {
    let utf16 = || {
        unmarked_utf16(head)
            .map(|encoding| if encoding == UTF_16LE { UTF_16_LE } else { UTF_16_BE })
    };
    known_format(head, path).or_else(utf16).or_else(|| is_binary(head).then_some(BINARY))
}

fn known_format(head: &[u8], path: &Path) -> Option<Format> {
    if head.starts_with(b"PK\x03\x04") || head.starts_with(b"PK\x05\x06") {
        return Some(zip_format(head, path));
    }

    let tar_magic = head.get(TAR_MAGIC_OFFSET..).unwrap_or_default();
    if tar_magic.starts_with(b"ustar\0") || tar_magic.starts_with(b"ustar  \0") {
        return Some(format("a tar archive", "`tar -xf {}` unpacks its files"));
    }

    FORMATS.iter().find(|(magic, _)| head.starts_with(magic)).map(|&(_, format)| format)
}

/// Workbooks and documents are also zip archives. They are recognised by the names of their
/// members.
fn zip_format(head: &[u8], path: &Path) -> Format {
    let has = |name: &str| memchr::memmem::find(head, name.as_bytes()).is_some();
    let is_xlsx = path.extension().is_some_and(|end| end.eq_ignore_ascii_case("xlsx"));

    if is_xlsx || has("xl/work") || has("xl/_rels") || has("opendocument.spreadsheet") {
        format("a workbook (xlsx or ods, a zip archive)", SAVE_AS_CSV)
    } else if has("[Content_Types].xml") || has("opendocument.") {
        format("an Office document or workbook (a zip archive)", EXPORT)
    } else {
        format("a zip archive", "`unzip {}` unpacks its files")
    }
}

/// Refuses an input whose bytes look like binary data.
pub(super) fn refuse_binary(head: &[u8], path: &Path) -> Result<(), Error> {
    if is_binary(head) { Err(BINARY.refusal(path)) } else { Ok(()) }
}

/// Whether the bytes of `head` look like binary data.
///
/// There are three signs: zero bytes, control characters that text has no use for, and bytes that
/// are not UTF-8. One sign alone is not enough, since logs have zeros after a crash, and legacy
/// encodings are not UTF-8.
fn is_binary(head: &[u8]) -> bool {
    let start = head.iter().position(|&byte| byte != 0).unwrap_or(0);
    let end = head.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    let inner = &head[start..end];

    let zeros = memchr::memchr_iter(0, inner).count();
    let controls = inner.iter().filter(|&&byte| is_unusual_control(byte)).count();
    let has_many_controls = controls > 1 && controls * 100 >= inner.len();

    if zeros > 0 {
        has_many_controls || (controls > 0 && !is_utf8(inner)) || is_mostly_scattered_zeros(inner)
    } else {
        has_many_controls && !is_utf8(inner)
    }
}

/// Whether `bytes` consist mostly of zeros, in many separate runs. That is typical of a binary array of numbers. A log
/// file can also contain many zeros after a crash, but in one long run.
fn is_mostly_scattered_zeros(bytes: &[u8]) -> bool {
    const RUNS_MIN: usize = 8;
    let zeros = memchr::memchr_iter(0, bytes).count();
    let runs = bytes.windows(2).filter(|pair| pair[0] != 0 && pair[1] == 0).count();
    zeros * 2 > bytes.len() && runs >= RUNS_MIN
}

/// Whether `byte` is a control character that does not normally occur in text.
///
/// This excludes whitespace, terminal controls (bell, backspace, escape), the DOS end-of-file
/// marker, and the separators of Hive (0x01) and of ASCII (0x1c to 0x1f).
fn is_unusual_control(byte: u8) -> bool {
    matches!(byte, 0x02..=0x06 | 0x0e..=0x19)
}

/// Whether `head` is UTF-8, except perhaps for a last character that the head cuts off.
fn is_utf8(head: &[u8]) -> bool {
    str::from_utf8(head).err().is_none_or(|error| error.error_len().is_none())
}

/// Detects UTF-16 that has no byte-order mark. In UTF-16, every ASCII character, such as a blank or a line end, is a
/// pair of bytes of which one is zero. The zero is always in the same position, which gives the byte order.
pub(super) fn unmarked_utf16(head: &[u8]) -> Option<&'static Encoding> {
    let (pairs, odd_byte) = head.as_chunks::<2>();
    if !odd_byte.is_empty() || memchr::memchr(0, head).is_none() {
        return None;
    }

    let is_ascii = |unit: u16| matches!(unit, 0x09 | 0x0a | 0x0d | 0x20..=0x7e);
    let count_ascii =
        |unit: fn([u8; 2]) -> u16| pairs.iter().filter(|&&pair| is_ascii(unit(pair))).count();
    let little = count_ascii(u16::from_le_bytes);
    let big = count_ascii(u16::from_be_bytes);
    let (encoding, high_byte) = if little > big { (UTF_16LE, 1) } else { (UTF_16BE, 0) };
    let ascii = little.max(big);

    // Some characters, such as U+4E00, have their zero on the other side, but they are rare.
    if ascii == 0 || little.min(big) * 2 > ascii {
        return None;
    }

    let (text, _) = encoding.decode_without_bom_handling(head);
    let text = text.trim_end_matches(char::REPLACEMENT_CHARACTER);
    let is_garbage =
        |c: char| c == char::REPLACEMENT_CHARACTER || (c < ' ' && !"\t\n\r\x0c\x1b".contains(c));
    if text.contains(is_garbage) {
        return None;
    }

    // Ordinary 8-bit text with a few zero bytes also decodes as UTF-16 without errors, but it turns into Chinese
    // characters. So check whether most characters are below U+2000, where the alphabetic scripts are.
    let in_alphabets = pairs.iter().filter(|pair| pair[high_byte] < 0x20).count();
    let is_alphabetic = in_alphabets * 2 > pairs.len();
    let could_be_utf8 = is_utf8(head) && !head.iter().any(|&byte| is_unusual_control(byte));

    let is_utf16 = if text.contains([' ', '\t', '\n', '\r']) {
        is_alphabetic || !could_be_utf8
    } else {
        is_alphabetic && pairs.len() > 1
    };
    is_utf16.then_some(encoding)
}

/// `path` as it is typed in a shell.
fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|c| c.is_alphanumeric() || "/._-+".contains(c)) {
        return text.into_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
