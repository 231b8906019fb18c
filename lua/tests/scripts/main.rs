//! Scripts against a host that has three commands.

mod answers;
mod determinism;
mod limits;

use oarlock_lua::{Call, Host, Outcome, Reply, Script};

/// Counts the commands.
#[derive(Default)]
struct Commands(usize);

impl Host for Commands {
    fn call(&mut self, words: &[&[u8]]) -> (Reply, u64) {
        self.0 += 1;
        let reply = match words {
            [b"ping"] => Reply::Status("PONG".to_owned()),
            [b"echo", word] => Reply::Bulk(word.to_vec()),
            [b"get", _] => Reply::Null,
            _ => Reply::Error("ERR Unknown Redis command called from script".to_owned()),
        };
        (reply, 0)
    }
}

/// The outcome of `source`, and the number of commands that it sent.
fn run_for(steps: u64, source: &str) -> (Outcome, usize) {
    let script = Script::new(source.as_bytes()).unwrap_or_else(|error| panic!("{source}: {error}"));
    let (mut call, mut host) = (Call::new(&["key"], &["one", "2"], 7), Commands::default());
    call.steps = steps;
    (script.run(call, &mut host), host.0)
}

fn run(source: &str) -> Outcome {
    run_for(oarlock_lua::STEPS_MAX, source).0
}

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

/// The reply as text, with `SHA` for the script's hash.
fn answer(source: &str) -> String {
    match Script::new(source.as_bytes()) {
        Ok(script) => show(&run(source).reply.expect(source)).replace(script.hash(), "SHA"),
        Err(error) => format!("-{error}"),
    }
}
