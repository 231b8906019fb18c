//! Finds a field of each line, as `awk` does. Quotes have no meaning here.

use super::lines::{DELIMITERS, delimiter_option, excerpt, without_return};

/// This many lines at the head of a file decide whether the file looks like a table.
const SAMPLE_LINES: usize = 20;

/// Appends the span of field `number` (from 1) of each line of `text`, which ends with a line feed.
pub(super) fn find(text: &[u8], number: usize, delimiter: Option<u8>, spans: &mut Vec<u32>) {
    let mut start = 0;
    for line_feed in memchr::memchr_iter(b'\n', text) {
        let line = &text[start..without_return(text, start, line_feed)];
        let (from, to) = field(line, number, delimiter).unwrap_or((line.len(), line.len()));
        spans.extend_from_slice(&[(start + from) as u32, (start + to) as u32]);
        start = line_feed + 1;
    }
}

/// Whether a line of `text` has field `number`.
pub(super) fn has_match(text: &[u8], number: usize, delimiter: Option<u8>) -> bool {
    filled_lines(text).any(|line| field(line, number, delimiter).is_some())
}

/// The error if no line has field `number`, or `None` if all lines of `text` are blank.
pub(super) fn mismatch(text: &[u8], number: usize) -> Option<String> {
    let line = filled_lines(text).next()?;
    let fits = |&delimiter: &u8| delimited(line, number, delimiter).is_some();
    let hint = match DELIMITERS.into_iter().find(fits) {
        Some(delimiter) => format!("try {}, or --csv {number}", delimiter_option(delimiter)),
        None => "fields count from 1, and --delimiter names the character between them".to_owned(),
    };
    Some(format!("no line has a field {number}; one line is `{}`; {hint}", excerpt(line)))
}

/// Returns a warning if `head`, the start of a file, looks like a delimited table although the user is splitting it at
/// blanks. There is no warning if both ways of splitting give the same field `number`.
pub(super) fn warn_of_table(head: &[u8], number: usize) -> Option<String> {
    let whole_lines = &head[..memchr::memrchr(b'\n', head)?];
    let lines: Vec<&[u8]> = filled_lines(whole_lines).take(SAMPLE_LINES).collect();
    let [first, _, ..] = lines[..] else { return None };

    let is_table = |&delimiter: &u8| {
        let count_in = |line: &[u8]| memchr::memchr_iter(delimiter, line).count();
        let is_regular =
            count_in(first) > 0 && lines.iter().all(|l| count_in(l) == count_in(first));
        // In a log file, too, every line may have the same number of commas. Unlike a table, its lines also contain
        // blanks.
        is_regular && (delimiter == b'\t' || !first.iter().any(is_blank))
    };
    let delimiter = DELIMITERS.into_iter().find(is_table)?;

    let differs = |line: &&[u8]| {
        let text_of = |(from, to)| &line[from..to];
        let cell = delimited(line, number, delimiter).map(text_of);
        cell.is_some_and(|cell| cell != between_blanks(line, number).map_or(&[][..], text_of))
    };
    lines.iter().any(differs).then(|| {
        let option = delimiter_option(delimiter);
        format!("it looks like a table, but was split at blanks; {option} reads its columns")
    })
}

/// Warns if field `number` of a line of `head` would differ if no-break spaces were blanks.
pub(super) fn warn_of_no_break_spaces(head: &[u8], number: usize) -> Option<String> {
    let is_affected = |line: &[u8]| {
        let end = between_blanks(line, number).map_or(line.len(), |(_, end)| end);
        !line.is_ascii() && memchr::memmem::find(&line[..end], "\u{a0}".as_bytes()).is_some()
    };
    filled_lines(head).take(SAMPLE_LINES).any(is_affected).then(|| {
        r"it has no-break spaces, which separate no fields; `sed 's/\xc2\xa0/ /g'` makes them blanks"
            .to_owned()
    })
}

/// The lines of `text` that are not blank, without their line ends.
fn filled_lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = text.split(|&byte| byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    lines.map(|line| &line[..without_return(line, 0, line.len())])
}

/// The span of field `number` in `line`.
#[inline(always)]
fn field(line: &[u8], number: usize, delimiter: Option<u8>) -> Option<(usize, usize)> {
    match delimiter {
        Some(delimiter) => delimited(line, number, delimiter),
        None => between_blanks(line, number),
    }
}

#[inline(always)]
fn delimited(line: &[u8], number: usize, delimiter: u8) -> Option<(usize, usize)> {
    let mut start = 0;
    for _ in 1..number {
        start += memchr::memchr(delimiter, &line[start..])? + 1;
    }
    let length = memchr::memchr(delimiter, &line[start..]);
    Some((start, length.map_or(line.len(), |length| start + length)))
}

#[inline(always)]
fn between_blanks(line: &[u8], number: usize) -> Option<(usize, usize)> {
    let mut end = 0;
    for field in 1..=number {
        let start = end + line[end..].iter().position(|byte| !is_blank(byte))?;
        end = line[start..].iter().position(is_blank).map_or(line.len(), |length| start + length);
        if field == number {
            return Some((start, end));
        }
    }
    None
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "iterators over bytes hand out references")]
fn is_blank(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t')
}
