//! Runs scripts against a host that knows only `ping`, `echo` and `get`.

mod answers;
mod determinism;
mod limits;
mod sizes;

use oarlock_lua::{Dialect, Host, Reply, Script, ScriptInput, ScriptResult};

/// A host that counts the commands it receives.
#[derive(Default)]
struct CountingHost {
    commands: usize,
}

impl Host for CountingHost {
    fn call(&mut self, command: &[&[u8]]) -> (Reply, u64) {
        self.commands += 1;
        let reply = match command {
            [b"ping"] => Reply::Status("PONG".to_owned()),
            [b"echo", text] => Reply::Bulk(text.to_vec()),
            [b"get", _] => Reply::Null,
            _ => Reply::Error("ERR Unknown Redis command called from script".to_owned()),
        };
        (reply, 0)
    }
}

/// Runs `source` with a budget of `steps`. Returns the result and the number of commands sent.
fn run_for(steps: u64, source: &str) -> (ScriptResult, usize) {
    run_in(Dialect::Two, steps, source)
}

fn compile(source: &str) -> Result<Script, String> {
    Script::compile(source.as_bytes(), Dialect::Two)
}

fn run_in(dialect: Dialect, steps: u64, source: &str) -> (ScriptResult, usize) {
    let script = Script::compile(source.as_bytes(), dialect);
    let script = script.unwrap_or_else(|error| panic!("{source}: {error}"));
    let mut input = ScriptInput::new(&["key"], &["one", "2"], 7);
    input.steps = steps;

    let mut host = CountingHost::default();
    let result = script.run(input, &mut host);
    (result, host.commands)
}

fn run(source: &str) -> ScriptResult {
    run_for(oarlock_lua::STEPS_MAX, source).0
}

/// Formats a reply in the notation of `answers.txt`.
fn show(reply: &Reply) -> String {
    match reply {
        Reply::Null => "nil".to_owned(),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => {
            format!("<{}>", bytes.escape_ascii()).replace("\\'", "'").replace("\\\"", "\"")
        }
        Reply::Status(text) => format!("+{text}"),
        Reply::Error(text) => format!("-{text}"),
        Reply::Array(items) => {
            format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}

/// Runs `source` and formats its reply or its compile error, with `SHA` in place of its hash.
fn answer(source: &str) -> String {
    match compile(source) {
        Ok(script) => show(&run(source).reply.expect(source)).replace(script.hash(), "SHA"),
        Err(error) => format!("-{error}"),
    }
}
