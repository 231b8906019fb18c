//! The encoding that the user names, and the guess that is made when the user names none.

use std::fmt;
use std::str::FromStr;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{MACINTOSH, WINDOWS_1252};

/// The detector is slow, so it gets at most this many bytes.
const SAMPLE_BYTES_MAX: usize = 4 << 10;

/// With fewer bytes beyond ASCII than this, the detector's statistics are unreliable.
const EVIDENCE_BYTES_MIN: usize = 48;

/// The encoding of inputs that are not UTF-8 and have no byte-order mark. The default is to guess
/// it for each input.
///
/// It is parsed from `auto` or from a label of the WHATWG Encoding Standard, such as `latin1`,
/// `windows-1251`, `shift_jis` or `utf-16le`. With `utf-8`, all bytes are taken as they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Encoding(pub(super) Option<&'static encoding_rs::Encoding>);

/// A name that stands for no [`Encoding`].
#[derive(Debug, thiserror::Error)]
#[error(
    "the name of an encoding, such as utf-8, utf-16le, windows-1252, latin2, koi8-r, macintosh, \
     shift_jis or gbk; `iconv -f NAME -t UTF-8` converts other encodings"
)]
#[non_exhaustive]
pub struct UnknownEncoding;

impl FromStr for Encoding {
    type Err = UnknownEncoding;

    fn from_str(name: &str) -> Result<Self, UnknownEncoding> {
        let name = name.to_ascii_lowercase();
        let compact = name.replace(['-', '_', ' '], "");

        // Python, iconv and Windows spell some names differently from the standard.
        let label = match compact.as_str() {
            "auto" => return Ok(Self::default()),
            "utf8sig" => "utf-8",
            "utf16" | "utf16le" => "utf-16le",
            "utf16be" => "utf-16be",
            "macroman" => "macintosh",
            "cp874" => "windows-874",
            "cp932" => "shift_jis",
            "cp936" => "gbk",
            "cp949" | "euckr" => "euc-kr",
            "cp950" => "big5",
            "eucjp" => "euc-jp",
            "latin9" => "iso-8859-15",
            other => other,
        };
        let find = |label: &str| encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
        let found = find(&name).or_else(|| find(label)).or_else(|| find(&name.replace('_', "-")));
        found.map(|encoding| Self(Some(encoding))).ok_or(UnknownEncoding)
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0.map_or("auto", encoding_rs::Encoding::name))
    }
}

/// Guesses the legacy encoding of `lines`, which are not UTF-8.
pub(super) fn guess<'a>(lines: impl Iterator<Item = &'a [u8]>) -> &'static encoding_rs::Encoding {
    // Words of ASCII say nothing about the encoding.
    let words = lines.flat_map(|line| line.split(|&byte| is_boundary(byte)));
    let mut sample = Vec::new();
    for word in words.filter(|word| !word.is_ascii()) {
        sample.extend(word.iter().take(SAMPLE_BYTES_MAX));
        if sample.len() >= SAMPLE_BYTES_MAX {
            break;
        }
        sample.push(b' ');
    }

    let evidence = sample.iter().filter(|byte| !byte.is_ascii()).count();
    if evidence < EVIDENCE_BYTES_MIN && looks_western(&sample, WINDOWS_1252) {
        return WINDOWS_1252;
    }
    if has_mac_letter(&sample) && looks_western(&sample, MACINTOSH) {
        return MACINTOSH;
    }

    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    let is_whole_text = false;
    detector.feed(&sample, is_whole_text);
    detector.guess(None, Utf8Detection::Deny)
}

/// Whether text can safely be cut after `byte`, because it is a complete character in every ASCII-compatible encoding.
/// Digits and letters do not qualify, because Asian encodings also use them as the later bytes of a character.
pub(super) fn is_boundary(byte: u8) -> bool {
    byte < b'0' || byte == b';'
}

/// Whether `sample` has the Mac Roman byte for á, à, é or ü after a letter.
///
/// Excel on a Mac writes Mac Roman, which the encoding detector does not support, so it is recognised here. In
/// Windows-1252, the same bytes are ‡, ˆ, Ž and Ÿ, which are implausible after a letter.
fn has_mac_letter(sample: &[u8]) -> bool {
    sample.windows(2).any(|pair| {
        matches!(pair, [b'a'..=b'z', 0x87 | 0x88 | 0x8e] | [b'a'..=b'z' | b'A'..=b'Z', 0x9f])
    })
}

/// Whether `sample` decodes to plausible western European words in `encoding`. Text in another
/// encoding produces long runs of accents, or symbols inside words.
fn looks_western(sample: &[u8], encoding: &'static encoding_rs::Encoding) -> bool {
    const PUNCTUATION: &str = "‘’‚“”„«»–—…·´°\u{a0}\u{ad}";
    const RARE_LETTERS: &str = "ŠšŽžŸƒˆÐðÝýÞþ";

    let (text, _) = encoding.decode_without_bom_handling(sample);
    let characters: Vec<char> = text.chars().collect();
    let is_foreign = |c: char| !c.is_ascii() && !PUNCTUATION.contains(c);

    let has_long_run = characters.windows(3).any(|run| run.iter().all(|&c| is_foreign(c)));
    let has_rare =
        characters.iter().any(|&c| RARE_LETTERS.contains(c) || (c > '~' && c.is_control()));
    let has_odd_pair = characters.windows(2).any(|pair| {
        let is_symbol = |c: char| is_foreign(c) && !c.is_alphabetic() && !"¿¡®™©²".contains(c);
        (is_symbol(pair[0]) && pair[1].is_alphabetic())
            || (pair[0].is_alphabetic() && is_symbol(pair[1]))
            || (pair[0].is_lowercase() && is_foreign(pair[1]) && pair[1].is_uppercase())
    });
    !(has_long_run || has_rare || has_odd_pair)
}
