//! `cjson.decode`, with the words of its errors.

use crate::context::{JSON_DEPTH_MAX, JsonSettings, Switch};
use crate::vm::calls::Return;
use crate::vm::stack::{Item, Result, Stack, bad_argument, fail};

pub(super) fn decode(lua: &mut Stack<'_>) -> Result<Return> {
    if lua.len() != 1 {
        return bad_argument(1, "expected 1 argument");
    }
    let text = lua.string(1)?.to_vec();
    lua.spend(10 + text.len())?;
    let options = lua.settings().get().json;
    let mut parser =
        Parser { text: &text, start: 0, at: 0, token: Token::End, string: Vec::new(), options };
    parser.advance();
    parser.push_value(lua, 0)?;
    parser.expect(Token::End, "the end").map(|()| Return::Values(1))
}

#[derive(Clone, Copy, PartialEq)]
enum Token {
    Sign(u8),
    String,
    Scalar(Item<'static>),
    End,
    Invalid(&'static str),
}

struct Parser<'a> {
    text: &'a [u8],
    /// Where the current token begins and ends.
    start: usize,
    at: usize,
    token: Token,
    /// The content of the current token, if that is a string.
    string: Vec<u8>,
    options: JsonSettings,
}

impl Parser<'_> {
    fn push_value(&mut self, lua: &mut Stack<'_>, depth: i32) -> Result {
        match self.token {
            Token::Sign(b'[') => return self.push_table(lua, b']', depth + 1),
            Token::Sign(b'{') => return self.push_table(lua, b'}', depth + 1),
            Token::String => lua.push(Item::String(&self.string)),
            Token::Scalar(item) => lua.push(item),
            _ => self.unexpected("value"),
        }?;
        self.advance();
        Ok(())
    }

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
        while self.token != Token::Sign(end) {
            index += 1;
            self.push_key(lua, end == b']', index)?;
            self.push_value(lua, depth)?;
            lua.set(-3)?;
        }
        self.advance();
        Ok(())
    }

    /// Reads what stands before the value number `index` of an array or an object.
    fn push_key(&mut self, lua: &Stack<'_>, is_array: bool, index: i32) -> Result {
        if index > 1 {
            self.expect(
                Token::Sign(b','),
                if is_array { "comma or array end" } else { "comma or object end" },
            )?;
        }
        if is_array {
            return lua.push(Item::Number(index.into()));
        }
        lua.push(Item::String(&self.string))?;
        self.expect(Token::String, "object key string")?;
        self.expect(Token::Sign(b':'), "colon")
    }

    fn expect(&mut self, token: Token, name: &str) -> Result {
        if self.token != token {
            return self.unexpected(name);
        }
        self.advance();
        Ok(())
    }

    fn unexpected(&self, wanted: &str) -> Result {
        let found = match self.token {
            Token::Sign(b'{') => "T_OBJ_BEGIN",
            Token::Sign(b'}') => "T_OBJ_END",
            Token::Sign(b'[') => "T_ARR_BEGIN",
            Token::Sign(b']') => "T_ARR_END",
            Token::Sign(b':') => "T_COLON",
            Token::Sign(_) => "T_COMMA",
            Token::String => "T_STRING",
            Token::Scalar(Item::Number(_)) => "T_NUMBER",
            Token::Scalar(Item::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        };
        fail(format!("Expected {wanted} but found {found} at character {}", self.start + 1))
    }

    fn advance(&mut self) {
        let rest = self.text[self.at..].trim_ascii_start();
        self.start = self.text.len() - rest.len();
        self.at = self.start + usize::from(!rest.is_empty());
        self.token = match rest.first() {
            None | Some(0) => Token::End,
            Some(sign @ (b'{' | b'}' | b'[' | b']' | b':' | b',')) => Token::Sign(*sign),
            Some(b'"') => self.read_string(),
            Some(_) => {
                let is_part =
                    |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
                let len = rest.iter().take_while(is_part).count();
                self.at = self.start + len;
                self.word(str::from_utf8(&rest[..len]).unwrap_or_default())
            }
        };
    }

    fn word(&self, word: &str) -> Token {
        let digits = word.strip_prefix('-').unwrap_or(word);
        let is_standard = matches!(
            digits.as_bytes(),
            [b'0'] | [b'0', b'.' | b'e' | b'E', ..] | [b'1'..=b'9', ..]
        );
        let is_allowed = is_standard
            || self.options.decode_invalid_numbers != Switch::Off && !word.starts_with('.');
        let hexadecimal = || Some(u64::from_str_radix(word.strip_prefix("0x")?, 16).ok()? as f64);
        match (word, word.parse().ok().or_else(hexadecimal)) {
            ("true" | "false", _) => Token::Scalar(Item::Boolean(word == "true")),
            ("null", _) => Token::Scalar(Item::Null),
            (_, Some(number)) if is_allowed => Token::Scalar(Item::Number(number)),
            _ if word.starts_with(|c: char| c == '-' || c.is_ascii_digit()) => {
                Token::Invalid("invalid number")
            }
            _ => Token::Invalid("invalid token"),
        }
    }

    fn read_string(&mut self) -> Token {
        self.string.clear();
        let why = loop {
            let (byte, len) = match self.text[self.at..] {
                [] | [0, ..] => break "unexpected end of string",
                [b'"', ..] => {
                    self.at += 1;
                    return Token::String;
                }
                [b'\\', b'u', ..] => {
                    let units = [0, 6].into_iter().map_while(|offset| self.code_unit(offset));
                    let Some(Ok(letter)) = char::decode_utf16(units).next() else {
                        break "invalid unicode escape code";
                    };
                    self.string.extend(letter.encode_utf8(&mut [0; 4]).bytes());
                    self.at += 6 * letter.len_utf16();
                    continue;
                }
                [b'\\', b'b', ..] => (8, 2),
                [b'\\', b't', ..] => (b'\t', 2),
                [b'\\', b'n', ..] => (b'\n', 2),
                [b'\\', b'f', ..] => (12, 2),
                [b'\\', b'r', ..] => (b'\r', 2),
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (byte, 2),
                [b'\\', ..] => break "invalid escape code",
                [byte, ..] => (byte, 1),
            };
            self.string.push(byte);
            self.at += len;
        };
        self.start = self.at;
        Token::Invalid(why)
    }

    /// The value of the `\u` escape that lies `offset` bytes ahead.
    fn code_unit(&self, offset: usize) -> Option<u16> {
        let digits = self.text.get(self.at + offset..)?.strip_prefix(b"\\u")?.get(..4)?;
        digits
            .iter()
            .try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)? as u16))
    }
}
