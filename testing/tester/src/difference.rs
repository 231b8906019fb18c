//! Shows where two long texts begin to differ.

/// The maximum number of characters that are shown of a text. A third of them come before the first difference.
const SHOWN_MAX: usize = 150;

/// Two lines, for what was `found` and what was `expected`.
pub(crate) fn contrast(found: &str, expected: &str) -> String {
    let common =
        found.chars().zip(expected.chars()).take_while(|(one, other)| one == other).count();
    let is_long = found.len().max(expected.len()) > SHOWN_MAX;
    let first = if is_long { common.saturating_sub(SHOWN_MAX / 3) } else { 0 };
    format!("\n     found: {}\n  expected: {}", excerpt(found, first), excerpt(expected, first))
}

/// The characters of `text` from the `first` on, as far as a line holds them.
pub(crate) fn excerpt(text: &str, first: usize) -> String {
    let mut rest = text.chars().skip(first);
    let shown: String = rest.by_ref().take(SHOWN_MAX).collect();
    let mark = |is_cut| if is_cut { "…" } else { "" };
    format!("{}{shown}{}", mark(first > 0), mark(rest.next().is_some()))
}
