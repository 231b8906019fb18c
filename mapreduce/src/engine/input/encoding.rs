//! The value of `--encoding`.

use std::fmt;
use std::str::FromStr;

use encoding_rs::UTF_8;

/// The encoding of inputs that have no byte-order mark.
///
/// It is parsed from a label of the WHATWG Encoding Standard, such as `latin1`, `windows-1251`,
/// `shift_jis` or `utf-16le`. The default, `auto`, requires valid UTF-8. With `utf-8`, all bytes are
/// taken as they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Encoding(Option<&'static encoding_rs::Encoding>);

impl Encoding {
    pub(super) fn or_utf8(self) -> &'static encoding_rs::Encoding {
        self.0.unwrap_or(UTF_8)
    }

    pub(super) fn passes_all_bytes(self) -> bool {
        self.0 == Some(UTF_8)
    }
}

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
