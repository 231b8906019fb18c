//! Reads a text file in the encodings that editors save.

use std::path::Path;

use crate::error::Error;

/// The text of `file`, without a byte order mark, and with `\n` at the ends of its lines.
pub fn read(file: &Path) -> Result<String, Error> {
    let bytes = std::fs::read(file)
        .map_err(|reason| Error::io(format!("cannot read {}", file.display()), reason))?;
    Ok(decode(&bytes))
}

pub fn decode(bytes: &[u8]) -> String {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [_, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, _, ..] => utf16(u16::from_be_bytes),
        _ => str::from_utf8(bytes)
            .map_or_else(|_| bytes.iter().copied().map(windows_char).collect(), str::to_owned),
    };
    text.replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n")
}

/// The character of `byte` in Windows-1252, as far as quotes and letters go.
fn windows_char(byte: u8) -> char {
    match byte {
        0x84 => '„',
        0x91 => '‘',
        0x92 => '’',
        0x93 => '“',
        0x94 => '”',
        0x96 => '–',
        _ => char::from(byte),
    }
}
