//! Splits an inline command, a line as a person types it, into its arguments.
//!
//! Whitespace separates arguments, and quotes protect it. Double quotes allow escapes such as `\n`
//! and `\x41`; single quotes allow only `\'`.

use oarlock_keyspace::commands::Arguments;

const BELL: u8 = 7;
const BACKSPACE: u8 = 8;

/// The arguments in `line`. Returns `None` if a quote is not closed, or if a closing quote does not
/// end its argument.
pub(super) fn split(line: &[u8]) -> Option<Arguments> {
    let mut arguments = Arguments::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let (argument, after) = split_first(rest)?;
        arguments.push(argument.into());
        rest = after.trim_ascii_start();
    }
    Some(arguments)
}

/// Returns the argument at the start of `rest`, and the input after it.
fn split_first(mut rest: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut argument = Vec::new();
    loop {
        match rest {
            [] => return Some((argument, rest)),
            [separator, after @ ..] if separator.is_ascii_whitespace() || *separator == 0 => {
                return Some((argument, after));
            }
            [quote @ (b'"' | b'\''), inside @ ..] => {
                let after = unquote(*quote, inside, &mut argument)?;
                let ends_argument = after.first().is_none_or(u8::is_ascii_whitespace);
                return ends_argument.then_some((argument, after));
            }
            [byte, after @ ..] => {
                argument.push(*byte);
                rest = after;
            }
        }
    }
}

/// Appends the unescaped text up to the closing `quote` to `argument`. Returns the input after that
/// quote, or `None` if there is no closing quote.
fn unquote<'a>(quote: u8, mut rest: &'a [u8], argument: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        let (byte, after) = match (quote, rest) {
            (_, []) => return None,
            (_, [byte, after @ ..]) if *byte == quote => return Some(after),
            (b'"', [b'\\', b'x', high, low, after @ ..])
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (hex_value(*high) << 4 | hex_value(*low), after)
            }
            (b'"', [b'\\', escaped, after @ ..]) => (unescape(*escaped), after),
            (b'\'', [b'\\', b'\'', after @ ..]) => (b'\'', after),
            (_, [byte, after @ ..]) => (*byte, after),
        };
        argument.push(byte);
        rest = after;
    }
}

/// The byte for which a backslash followed by `letter` stands.
fn unescape(letter: u8) -> u8 {
    match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => BACKSPACE,
        b'a' => BELL,
        other => other,
    }
}

fn hex_value(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        _ => digit.to_ascii_lowercase() - b'a' + 10,
    }
}
