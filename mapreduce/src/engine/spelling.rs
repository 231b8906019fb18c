//! Keys that differ only in their spelling, such as `Oslo`, `OSLO` and `Oslo `.
//!
//! Such keys are counted separately unless the user asks to ignore a [`Difference`]. A `KeySample`
//! finds them among the keys of a result, so that the user can be warned.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::decompose_compatible;

/// A longer key is not compared with others.
const SAMPLED_KEY_BYTES_MAX: usize = 200;

/// A warning names this many pairs of keys.
const EXAMPLES_MAX: usize = 3;

/// A way in which two spellings of one value can differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Difference {
    /// The Unicode form: composed or decomposed accents, full-width letters, ligatures, curly
    /// quotes, no-break spaces and invisible characters. Ignoring it gives the composed, plain
    /// form.
    Form,
    /// White space around a key, and repeated blanks inside it.
    Spaces,
    /// A full stop at the end.
    FinalDot,
    /// Upper and lower case. Ignoring it gives lower case.
    Case,
}

impl Difference {
    fn description(self) -> &'static str {
        match self {
            Self::Form => "their Unicode form",
            Self::Spaces => "white space",
            Self::FinalDot => "a final dot",
            Self::Case => "case",
        }
    }

    /// The option of `oarlock mr` that ignores this difference.
    fn option(self) -> &'static str {
        match self {
            Self::Form => "--normalize",
            Self::Spaces => "--trim",
            Self::FinalDot => "--trim-dot",
            Self::Case => "--ignore-case",
        }
    }
}

/// Normalises `key`, so that keys which differ only in the `ignored` ways become equal.
pub(crate) fn fold<'a>(key: &'a [u8], ignored: &[Difference]) -> Cow<'a, [u8]> {
    let mut key = Cow::Borrowed(key);
    if ignored.contains(&Difference::Form) && !key.is_ascii() {
        key = map_text(&key, normalized).into();
    }
    if ignored.contains(&Difference::Spaces) && may_have_extra_spaces(&key) {
        key = trimmed(&key).into();
    }
    if ignored.contains(&Difference::FinalDot) && key.ends_with(b".") && key.len() > 1 {
        key.to_mut().pop();
        if ignored.contains(&Difference::Spaces) && may_have_extra_spaces(&key) {
            key = trimmed(&key).into();
        }
    }
    if ignored.contains(&Difference::Case) {
        if !key.is_ascii() {
            key = map_text(&key, lower_case).into();
        } else if key.iter().any(u8::is_ascii_uppercase) {
            key.to_mut().make_ascii_lowercase();
        }
    }
    key
}

/// Whether `a` and `b`, the names of two columns or members, differ at most in their spelling.
pub(crate) fn is_same_name(a: &str, b: &str) -> bool {
    let ignored = [Difference::Form, Difference::Spaces, Difference::Case];
    fold(a.as_bytes(), &ignored) == fold(b.as_bytes(), &ignored)
}

/// Applies `change` to the parts of `key` that are UTF-8, and keeps the other bytes.
fn map_text(key: &[u8], change: impl Fn(&str) -> String) -> Vec<u8> {
    let mut changed = Vec::with_capacity(key.len());
    for chunk in key.utf8_chunks() {
        changed.extend_from_slice(change(chunk.valid()).as_bytes());
        changed.extend_from_slice(chunk.invalid());
    }
    changed
}

/// `text` in lower case. Unicode's own rule would leave a combining dot after the `i` of `İzmir`.
fn lower_case(text: &str) -> String {
    if text.contains('İ') { text.replace('İ', "i").to_lowercase() } else { text.to_lowercase() }
}

/// Normalises `text` to Unicode NFC, and replaces typographic variants such as curly quotes with plain characters. NFKC
/// is not used because it changes too much: it would turn `m²` into `m2`.
fn normalized(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            // The soft hyphen, the zero-width space, the word joiner and the byte-order mark.
            '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}' => {}
            '\u{a0}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{3000}' => plain.push(' '),
            '‘' | '’' => plain.push('\''),
            '“' | '”' => plain.push('"'),
            // Latin ligatures, and the full-width and half-width forms.
            '\u{fb00}'..='\u{fb06}' | '\u{ff00}'..='\u{ffef}' => {
                decompose_compatible(character, |part| plain.push(part));
            }
            _ => plain.push(character),
        }
    }
    if unicode_normalization::is_nfc(&plain) { plain } else { plain.nfc().collect() }
}

fn may_have_extra_spaces(key: &[u8]) -> bool {
    let is_graphic = |byte: Option<&u8>| byte.is_none_or(u8::is_ascii_graphic);
    !is_graphic(key.first())
        || !is_graphic(key.last())
        || key.array_windows().any(|pair| pair == b"  ")
}

/// `key` without white space around it, and with one blank for each run of blanks.
fn trimmed(key: &[u8]) -> Vec<u8> {
    let inner = str::from_utf8(key).map_or(key.trim_ascii(), |text| text.trim().as_bytes());
    let mut trimmed = inner.to_vec();
    trimmed.dedup_by(|a, b| *a == b' ' && *b == b' ');
    trimmed
}

/// Some keys of a result, to be searched for keys that differ only in their spelling.
pub(crate) struct KeySample {
    differences: &'static [Difference],
    /// The keys, one after the other.
    text: Vec<u8>,
    /// For each key, the hash of its folded spelling and its place in `text`.
    keys: Vec<(u64, Range<usize>)>,
}

impl KeySample {
    /// An empty sample, which will be searched for these `differences`.
    pub(crate) fn new(differences: &'static [Difference]) -> Self {
        Self { differences, text: Vec::new(), keys: Vec::new() }
    }

    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(crate) fn add(&mut self, key: &[u8]) {
        if key.len() <= SAMPLED_KEY_BYTES_MAX {
            let hasher = BuildHasherDefault::<DefaultHasher>::default();
            let start = self.text.len();
            self.text.extend_from_slice(key);
            self.keys.push((hasher.hash_one(fold(key, self.differences)), start..self.text.len()));
        }
    }

    /// Adds the keys of `other`.
    pub(crate) fn append(&mut self, other: Self) {
        let offset = self.text.len();
        self.text.extend(other.text);
        let moved =
            |(hash, place): (u64, Range<usize>)| (hash, place.start + offset..place.end + offset);
        self.keys.extend(other.keys.into_iter().map(moved));
    }

    /// A warning for each combination of differences that is found, with examples.
    pub(crate) fn into_warnings(mut self) -> Vec<String> {
        self.keys.sort_unstable_by_key(|(hash, _)| *hash);

        let mut pairs: BTreeMap<Vec<Difference>, Vec<[&[u8]; 2]>> = BTreeMap::new();
        for group in self.keys.chunk_by(|a, b| a.0 == b.0).filter(|group| group.len() > 1) {
            let mut keys: Vec<_> =
                group.iter().map(|(_, place)| &self.text[place.clone()]).collect();
            keys.sort_unstable();
            keys.dedup();

            // Pair each key with the plainest spelling in its group: the shortest one, preferably not all upper case.
            // The keys of a pair then differ in as few ways as possible.
            let oddities = |key: &[u8]| {
                let is_shouted = !key.iter().any(u8::is_ascii_lowercase);
                (key.len(), is_shouted)
            };
            let ordinary = *keys.iter().min_by_key(|key| oddities(key)).expect("a group has keys");
            for &key in keys.iter().filter(|&&key| key != ordinary) {
                let pair = [ordinary, key];
                pairs.entry(self.differences_of(pair)).or_default().push(pair);
            }
        }
        pairs.into_iter().map(|(differences, pairs)| warning(&differences, pairs)).collect()
    }

    /// The differences that must be ignored for the keys of `pair` to be the same.
    fn differences_of(&self, [a, b]: [&[u8]; 2]) -> Vec<Difference> {
        let mut needed = self.differences.to_vec();
        for difference in self.differences {
            let others: Vec<_> = needed.iter().copied().filter(|it| it != difference).collect();
            if fold(a, &others) == fold(b, &others) {
                needed = others;
            }
        }
        needed
    }
}

fn warning(differences: &[Difference], mut pairs: Vec<[&[u8]; 2]>) -> String {
    let descriptions: Vec<_> = differences.iter().map(|it| it.description()).collect();
    let options: Vec<_> = differences.iter().map(|it| it.option()).collect();

    // The debug format shows combining accents and invisible characters as escapes.
    let example = |pair: &[&[u8]; 2]| {
        let [a, b] = pair.map(String::from_utf8_lossy);
        format!("{a:?} and {b:?}")
    };
    pairs.sort_unstable();
    let examples: Vec<_> = pairs.iter().take(EXAMPLES_MAX).map(example).collect();

    format!(
        "some keys differ only in {}, such as {}; {} makes them one key, and --exact confirms that \
         they differ",
        descriptions.join(" and "),
        examples.join(", "),
        options.join(" ")
    )
}

#[cfg(test)]
mod tests {
    use super::Difference::{Case, FinalDot, Form, Spaces};
    use super::*;

    #[test]
    fn each_spelling_difference_can_be_ignored_independently() {
        for (difference, key, folded) in [
            (Case, " ÅSA Ek. ", " åsa ek. "),
            (Spaces, "\u{a0}São  Paulo\t", "São Paulo"),
            (FinalDot, "St. Olav.", "St. Olav"),
            (FinalDot, ".", "."),
            (Case, "İzmir", "izmir"),
            (Form, "\u{feff}Ｚoe\u{308}’s\u{a0}ﬁsh, 2 m²", "Zoë's fish, 2 m²"),
        ] {
            assert_eq!(fold(key.as_bytes(), &[difference]), folded.as_bytes(), "{key}");
        }
        assert_eq!(fold(b"Oslo . ", &[Spaces, FinalDot]), &b"Oslo"[..]);
        assert_eq!(fold(b" A\xffB ", &[Form, Spaces, Case]), &b"a\xffb"[..]);
    }

    #[test]
    fn a_warning_names_the_options_that_its_examples_need() {
        let mut sample = KeySample::new(&[Form, Spaces, FinalDot, Case]);
        for key in ["Oslo", "OSLO", "Oslo", "Rome", "rome ", "Zoë", "Zoe\u{308}", "Zoe"] {
            sample.add(key.as_bytes());
        }

        let warnings = sample.into_warnings();
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        assert!(warnings[0].contains(r#""Zoë" and "Zoe\u{308}"; --normalize makes"#));
        assert!(warnings[1].contains(r#""Rome" and "rome "; --trim --ignore-case makes"#));
        assert!(warnings[2].contains(r#"in case, such as "Oslo" and "OSLO"; --ignore-case makes"#));
    }
}
