//! A backtracking matcher for Lua's patterns (section 5.4.1 of the Lua 5.1 manual).
//!
//! Lua's built-in matcher is not used, because it can backtrack practically forever, and can overflow the thread's
//! stack. This matcher charges each attempt against the script's step limit, and limits its recursion depth.
//!
//! A *class* is a pattern item that matches one byte: `a`, `.`, `%a` or `[a-z]`.

use std::ops::Range;

use crate::vm::meter::{BYTES_SCANNED_PER_STEP, Meter};
use crate::vm::stack::{Result, fail};

/// The deepest recursion. Each capture and each quantifier of a pattern takes a level or two.
const DEPTH_MAX: usize = 200;

/// Lua's limit on the captures of one pattern.
const CAPTURES_MAX: usize = 32;

#[derive(Clone, Copy)]
pub(super) enum Capture {
    /// A capture that began at this offset and has not reached its `)` yet.
    Open(usize),
    /// The start and end offset of a finished capture.
    Text(usize, usize),
    /// The offset that `()` captured.
    Position(usize),
}

/// Matches patterns against one text, and holds the captures of the last match.
pub(super) struct Matcher<'a> {
    pub(super) text: &'a [u8],
    pub(super) captures: Vec<Capture>,
    meter: &'a Meter,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(text: &'a [u8], meter: &'a Meter) -> Self {
        Self { text, captures: Vec::new(), meter }
    }

    /// The first match that begins at `from` or later; only at `from` if the pattern `is_anchored`.
    pub(super) fn find(
        &mut self,
        pattern: &[u8],
        from: usize,
        is_anchored: bool,
    ) -> Result<Option<Range<usize>>> {
        self.captures.clear();
        let starts_max = if is_anchored { 1 } else { usize::MAX };
        for start in (from..=self.text.len()).take(starts_max) {
            if let Some(end) = self.attempt(pattern, start, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// Matches `pattern` at the offset `at`, and returns the offset at which the match ends. A
    /// failed attempt leaves the captures unchanged.
    fn attempt(
        &mut self,
        mut pattern: &[u8],
        mut at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        if depth > DEPTH_MAX {
            return fail("pattern too complex");
        }

        // Items that can match in only one way are consumed here. The others recurse, so that they
        // can backtrack.
        loop {
            self.meter.spend(1)?;
            let (matched_len, rest) = match pattern {
                // In Lua 5.1 a zero byte ends the pattern.
                [] | [0, ..] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => {
                    return self.open_capture(Capture::Position(at), rest, at, depth);
                }
                [b'(', rest @ ..] => return self.open_capture(Capture::Open(at), rest, at, depth),
                [b')', rest @ ..] => return self.close_capture(rest, at, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return fail("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = self.split_class(&pattern[2..])?;
                    (self.is_frontier(set, at).then_some(0), rest)
                }
                [b'%', b'f', ..] => return fail("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.back_reference(at, *digit)?, rest),
                _ => match self.split_class(pattern)? {
                    (class, [quantifier @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.repeat(class, *quantifier, rest, at, depth);
                    }
                    (class, rest) => (self.accepts(class, at)?.then_some(1), rest),
                },
            };
            let Some(matched_len) = matched_len else { return Ok(None) };
            pattern = rest;
            at += matched_len;
        }
    }

    /// Matches `class` as often as `quantifier` allows, and then the `rest` of the pattern.
    fn repeat(
        &mut self,
        class: &[u8],
        quantifier: u8,
        rest: &[u8],
        at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        let mut end = at;

        // `-` is lazy: it tries the shortest repetition first.
        if quantifier == b'-' {
            loop {
                let found = self.attempt(rest, end, depth + 1)?;
                if found.is_some() || !self.accepts(class, end)? {
                    return Ok(found);
                }
                end += 1;
            }
        }

        // The others are greedy: they try the longest repetition first.
        let count_min = usize::from(quantifier == b'+');
        let count_max = if quantifier == b'?' { 1 } else { usize::MAX };
        while end - at < count_max && self.accepts(class, end)? {
            end += 1;
        }
        for end in (at + count_min..=end).rev() {
            if let Some(found) = self.attempt(rest, end, depth + 1)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Adds `capture`, and matches the `rest` of the pattern.
    fn open_capture(
        &mut self,
        capture: Capture,
        rest: &[u8],
        at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        if self.captures.len() == CAPTURES_MAX {
            return fail("too many captures");
        }

        self.captures.push(capture);
        let found = self.attempt(rest, at, depth + 1)?;
        if found.is_none() {
            self.captures.pop();
        }
        Ok(found)
    }

    /// Ends the innermost open capture at `at`, and matches the `rest` of the pattern.
    fn close_capture(&mut self, rest: &[u8], at: usize, depth: usize) -> Result<Option<usize>> {
        for index in (0..self.captures.len()).rev() {
            if let Capture::Open(start) = self.captures[index] {
                self.captures[index] = Capture::Text(start, at);
                let found = self.attempt(rest, at, depth + 1)?;
                if found.is_none() {
                    self.captures[index] = Capture::Open(start);
                }
                return Ok(found);
            }
        }
        fail("invalid pattern capture")
    }

    /// Matches `%b`: returns the length from the byte `open` at `at` to the `close` that balances
    /// it.
    fn balanced(&self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        let Some(inner) = self.text[at..].strip_prefix(&[open]) else { return Ok(None) };
        let mut unclosed = 1;
        let inner_len = inner.iter().position(|byte| {
            if *byte == close {
                unclosed -= 1;
            } else if *byte == open {
                unclosed += 1;
            }
            unclosed == 0
        });

        self.meter.spend(inner_len.unwrap_or(inner.len()) / BYTES_SCANNED_PER_STEP)?;
        Ok(inner_len.map(|inner_len| inner_len + 2))
    }

    /// Matches the frontier pattern `%f`: whether the byte at `at` is in `set` and the byte before it is not. Positions
    /// before the start and after the end of the text count as zero bytes.
    fn is_frontier(&self, set: &[u8], at: usize) -> bool {
        let is_in_set = |at| class_contains(set, self.text.get(at).copied().unwrap_or(0));
        !is_in_set(at.wrapping_sub(1)) && is_in_set(at)
    }

    /// Matches `%1` to `%9`: returns the length of that capture, if its text occurs again at `at`.
    fn back_reference(&self, at: usize, digit: u8) -> Result<Option<usize>> {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(&Capture::Text(start, end)) => {
                self.meter.spend((end - start) / BYTES_SCANNED_PER_STEP)?;
                Ok(self.text[at..].starts_with(&self.text[start..end]).then_some(end - start))
            }
            Some(Capture::Position(_)) => Ok(None),
            _ => fail("invalid capture index"),
        }
    }

    /// Whether the text has a byte at `at` that belongs to `class`.
    fn accepts(&self, class: &[u8], at: usize) -> Result<bool> {
        self.meter.spend(1 + class.len() / BYTES_SCANNED_PER_STEP)?;
        Ok(self.text.get(at).is_some_and(|byte| class_contains(class, *byte)))
    }

    /// Splits a non-empty `pattern` into its first class and the rest.
    fn split_class<'p>(&self, pattern: &'p [u8]) -> Result<(&'p [u8], &'p [u8])> {
        let mut at = match pattern {
            [b'%'] => return fail("malformed pattern (ends with '%')"),
            [b'%', ..] => return Ok(pattern.split_at(2)),
            [b'[', b'^', ..] => 2,
            [b'[', ..] => 1,
            _ => return Ok(pattern.split_at(1)),
        };

        // Find the `]` that ends the set. The first member may itself be `]`, and `%` escapes the
        // byte after it.
        while let Some(byte) = pattern.get(at) {
            at += 1 + usize::from(*byte == b'%');
            if pattern.get(at) == Some(&b']') {
                break;
            }
        }
        self.meter.spend(at / BYTES_SCANNED_PER_STEP)?;
        pattern.split_at_checked(at + 1).map_or_else(|| fail("malformed pattern (missing ']')"), Ok)
    }
}

/// Whether `byte` belongs to `class`.
fn class_contains(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => named_class_contains(*name, byte),
        [b'[', b'^', set @ .., b']'] => !set_contains(set, byte),
        [b'[', set @ .., b']'] => set_contains(set, byte),
        _ => class == [byte],
    }
}

/// Whether `byte` is among the members, ranges and named classes that stand between `[` and `]`.
fn set_contains(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, rest) = match set {
            [] => return false,
            [b'%', name, rest @ ..] => (named_class_contains(*name, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if is_member {
            return true;
        }
        set = rest;
    }
}

/// Whether `byte` belongs to the class `%name`. A capital letter names the complement, and any byte
/// that names no class stands for itself.
fn named_class_contains(name: u8, byte: u8) -> bool {
    let is_member = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    is_member != name.is_ascii_uppercase()
}
