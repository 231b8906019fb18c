//! Detects from the beginning (the *head*) of a decompressed input whether it is text or binary.

use std::path::Path;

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
    fn refusal(self, path: &Path) -> Error {
        let name = path.to_string_lossy();
        let word = shlex::try_quote(&name).expect("the path of a file that was opened has no NUL");
        let hint = self.hint.replace("{}", &word);
        Error::Unsupported { path: path.to_owned(), why: format!("it is {}; {hint}", self.name) }
    }
}

/// Binary data without a known signature. UTF-16 without a byte-order mark looks the same.
const BINARY: Format = format(
    "binary data, or UTF-16 without a byte-order mark",
    "name only the text files, as in `FOLDER/*.txt`, or give --encoding utf-16le or utf-16be",
);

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

/// Returns the input's format if it cannot be split into lines at the byte `\n`: a known binary format, or other
/// binary data. Returns `None` for ordinary text.
pub(super) fn format_without_lines(head: &[u8], path: &Path) -> Option<Format> {
    known_format(head, path).or_else(|| is_binary(head).then_some(BINARY))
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
        has_many_controls || (controls > 0 && !is_utf8(inner)) || has_scattered_zeros(inner)
    } else {
        has_many_controls && !is_utf8(inner)
    }
}

/// Whether `bytes` have zeros in many separate runs. That is typical of a binary array of numbers, and of UTF-16. A log
/// file can also contain many zeros after a crash, but in one long run.
fn has_scattered_zeros(bytes: &[u8]) -> bool {
    const RUNS_MIN: usize = 8;
    let zeros = memchr::memchr_iter(0, bytes).count();
    let runs = bytes.array_windows().filter(|&&[a, b]| a != 0 && b == 0).count();
    runs * 3 > bytes.len() || (zeros * 2 > bytes.len() && runs >= RUNS_MIN)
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
