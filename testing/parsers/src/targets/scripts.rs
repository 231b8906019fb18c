//! Fuzzes the Lua interpreter. Every script must stay within its step limit, and return the same
//! result when it runs again.
//!
//! The input is one byte that selects the dialect, followed by the source.

use oarlock_lua::{Dialect, Host, Reply, Script, ScriptInput, ScriptResult};

use crate::input::{choose, joined};
use crate::test_data::text_of;

pub(super) const DIALECTS: [Dialect; 4] =
    [Dialect::Four, Dialect::Three, Dialect::Two, Dialect::One];

/// The step limit of a script, which corresponds to about two milliseconds.
const STEPS: u64 = 100_000;

/// A fake store for the script's `redis.call`. It replies with the command's own arguments. The RESP type of the reply
/// depends on the number of arguments.
struct Echo;

impl Host for Echo {
    fn call(&mut self, command: &[&[u8]]) -> (Reply, u64) {
        let bulk = |word: &&[u8]| Reply::Bulk(word.to_vec());
        let reply = match command {
            [name] => Reply::Error(name.escape_ascii().to_string()),
            [_, word] => bulk(word),
            [_, key, value] => Reply::Map(vec![(bulk(key), bulk(value))]),
            words => Reply::Array(words.iter().map(bulk).collect()),
        };
        (reply, 0)
    }
}

pub(super) fn run(input: &[u8]) -> bool {
    let [dialect, source @ ..] = input else { return false };
    let Ok(script) = Script::compile(source, *choose(&DIALECTS, *dialect)) else { return false };
    run_twice(&script, &[b"one", b"2"]);
    true
}

pub(super) fn run_twice(script: &Script, arguments: &[&[u8]]) -> ScriptResult {
    let keys: [&[u8]; 1] = [b"key"];
    let [first, second] = [(); 2].map(|()| {
        let mut input = ScriptInput::new(&keys, arguments, 7);
        input.steps = STEPS;
        script.run(input, &mut Echo)
    });

    assert_eq!(first, second);
    assert!(first.reply.is_err() || first.steps <= STEPS, "{first:?}");
    first
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut sources = vec![text_of("kvserver/lua/tests/scripts/odd_arguments.lua")];
    for file in ["answers", "corners"] {
        let dialogue = text_of(&format!("kvserver/lua/tests/scripts/{file}.txt"));
        sources.extend(dialogue.lines().step_by(2).map(str::to_owned));
    }

    // In the benchmark file, each indented line is a loop body. Its setup code is the most recent
    // line that is not indented.
    let loops = text_of("kvserver/lua/benches/loops.txt");
    let mut setup = "";
    for line in loops.lines() {
        match line.strip_prefix("  ") {
            Some(body) => sources.push(format!("{setup} for i = 1, 3 do {body} end")),
            None => setup = line,
        }
    }

    // Assign the Lua dialects to the scripts in rotation. If a script does not compile in its assigned dialect, use the
    // newest dialect.
    let with_dialect = |(nth, source): (usize, &String)| {
        let compiles =
            |byte: &u8| Script::compile(source.as_bytes(), *choose(&DIALECTS, *byte)).is_ok();
        Some(joined(&[[nth as u8, 0].into_iter().find(compiles)?], &[source]))
    };
    sources.iter().enumerate().filter_map(with_dialect).collect()
}
