//! Parses a POSIX shell command far enough to find its pipelines and its words.
//!
//! The shell still runs the command. The result of parsing is used only to find out which files the command names,
//! which programs it starts, and where each stage of a pipeline begins and ends. The inside of `$(…)` is not parsed.

use std::ops::Range;

/// The operators of the shell, longest first.
const OPERATORS: [&str; 18] = [
    "<<-", "&&", "||", ";;", "<<", ">>", "<&", ">&", "<>", ">|", "|", "&", ";", "<", ">", "(", ")",
    "\n",
];

/// The tokens that separate the pipelines of a list.
const SEPARATORS: [&str; 9] = [";", "&", "&&", "||", "\n", "then", "elif", "else", "do"];

/// A parsed command.
#[derive(Debug, Default)]
pub(super) struct Script {
    /// All pipelines, nested ones too. A single command is a pipeline of one stage.
    pub(super) pipelines: Vec<Pipeline>,
    /// All words of simple commands, and the files that input is redirected from.
    pub(super) words: Vec<Word>,
}

#[derive(Debug)]
pub(super) struct Pipeline {
    pub(super) stages: Vec<Stage>,
    /// Whether the pipeline is inside a compound command, such as a loop.
    pub(super) is_nested: bool,
    /// Whether `||` follows, so that the command expects the pipeline to fail.
    pub(super) has_fallback: bool,
    /// Whether `!` inverts the pipeline's exit code.
    pub(super) is_negated: bool,
}

#[derive(Debug)]
pub(super) struct Stage {
    /// The stage's place in the command's text.
    pub(super) span: Range<usize>,
    /// The program and its arguments. Empty for a compound command.
    pub(super) words: Vec<Word>,
    /// Whether the stage assigns to `PATH`.
    pub(super) sets_path: bool,
}

impl Stage {
    /// Word `index` without its quotes, if the shell expands nothing in it. The program is word 0.
    pub(super) fn literal(&self, index: usize) -> Option<&str> {
        self.words.get(index)?.literal.as_deref()
    }
}

#[derive(Clone, Debug)]
pub(super) struct Word {
    /// The word's place in the command's text.
    pub(super) span: Range<usize>,
    /// The word without its quotes. `None` if it holds a variable, a substitution or a pattern.
    pub(super) literal: Option<String>,
}

impl Script {
    /// Returns `None` if `text` has a syntax error, or syntax that is not POSIX.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let tokens = Lexer { text, at: 0, here_documents: Vec::new() }.tokens()?;
        let mut parser = Parser { text, tokens, next: 0, script: Self::default() };
        parser.list(&[])?;
        Some(parser.script)
    }

    /// The pipelines that are not inside a compound command, in their order.
    pub(super) fn top_level(&self) -> impl Iterator<Item = &Pipeline> {
        self.pipelines.iter().filter(|pipeline| !pipeline.is_nested)
    }
}

/// Quotes `text` as one word, unless the shell takes it as it is. The result is part of a stopped job's fingerprint, so
/// it must not change. That rules out `shlex`, which may quote differently in each version.
pub(super) fn quote(text: &str) -> String {
    if text.chars().all(|c| c.is_alphanumeric() || "/._-=".contains(c)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

struct Token {
    word: Word,
    is_operator: bool,
}

struct Lexer<'a> {
    text: &'a str,
    /// The offset of the next character.
    at: usize,
    /// The end marks of the here-documents that begin after the current line.
    here_documents: Vec<String>,
}

impl Lexer<'_> {
    fn tokens(mut self) -> Option<Vec<Token>> {
        let mut tokens: Vec<Token> = Vec::new();
        while self.skip_blanks_and_comment() {
            let start = self.at;
            // Digits in front of a redirection name a file descriptor, and belong to the operator.
            let after_digits = self.rest().trim_start_matches(|c: char| c.is_ascii_digit());
            let rest =
                if after_digits.starts_with(['<', '>']) { after_digits } else { self.rest() };

            if let Some(operator) = OPERATORS.iter().find(|operator| rest.starts_with(**operator)) {
                self.at = self.text.len() - rest.len() + operator.len();
                let word = Word { span: start..self.at, literal: Some((*operator).to_owned()) };
                tokens.push(Token { word, is_operator: true });
                if *operator == "\n" {
                    self.skip_here_documents();
                }
                continue;
            }

            let word = self.word()?;
            let previous = tokens.last().filter(|token| token.is_operator);
            if previous.is_some_and(|token| self.text[token.word.span.clone()].contains("<<")) {
                self.here_documents.push(word.literal.clone()?);
            }
            tokens.push(Token { word, is_operator: false });
        }
        Some(tokens)
    }

    fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    fn take(&mut self) -> Option<char> {
        let next = self.rest().chars().next()?;
        self.at += next.len_utf8();
        Some(next)
    }

    /// Returns whether a token follows.
    fn skip_blanks_and_comment(&mut self) -> bool {
        loop {
            let rest = self.rest();
            self.at += if rest.starts_with([' ', '\t']) {
                1
            } else if rest.starts_with("\\\n") {
                2
            } else if rest.starts_with('#') {
                rest.find('\n').unwrap_or(rest.len())
            } else {
                return !rest.is_empty();
            };
        }
    }

    fn skip_here_documents(&mut self) {
        for end_mark in std::mem::take(&mut self.here_documents) {
            for line in self.text[self.at..].split_inclusive('\n') {
                self.at += line.len();
                if line.trim_matches(['\t', '\n']) == end_mark {
                    break;
                }
            }
        }
    }

    fn word(&mut self) -> Option<Word> {
        let start = self.at;
        let mut value = String::new();
        let mut is_literal = true;
        while self.rest().starts_with(|c| !" \t\n|&;<>()".contains(c)) {
            is_literal &= self.word_part(&mut value)?;
        }
        Some(Word { span: start..self.at, literal: is_literal.then_some(value) })
    }

    /// Reads one character, quoted string or substitution, and appends its text to `value`.
    /// Returns whether the shell takes it literally.
    fn word_part(&mut self, value: &mut String) -> Option<bool> {
        match self.take()? {
            '\\' => value.extend(Some(self.take()?).filter(|&escaped| escaped != '\n')),
            '\'' => {
                let length = self.rest().find('\'')?;
                value.push_str(&self.rest()[..length]);
                self.at += length + 1;
            }
            '"' => return self.double_quoted(value),
            start @ ('$' | '`') => return self.skip_substitution(start).map(|()| false),
            '*' | '?' | '[' | '~' => return Some(false),
            other => value.push(other),
        }
        Some(true)
    }

    /// Like [`word_part`](Self::word_part), for the rest of a string in double quotes.
    fn double_quoted(&mut self, value: &mut String) -> Option<bool> {
        let mut is_literal = true;
        loop {
            match self.take()? {
                '"' => return Some(is_literal),
                '\\' if self.rest().starts_with(['"', '\\', '$', '`']) => value.push(self.take()?),
                start @ ('$' | '`') => {
                    self.skip_substitution(start)?;
                    is_literal = false;
                }
                other => value.push(other),
            }
        }
    }

    /// Skips the rest of `$(…)`, `${…}` or a command in backticks, whose first character is `start`.
    fn skip_substitution(&mut self, start: char) -> Option<()> {
        let (open, close) = match (start, self.rest().chars().next()) {
            ('`', _) => (None, '`'),
            (_, Some('(')) => (self.take(), ')'),
            (_, Some('{')) => (self.take(), '}'),
            _ => return Some(()),
        };

        let mut depth = 1;
        while depth > 0 {
            let next = self.rest().chars().next()?;
            if next == close {
                depth -= 1;
                self.take();
            } else {
                depth += usize::from(Some(next) == open);
                self.word_part(&mut String::new())?;
            }
        }
        Some(())
    }
}

struct Parser<'a> {
    text: &'a str,
    tokens: Vec<Token>,
    /// The index of the next token.
    next: usize,
    script: Script,
}

impl<'a> Parser<'a> {
    /// The text of the next token, including its quotes, so that a quoted word never matches a
    /// keyword.
    fn peek(&self) -> Option<&'a str> {
        Some(&self.text[self.tokens.get(self.next)?.word.span.clone()])
    }

    /// Skips the next token if it is one of `texts`.
    fn eat(&mut self, texts: &[&str]) -> bool {
        let is_found = self.peek().is_some_and(|next| texts.contains(&next));
        self.next += usize::from(is_found);
        is_found
    }

    /// Skips tokens up to and including one of `texts`.
    fn skip_past(&mut self, texts: &[&str]) -> Option<()> {
        while !self.eat(texts) {
            self.peek()?;
            self.next += 1;
        }
        Some(())
    }

    /// Parses pipelines up to one of the tokens `ends`, or up to the end of the text if `ends` is
    /// empty. Returns the token that ended the list.
    fn list(&mut self, ends: &[&str]) -> Option<&'a str> {
        loop {
            while self.eat(&SEPARATORS) {}
            let Some(next) = self.peek() else { return ends.is_empty().then_some("") };
            if self.eat(ends) {
                return Some(next);
            }

            let is_negated = self.eat(&["!"]);
            let mut stages = vec![self.stage()?];
            while self.eat(&["|"]) {
                while self.eat(&["\n"]) {}
                stages.push(self.stage()?);
            }
            let has_fallback = self.peek() == Some("||");
            let is_nested = !ends.is_empty();
            self.script.pipelines.push(Pipeline { stages, is_nested, has_fallback, is_negated });
        }
    }

    fn stage(&mut self) -> Option<Stage> {
        let first = self.next;
        self.compound_command()?;

        let mut words = Vec::new();
        let mut sets_path = false;
        while let Some(text) = self.peek() {
            let token = &self.tokens[self.next];
            if token.is_operator && text.contains(['<', '>']) {
                let target = &self.tokens.get(self.next + 1)?.word;
                if token.word.literal.as_deref() == Some("<") {
                    self.script.words.push(target.clone());
                }
                self.next += 2;
            } else if token.is_operator || (words.is_empty() && is_closing_keyword(text)) {
                break;
            } else {
                self.script.words.push(token.word.clone());
                if words.is_empty() && is_assignment(text) {
                    sets_path |= text.starts_with("PATH=");
                } else {
                    words.push(token.word.clone());
                }
                self.next += 1;
            }
        }

        // `name() command` defines a function, and starts nothing.
        if words.len() == 1 && self.eat(&["("]) && self.eat(&[")"]) {
            while self.eat(&["\n"]) {}
            self.stage()?;
            words.clear();
        }

        let tokens = &self.tokens[first..self.next];
        let span = tokens.first()?.word.span.start..tokens.last()?.word.span.end;
        Some(Stage { span, words, sets_path })
    }

    /// Parses a compound command, if one begins at the next token.
    fn compound_command(&mut self) -> Option<()> {
        if self.eat(&["("]) {
            self.list(&[")"])?;
        } else if self.eat(&["{"]) {
            self.list(&["}"])?;
        } else if self.eat(&["if"]) {
            self.list(&["fi"])?;
        } else if self.eat(&["while", "until"]) {
            self.list(&["done"])?;
        } else if self.eat(&["for"]) {
            self.skip_past(&[";", "\n", "do"])?;
            self.list(&["done"])?;
        } else if self.eat(&["case"]) {
            self.case_items()?;
        } else if self.eat(&["[["]) {
            return None;
        }
        Some(())
    }

    fn case_items(&mut self) -> Option<()> {
        self.skip_past(&["in"])?;
        loop {
            while self.eat(&["\n"]) {}
            if self.eat(&["esac"]) {
                return Some(());
            }
            // In the patterns, `|` separates alternatives.
            self.skip_past(&[")"])?;
            if self.list(&[";;", "esac"])? == "esac" {
                return Some(());
            }
        }
    }
}

/// Whether `text` ends a compound command, or one of its parts.
fn is_closing_keyword(text: &str) -> bool {
    ["}", "fi", "done", "esac", "then", "elif", "else", "do"].contains(&text)
}

fn is_assignment(text: &str) -> bool {
    let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    text.split_once('=').is_some_and(|(name, _)| !name.is_empty() && is_name(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The texts of all stages that write into a pipe.
    fn piped_stages(text: &str) -> Vec<&str> {
        let script = Script::parse(text).expect(text);
        let piped = script.pipelines.iter().flat_map(|p| &p.stages[..p.stages.len() - 1]);
        piped.map(|stage| &text[stage.span.clone()]).collect()
    }

    #[test]
    fn stages_are_found_in_lists_and_compound_commands() {
        let cases: [(&str, &[&str]); 10] = [
            ("./m.sh|cat", &["./m.sh"]),
            ("a; X=1 b 2>&1 |\n c | d || e", &["X=1 b 2>&1", "c"]),
            ("awk '{ print | \"sort\" }' \"$(a | b)\" `c|d` ${e:-|} \\| # f | g", &[]),
            ("while read x; do a | b; done <f | c", &["a", "while read x; do a | b; done <f"]),
            ("if a | b; then (c|d) fi", &["a", "c"]),
            ("for x in 1 2; do echo done | a; done", &["echo done"]),
            (
                "case $x in a|b) c | d;; (*) e;; esac | f",
                &["c", "case $x in a|b) c | d;; (*) e;; esac"],
            ),
            ("cat <<'E' | a\nit's | text\nE\nb | c", &["cat <<'E'", "b"]),
            ("f() { a | b; }; f | c", &["a", "f"]),
            ("echo $((1 | (2))) >| f", &[]),
        ];
        for (text, expected) in cases {
            assert_eq!(piped_stages(text), expected, "{text}");
        }
    }

    #[test]
    fn words_are_unquoted_and_exclude_the_targets_of_output_redirections() {
        let script = Script::parse(r#"'./my map.sh' a\ "b\"" $x *.txt <in >out 2>>log"#).unwrap();
        let words: Vec<_> = script.words.iter().map(|word| word.literal.as_deref()).collect();
        assert_eq!(words, [Some("./my map.sh"), Some("a b\""), None, None, Some("in")]);
    }

    #[test]
    fn malformed_commands_are_not_parsed() {
        for text in ["a |", "'a", "(a", "a)", "if a", "a >", "$(a", "fi", "a | | b"] {
            assert!(Script::parse(text).is_none(), "{text}");
        }
    }
}
