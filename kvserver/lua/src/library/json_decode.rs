//! `cjson.decode`: a recursive-descent parser whose error messages are those of `lua-cjson`.

use crate::context::{JSON_DEPTH_MAX, JsonSettings, Switch};
use crate::vm::calls::Return;
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

// The bytes that JSON escapes as `\b` and `\f`.
pub(super) const BACKSPACE: u8 = 8;
pub(super) const FORM_FEED: u8 = 12;

/// The length of an escape of the form `\uXXXX`.
const UNICODE_ESCAPE_BYTES: usize = 6;

/// The fixed cost of a call, in addition to the cost of its input.
const DECODE_STEPS: usize = 10;

/// `cjson.decode(text)`.
pub(super) fn decode(lua: &mut Stack<'_>) -> Result<Return> {
    if lua.len() != 1 {
        return bad_argument(1, "expected 1 argument");
    }
    let text = lua.string(1)?;
    let costs = &lua.rules().costs;
    lua.spend(DECODE_STEPS + text.len() / costs.json_bytes_per_step)?;

    // Count the parser's buffers against the memory limit: a copy of the text, and the current string, which can be
    // just as long.
    let _copies = lua.hold(2 * text.len())?;
    let text = text.to_vec();

    let options = lua.settings().get().json;
    let (token, string) = (Token::End, Vec::new());
    let mut parser = Parser { text: &text, start: 0, at: 0, token, string, details: 0, options };
    parser.advance();
    let result = parser.push_value(lua, 0).and_then(|()| parser.expect(Token::End, "the end"));

    // The error can be ignored here. The `Meter` remembers an exceeded limit, so the next charge fails too.
    let _ = lua.spend(parser.details * costs.json_detail);
    result.map(|()| Return::Values(1))
}

#[derive(Clone, Copy, PartialEq)]
enum Token {
    /// A bracket, a brace, a colon or a comma.
    Punctuation(u8),
    /// A string, whose content is in [`Parser::string`].
    String,
    /// A number, a boolean or null.
    Scalar(Item<'static>),
    End,
    /// Malformed input, with a description for the error message.
    Invalid(&'static str),
}

struct Parser<'a> {
    text: &'a [u8],
    /// The offset at which the current token begins.
    start: usize,
    /// The offset of the first byte after the current token.
    at: usize,
    token: Token,
    /// The content of the current token, if that is a string.
    string: Vec<u8>,
    /// The number of strings, escapes and bytes of unquoted literals read so far. They cost extra
    /// steps.
    details: usize,
    options: JsonSettings,
}

impl Parser<'_> {
    /// Parses and pushes the value that begins with the current token, inside `depth` tables.
    fn push_value(&mut self, lua: &mut Stack<'_>, depth: i32) -> Result {
        match self.token {
            Token::Punctuation(b'[') => return self.push_table(lua, b']', depth + 1),
            Token::Punctuation(b'{') => return self.push_table(lua, b'}', depth + 1),
            Token::String => lua.push(Item::String(&self.string))?,
            Token::Scalar(item) => lua.push(item)?,
            _ => return self.unexpected("value"),
        }
        self.advance();
        Ok(())
    }

    /// Parses and pushes an array or an object, which the byte `end` closes.
    fn push_table(&mut self, lua: &mut Stack<'_>, end: u8, depth: i32) -> Result {
        if depth > self.options.decode_max_depth.min(JSON_DEPTH_MAX) {
            return fail(format!(
                "Found too many nested data structures ({depth}) at character {}",
                self.at
            ));
        }

        lua.push(Item::Table)?;
        self.advance();
        let mut index = 0;
        while self.token != Token::Punctuation(end) {
            index += 1;
            self.push_key(lua, end == b']', index)?;
            self.push_value(lua, depth)?;
            lua.set(-3)?;
        }
        self.advance();
        Ok(())
    }

    /// Pushes the table key for the next element. In an array, the key is `index`. In an object, it is the name that is
    /// parsed from the input. Also consumes the comma and the colon that precede the element's value.
    fn push_key(&mut self, lua: &Stack<'_>, is_array: bool, index: i32) -> Result {
        if index > 1 {
            let wanted = if is_array { "comma or array end" } else { "comma or object end" };
            self.expect(Token::Punctuation(b','), wanted)?;
        }
        if is_array {
            return lua.push(Item::Number(index.into()));
        }

        // Push the name before checking that the token is a string, because `expect` reads the next token, which may
        // overwrite `self.string`.
        lua.push(Item::String(&self.string))?;
        self.expect(Token::String, "object key string")?;
        self.expect(Token::Punctuation(b':'), "colon")
    }

    /// Consumes `token`, or fails with a message that calls it `name`.
    fn expect(&mut self, token: Token, name: &str) -> Result {
        if self.token != token {
            return self.unexpected(name);
        }
        self.advance();
        Ok(())
    }

    fn unexpected(&self, wanted: &str) -> Result {
        let found = match self.token {
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::String => "T_STRING",
            Token::Scalar(Item::Number(_)) => "T_NUMBER",
            Token::Scalar(Item::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        };
        fail(format!("Expected {wanted} but found {found} at character {}", self.start + 1))
    }

    /// Reads the next token.
    fn advance(&mut self) {
        let rest = self.text[self.at..].trim_ascii_start();
        self.start = self.text.len() - rest.len();
        self.at = self.start + usize::from(!rest.is_empty());

        self.token = match rest.first() {
            None | Some(0) => Token::End,
            Some(sign @ (b'{' | b'}' | b'[' | b']' | b':' | b',')) => Token::Punctuation(*sign),
            Some(b'"') => self.read_string(),
            Some(_) => {
                let is_part =
                    |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
                let len = rest.iter().take_while(is_part).count();
                self.at = self.start + len;
                self.details += len;
                self.literal(str::from_utf8(&rest[..len]).unwrap_or_default())
            }
        };
    }

    /// The token for an unquoted literal: `true`, `false`, `null` or a number.
    fn literal(&self, text: &str) -> Token {
        match text {
            "true" => Token::Scalar(Item::Boolean(true)),
            "false" => Token::Scalar(Item::Boolean(false)),
            "null" => Token::Scalar(Item::Null),
            _ => match self.number(text) {
                Some(number) => Token::Scalar(Item::Number(number)),
                None if text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) => {
                    Token::Invalid("invalid number")
                }
                None => Token::Invalid("invalid token"),
            },
        }
    }

    /// Parses a number. The option `decode_invalid_numbers` also admits forms that JSON lacks, such
    /// as `inf`, `nan`, `+1`, `01` and `0x1f`.
    fn number(&self, text: &str) -> Option<f64> {
        let digits = text.trim_prefix('-');
        let is_standard = matches!(
            digits.as_bytes(),
            [b'0'] | [b'0', b'.' | b'e' | b'E', ..] | [b'1'..=b'9', ..]
        );
        let is_tolerated =
            self.options.decode_invalid_numbers != Switch::Off && !text.starts_with('.');
        if !is_standard && !is_tolerated {
            return None;
        }

        let hexadecimal = || Some(u64::from_str_radix(text.strip_prefix("0x")?, 16).ok()? as f64);
        text.parse().ok().or_else(hexadecimal)
    }

    /// Reads a string, whose opening quote has been consumed, into [`Parser::string`].
    fn read_string(&mut self) -> Token {
        self.string.clear();
        let why = loop {
            let rest = &self.text[self.at..];
            let plain = &rest[..memchr::memchr3(b'"', b'\\', 0, rest).unwrap_or(rest.len())];
            self.string.extend_from_slice(plain);
            self.at += plain.len();
            self.details += 1;

            let (byte, len) = match self.text[self.at..] {
                [] | [0, ..] => break "unexpected end of string",
                [b'"', ..] => {
                    self.at += 1;
                    return Token::String;
                }
                [b'\\', b'u', ..] => {
                    // A character takes one escape, or two that form a surrogate pair.
                    let offsets = [0, UNICODE_ESCAPE_BYTES];
                    let units = offsets.into_iter().map_while(|offset| self.code_unit(offset));
                    let Some(Ok(character)) = char::decode_utf16(units).next() else {
                        break "invalid unicode escape code";
                    };
                    self.string.extend(character.encode_utf8(&mut [0; 4]).bytes());
                    self.at += UNICODE_ESCAPE_BYTES * character.len_utf16();
                    continue;
                }
                [b'\\', b'b', ..] => (BACKSPACE, 2),
                [b'\\', b't', ..] => (b'\t', 2),
                [b'\\', b'n', ..] => (b'\n', 2),
                [b'\\', b'f', ..] => (FORM_FEED, 2),
                [b'\\', b'r', ..] => (b'\r', 2),
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (byte, 2),
                _ => break "invalid escape code",
            };
            self.string.push(byte);
            self.at += len;
        };

        // The error message points at the offending byte.
        self.start = self.at;
        Token::Invalid(why)
    }

    /// The UTF-16 code unit of the `\u` escape that begins `offset` bytes ahead.
    fn code_unit(&self, offset: usize) -> Option<u16> {
        let digits = self.text.get(self.at + offset..)?.strip_prefix(b"\\u")?.get(..4)?;
        digits
            .iter()
            .try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)? as u16))
    }
}
