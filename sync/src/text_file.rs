//! Reads a small text file that a person has saved: settings, passwords, keys, certificates and lists.
//!
//! The file is UTF-8, unless a byte order mark says that it is UTF-16. The mark is not part of the text. Errors do not
//! contain the path, which the caller adds, and never contain the file's content.

use std::path::Path;
use std::{fs, io};

/// Reads and [decodes](decode) the file at `path`.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?)
}

/// The text of a file with these `bytes`. Invalid bytes are an error of the kind [`io::ErrorKind::InvalidData`].
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    if !has_errors {
        return Ok(text.into_owned());
    }

    let before_error = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
    let line = 1 + before_error.matches('\n').count();
    let why = format!("line {line} is not valid {}; save the file as UTF-8", encoding.name());
    Err(io::Error::new(io::ErrorKind::InvalidData, why))
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn a_byte_order_mark_decides_and_all_other_characters_are_kept() {
        let text = " nœud\r\0\u{fffd}\r\n";
        let marked = format!("\u{feff}{text}");
        let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes(), marked.as_bytes(), &little, &big] {
            assert_eq!(decode(bytes).unwrap(), text);
        }
    }

    #[test]
    fn invalid_bytes_are_an_error_that_names_the_line() {
        let error = |bytes| decode(bytes).unwrap_err().to_string();
        assert!(error(b"a\r\nf\xfcr").starts_with("line 2 is not valid UTF-8"));
        assert!(error(b"\xff\xfea\0b").starts_with("line 1 is not valid UTF-16LE"));
    }
}
