//! Lua's patterns (section 5.4.1 of its manual). Lua's own matcher can backtrack for years and overflow the thread's stack;
//! this one pays for each attempt and bounds its depth.

use std::ops::Range;

use crate::vm::meter::{Meter, SCANNED_PER_STEP};
use crate::vm::stack::{Result, fail};

const DEPTH_MAX: usize = 200;
const CAPTURES_MAX: usize = 32;

#[derive(Clone, Copy)]
pub(super) enum Capture {
    /// Begun at this offset, and not ended yet.
    Open(usize),
    Text(usize, usize),
    /// `()`.
    Position(usize),
}

pub(super) struct Matcher<'a> {
    pub(super) text: &'a [u8],
    pub(super) captures: Vec<Capture>,
    meter: &'a Meter,
}

impl<'a> Matcher<'a> {
    pub(super) fn new(text: &'a [u8], meter: &'a Meter) -> Self {
        Self { text, captures: Vec::new(), meter }
    }

    /// The first match that begins at `from`, or behind it unless the pattern `is_anchored`.
    pub(super) fn find(
        &mut self,
        pattern: &[u8],
        from: usize,
        is_anchored: bool,
    ) -> Result<Option<Range<usize>>> {
        self.captures.clear();
        for start in (from..=self.text.len()).take(if is_anchored { 1 } else { usize::MAX }) {
            if let Some(end) = self.attempt(pattern, start, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// The end of the match that begins at `at`. Without a match the captures stay as they were.
    fn attempt(
        &mut self,
        mut pattern: &[u8],
        mut at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        if depth > DEPTH_MAX {
            return fail("pattern too complex");
        }
        loop {
            self.meter.spend(1)?;
            let (len, rest) = match pattern {
                // In Lua 5.1 a zero byte ends the pattern.
                [] | [0, ..] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => {
                    return self.open(Capture::Position(at), rest, at, depth);
                }
                [b'(', rest @ ..] => return self.open(Capture::Open(at), rest, at, depth),
                [b')', rest @ ..] => return self.close(rest, at, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return fail("unbalanced pattern"),
                [b'%', b'f', b'[', ..] => {
                    let (set, rest) = self.split_class(&pattern[2..])?;
                    let has = |at| contains(set, self.text.get(at).copied().unwrap_or(0));
                    ((!has(at.wrapping_sub(1)) && has(at)).then_some(0), rest)
                }
                [b'%', b'f', ..] => return fail("missing '[' after '%f' in pattern"),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.repeated(at, *digit)?, rest),
                _ => match self.split_class(pattern)? {
                    (class, [how @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.repeat(class, *how, rest, at, depth);
                    }
                    (class, rest) => (self.accepts(class, at)?.then_some(1), rest),
                },
            };
            let Some(len) = len else { return Ok(None) };
            (pattern, at) = (rest, at + len);
        }
    }

    fn repeat(
        &mut self,
        class: &[u8],
        how: u8,
        rest: &[u8],
        at: usize,
        depth: usize,
    ) -> Result<Option<usize>> {
        let mut end = at;
        if how == b'-' {
            loop {
                let found = self.attempt(rest, end, depth + 1)?;
                if found.is_some() || !self.accepts(class, end)? {
                    return Ok(found);
                }
                end += 1;
            }
        }
        while (how != b'?' || end == at) && self.accepts(class, end)? {
            end += 1;
        }
        for end in (at + usize::from(how == b'+')..=end).rev() {
            if let Some(found) = self.attempt(rest, end, depth + 1)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn open(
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
        self.captures.pop_if(|_| found.is_none());
        Ok(found)
    }

    fn close(&mut self, rest: &[u8], at: usize, depth: usize) -> Result<Option<usize>> {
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

    /// The length of `%b` at `at`.
    fn balanced(&self, at: usize, open: u8, close: u8) -> Result<Option<usize>> {
        let Some(inner) = self.text[at..].strip_prefix(&[open]) else { return Ok(None) };
        let mut level = 1;
        let end = inner.iter().position(|byte| {
            level += if *byte == close { -1 } else { i32::from(*byte == open) };
            level == 0
        });
        self.meter.spend(end.unwrap_or(inner.len()) / SCANNED_PER_STEP)?;
        Ok(end.map(|end| end + 2))
    }

    /// The length of `%1` to `%9` at `at`.
    fn repeated(&self, at: usize, digit: u8) -> Result<Option<usize>> {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(&Capture::Text(start, end)) => {
                self.meter.spend((end - start) / SCANNED_PER_STEP)?;
                Ok(self.text[at..].starts_with(&self.text[start..end]).then_some(end - start))
            }
            Some(Capture::Position(_)) => Ok(None),
            _ => fail("invalid capture index"),
        }
    }

    fn accepts(&self, class: &[u8], at: usize) -> Result<bool> {
        self.meter.spend(1 + class.len() / SCANNED_PER_STEP)?;
        Ok(self.text.get(at).is_some_and(|byte| contains(class, *byte)))
    }

    /// Splits off the first class of a pattern that is not empty: `a`, `%a` or `[a-z]`.
    fn split_class<'p>(&self, pattern: &'p [u8]) -> Result<(&'p [u8], &'p [u8])> {
        let mut at = match pattern {
            [b'%'] => return fail("malformed pattern (ends with '%')"),
            [b'%', ..] => return Ok(pattern.split_at(2)),
            [b'[', b'^', ..] => 2,
            [b'[', ..] => 1,
            _ => return Ok(pattern.split_at(1)),
        };
        // The first member of a set may be `]`.
        while let Some(byte) = pattern.get(at) {
            at += 1 + usize::from(*byte == b'%');
            if pattern.get(at) == Some(&b']') {
                break;
            }
        }
        self.meter.spend(at / SCANNED_PER_STEP)?;
        pattern.split_at_checked(at + 1).map_or_else(|| fail("malformed pattern (missing ']')"), Ok)
    }
}

fn contains(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => is_of(*name, byte),
        [b'[', b'^', set @ .., b']'] => !set_contains(set, byte),
        [b'[', set @ .., b']'] => set_contains(set, byte),
        _ => class == [byte],
    }
}

fn set_contains(mut set: &[u8], byte: u8) -> bool {
    let mut is_member = false;
    while !is_member {
        (is_member, set) = match set {
            [] => break,
            [b'%', name, rest @ ..] => (is_of(*name, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
    }
    is_member
}

/// Whether `byte` is of the class `%name`.
fn is_of(name: u8, byte: u8) -> bool {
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
