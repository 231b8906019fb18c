//! Estimates from a script's source how long Lua's compiler will take.
//!
//! The compiler takes linear time, except for three searches that can make it quadratic:
//!
//! - It compares each name with the local variables in scope.
//! - It walks a list of jumps to append a jump.
//! - It compares each long string with those that have the same hash, which samples only some
//!   bytes.
//!
//! The estimate splits the source into tokens as Lua does, and computes an upper bound for each of these searches. The
//! estimate need not be accurate for the text after a syntax error, because Lua stops compiling there.

use memchr::memmem;

use crate::vm::meter::LONG_STRING_BYTES;

const STEPS_PER_TOKEN: usize = 6;
const STEPS_PER_FUNCTION: usize = 60;
const BYTES_READ_PER_STEP: usize = 4;
const NAMES_COMPARED_PER_STEP: usize = 16;
const JUMPS_WALKED_PER_STEP: usize = 4;
const STRINGS_PASSED_PER_STEP: usize = 4;

/// Lua's limit on the local variables of one function.
const LOCALS_MAX: usize = 200;

/// The hidden variables of a `for` loop.
const LOOP_VARIABLES: usize = 3;

/// The cost in steps of compiling `source`.
pub(crate) fn compile_steps(source: &[u8]) -> usize {
    let mut count = Count::default();
    let mut rest = source.trim_ascii_start();
    while !rest.is_empty() {
        let (token, after) = rest.split_at(token_len(rest));
        if !token.starts_with(b"--") {
            count.add(token);
        }
        rest = after.trim_ascii_start();
    }

    source.len() / BYTES_READ_PER_STEP
        + count.steps
        + count.names_compared / NAMES_COMPARED_PER_STEP
        + count.jumps_walked / JUMPS_WALKED_PER_STEP
        + count.long_strings * count.long_strings / 2 / STRINGS_PASSED_PER_STEP
}

#[derive(Default)]
struct Count {
    /// The cost of the linear work.
    steps: usize,
    names_compared: usize,
    jumps_walked: usize,
    long_strings: usize,
    /// Whether the tokens are those of a list of new variables or parameters.
    is_declaring: bool,
    scope: Scope,
    /// For each open block, the scope to restore when the block ends.
    outer_scopes: Vec<Scope>,
}

#[derive(Clone, Copy, Default)]
struct Scope {
    locals: usize,
    /// The number of jumps in the function so far, which is an upper bound for the length of any
    /// jump list.
    jumps: usize,
    /// In [`Count::outer_scopes`]: whether the block is the body of a function.
    is_function: bool,
}

impl Count {
    fn add(&mut self, token: &[u8]) {
        self.steps += STEPS_PER_TOKEN;
        self.long_strings += usize::from(token.len() >= LONG_STRING_BYTES);

        let was_declaring = self.is_declaring;
        self.is_declaring = matches!(token, b"local" | b"for" | b"function");
        match token {
            b"function" => {
                self.steps += STEPS_PER_FUNCTION;
                // The function's name may be a variable of the outer scope.
                self.scope.locals += usize::from(was_declaring);
                self.outer_scopes.push(Scope { is_function: true, ..self.scope });
                self.scope.jumps = 0;
            }
            b"do" | b"if" | b"repeat" => self.outer_scopes.push(self.scope),
            b"end" | b"until" => {
                let outer = self.outer_scopes.pop().unwrap_or_default();
                self.scope.locals = outer.locals;
                if outer.is_function {
                    self.scope.jumps = outer.jumps;
                }
            }
            b"and" | b"or" | b"else" | b"elseif" | b"break" => {
                self.jumps_walked += self.scope.jumps;
                self.scope.jumps += 1;
            }
            b"for" => self.scope.locals += LOOP_VARIABLES,
            b"local" | b"in" => {}
            b"," | b"(" | b"." | b":" => self.is_declaring = was_declaring,
            [first, ..] if first.is_ascii_alphabetic() || *first == b'_' => {
                self.is_declaring = was_declaring;
                self.scope.locals += usize::from(was_declaring);
                let locals_max = LOCALS_MAX * (1 + self.outer_scopes.len());
                self.names_compared += self.scope.locals.min(locals_max);
            }
            _ => {}
        }
    }
}

/// The length of the token or comment at the start of `text`, which is not empty. An operator of
/// several characters, or a number with a point, counts as several tokens.
fn token_len(text: &[u8]) -> usize {
    let is_word = |byte: &&u8| byte.is_ascii_alphanumeric() || **byte == b'_';
    match text {
        [b'-', b'-', comment @ ..] => {
            let line_len = || memchr::memchr2(b'\n', b'\r', comment).unwrap_or(comment.len());
            2 + long_bracket_len(comment).unwrap_or_else(line_len)
        }
        [b'[', ..] => long_bracket_len(text).unwrap_or(1),
        [quote @ (b'"' | b'\''), ..] => {
            let mut at = 1;
            while text.get(at).is_some_and(|byte| byte != quote) {
                at += 1 + usize::from(text[at] == b'\\');
            }
            text.len().min(at + 1)
        }
        _ => text.iter().take_while(is_word).count().max(1),
    }
}

/// The length of the text in long brackets, such as `[==[ ... ]==]`, if `text` begins with one.
fn long_bracket_len(text: &[u8]) -> Option<usize> {
    let inner = text.strip_prefix(b"[")?;
    let (equals, inner) = inner.split_at(inner.iter().take_while(|byte| **byte == b'=').count());
    let inner = inner.strip_prefix(b"[")?;

    let close = [b"]", equals, b"]"].concat();
    Some(memmem::find(inner, &close).map_or(text.len(), |len| len + 2 * close.len()))
}
