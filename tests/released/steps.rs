//! Parses a *dialogue*: a file of requests (the steps), each with the result that a release gave.
//! `README.md` describes the format.

/// Stands for an answer that is yet to be recorded.
const UNRECORDED: &str = "...";

/// A longer answer is recorded by its length and its checksum.
const RECORDED_BYTES_MAX: usize = 400;

/// What one line of a dialogue does.
pub(crate) enum Action<'a> {
    /// Sends a request, and takes its answer.
    Ask(Vec<Vec<u8>>),
    /// Sends a request, and leaves its answer to a later `Receive`.
    Send(Vec<Vec<u8>>),
    Receive,
    /// Runs a line in a shell.
    Run(&'a str),
    Reconnect,
    SwitchConnection,
    /// A comment, or an empty line.
    Nothing,
}

/// One line of a dialogue, with the lines that give its expected result.
pub(crate) struct Step<'a> {
    pub(crate) line_number: usize,
    pub(crate) line: &'a str,
    pub(crate) action: Action<'a>,
    /// Whether the step waits for a state, in which case it is repeated until it gets the expected
    /// result.
    pub(crate) waits: bool,
    pub(crate) expected: Vec<&'a str>,
}

/// The actual result of a step.
pub(crate) enum Outcome {
    Nothing,
    /// The bytes on the wire.
    Answer(Vec<u8>),
    Exit {
        stdout: String,
        stderr: String,
        code: Option<i32>,
    },
}

pub(crate) fn parse(text: &str) -> Vec<Step<'_>> {
    let mut steps = Vec::new();
    let mut lines = (1..).zip(text.lines()).peekable();
    while let Some((line_number, line)) = lines.next() {
        let (waits, rest) = line.strip_prefix("until ").map_or((false, line), |rest| (true, rest));
        let action = match rest.split_once(' ').unwrap_or((rest, "")) {
            (">", "") => Action::Receive,
            (">", request) => Action::Ask(words_of(request)),
            ("!", request) => Action::Send(words_of(request)),
            ("$", command) => Action::Run(command),
            ("=", "") => Action::Reconnect,
            ("=", "other") => Action::SwitchConnection,
            ("#" | "", _) => Action::Nothing,
            _ => panic!("line {line_number} is no step: {line}"),
        };

        let mut expected = Vec::new();
        if let Action::Ask(_) | Action::Receive | Action::Run(_) = action {
            while let Some((_, output)) = lines.next_if(|(_, line)| line.starts_with('|')) {
                expected.push(output);
            }
            expected.push(lines.next().expect("the last step lacks its answer").1);
        }
        steps.push(Step { line_number, line, action, waits, expected });
    }
    steps
}

impl Step<'_> {
    pub(crate) fn is_unrecorded(&self) -> bool {
        self.expected == [UNRECORDED]
    }

    pub(crate) fn accepts(&self, outcome: &Outcome) -> bool {
        let (Outcome::Answer(answer), [expected]) = (outcome, &self.expected[..]) else {
            return outcome.lines() == self.expected;
        };
        let text = answer.escape_ascii().to_string();
        match expected.split_once(' ') {
            Some(("~", words)) => words.split(' ').all(|word| text.contains(word)),
            Some(("within", range)) => is_within(answer, range),
            _ => *expected == text || *expected == checksum_of(answer),
        }
    }
}

impl Outcome {
    /// This outcome, written as the expected lines of a dialogue.
    pub(crate) fn lines(&self) -> Vec<String> {
        match self {
            Self::Nothing => Vec::new(),
            Self::Answer(answer) if answer.len() > RECORDED_BYTES_MAX => vec![checksum_of(answer)],
            Self::Answer(answer) => vec![answer.escape_ascii().to_string()],
            Self::Exit { stdout, code, .. } => {
                let end = code.map_or("killed".to_owned(), |code| format!("exit {code}"));
                stdout.split_inclusive('\n').map(output_line).chain([end]).collect()
            }
        }
    }

    /// All of the outcome, for the message of a failed test.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Answer(answer) => answer.escape_ascii().to_string(),
            Self::Exit { stderr, .. } => format!("{}\n{stderr}", self.lines().join("\n")),
            Self::Nothing => String::new(),
        }
    }
}

fn output_line(line: &str) -> String {
    let text = line.strip_suffix('\n').map_or(format!("{line}(no newline)"), str::to_owned);
    let escaped = text.replace('\t', "\\t").replace('\r', "\\r");
    if escaped.is_empty() { "|".to_owned() } else { format!("| {escaped}") }
}

fn checksum_of(answer: &[u8]) -> String {
    format!("{} bytes with CRC-32 {:08x}", answer.len(), crc32fast::hash(answer))
}

/// Whether `answer` is an integer in `range`, such as `940..=1000`.
fn is_within(answer: &[u8], range: &str) -> bool {
    let (least, most) = range.split_once("..=").expect("a range");
    let bound = |text: &str| text.parse::<i64>().expect("a number");

    let answer = String::from_utf8_lossy(answer);
    let number = answer.strip_prefix(':').and_then(|number| number.trim_end().parse().ok());
    number.is_some_and(|number| (bound(least)..=bound(most)).contains(&number))
}

/// The words of a request. A word between double quotes may be empty, or have blanks.
fn words_of(request: &str) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    for (nth, part) in request.split('"').enumerate() {
        let is_quoted = nth % 2 == 1;
        if is_quoted {
            words.push(bytes_of(part));
        } else {
            words.extend(part.split_whitespace().map(bytes_of));
        }
    }
    words
}

/// The bytes that a word of a dialogue stands for.
fn bytes_of(word: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = word;
    while let Some((plain, escaped)) = rest.split_once('\\') {
        bytes.extend(plain.bytes());
        let (byte, length) = match escaped.as_bytes().first() {
            Some(b'r') => (b'\r', 1),
            Some(b'n') => (b'\n', 1),
            Some(b'x') => (u8::from_str_radix(&escaped[1..3], 16).expect("two digits"), 3),
            _ => panic!("what is \\{escaped}?"),
        };
        bytes.push(byte);
        rest = &escaped[length..];
    }
    bytes.extend(rest.bytes());
    bytes
}
