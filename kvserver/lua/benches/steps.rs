//! Checks that the cost model of scripts is realistic: the steps that are charged for an operation must bound its
//! running time.
//!
//! It runs each line of `loops.txt` as an endless loop, and prints the nanoseconds of processor time
//! per step. A step is meant to take about 20 ns.
//!
//! `cargo bench -p oarlock-lua --bench steps [-- TEXT]` runs the lines that contain `TEXT`.

use std::time::Duration;

use oarlock_lua::{Dialect, Host, Reply, Script, ScriptInput};
use rustix::time::{ClockId, clock_gettime};

/// The steps of each loop, on top of those of its setup.
const LOOP_STEPS: u64 = 3_000_000;

/// A host whose commands take no time, and reply with their last argument.
struct Echo;

impl Host for Echo {
    fn call(&mut self, command: &[&[u8]]) -> (Reply, u64) {
        (Reply::Bulk(command[command.len() - 1].to_vec()), 0)
    }
}

fn processor_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("the time is not negative")
}

/// Runs `source` for at most `steps`. Returns the time, the steps taken and the reply.
fn run(source: &str, steps: u64) -> (Duration, u64, String) {
    let script = Script::compile(source.as_bytes(), Dialect::Two).expect(source);
    let mut input = ScriptInput::<&str>::new(&[], &[], 1);
    input.steps = steps;

    let start = processor_time();
    let result = script.run(input, &mut Echo);
    (processor_time().saturating_sub(start), result.steps, format!("{:?}", result.reply))
}

#[expect(clippy::cast_precision_loss, reason = "the result is printed with one decimal")]
fn main() {
    let filter = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let mut setup = "";
    let mut setup_cost = (Duration::ZERO, 0);

    // A line that is indented is the body of a loop. Any other line is the setup of those below it.
    for line in include_str!("loops.txt").lines() {
        let Some(body) = line.strip_prefix("  ") else {
            let (time, steps, _) = run(line, u64::MAX);
            (setup, setup_cost) = (line, (time, steps));
            continue;
        };
        if filter.as_ref().is_some_and(|filter| !body.contains(filter)) {
            continue;
        }

        let (setup_time, setup_steps) = setup_cost;
        let source = format!("{setup} local x for i = 1, 1e9 do {body} end");
        let (time, steps, reply) = run(&source, setup_steps + LOOP_STEPS.max(2 * setup_steps));
        let nanos = time.saturating_sub(setup_time).as_nanos() as f64;
        let remark = if reply == "Err(Steps)" { "" } else { &reply };
        println!("{:6.1}  {body} {remark}", nanos / steps.saturating_sub(setup_steps) as f64);
    }
}
