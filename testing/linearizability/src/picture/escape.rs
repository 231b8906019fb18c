//! Shows arbitrary keys and values inside HTML.

use std::fmt;

/// Displays a text with its markup escaped and its control characters made visible.
pub(crate) struct Escaped<'a>(pub(crate) &'a str);

/// The start of Unicode's block of symbols for the ASCII control characters.
const CONTROL_PICTURES: u32 = 0x2400;

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let visible: String = self.0.chars().map(make_visible).collect();
        f.write_str(&html_escape::encode_quoted_attribute(&visible))
    }
}

fn make_visible(c: char) -> char {
    if c < ' ' {
        char::from_u32(CONTROL_PICTURES + u32::from(c)).unwrap_or(' ')
    } else if c.is_control() || changes_direction(c) {
        char::REPLACEMENT_CHARACTER
    } else {
        c
    }
}

/// Whether `c` changes the writing direction of the text around it.
fn changes_direction(c: char) -> bool {
    matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_is_escaped_and_control_characters_become_visible() {
        let escaped = Escaped("a<b>&'\"\n\u{0}\u{7f}\u{202e}ü").to_string();
        assert_eq!(escaped, "a&lt;b&gt;&amp;&#x27;&quot;\u{240a}\u{2400}\u{fffd}\u{fffd}ü");
    }
}
