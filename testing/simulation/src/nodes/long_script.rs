//! A script that takes much virtual time, and almost no real time.
//!
//! The store counts a script's work in *steps*, and the simulation charges virtual time for each step. Arithmetic on a
//! string costs steps in proportion to the string's length, because Lua may have to parse the whole string as a number.
//! This script uses a long string whose first byte is already invalid, so it is charged many steps for very little real
//! work.

use std::time::Duration;

use oarlock_cli::resp::Command;

use super::plan::Plan;

const SCRIPT: &str = "local text = string.rep(string.rep('x', 200), 200) \
                      local addend = setmetatable({}, {__add = function() end}) \
                      for _ = 1, tonumber(ARGV[1]) do local _ = text + addend end \
                      return redis.call('SET', KEYS[1], 'script')";

/// The approximate cost of one iteration of the script's loop, in steps. The real cost is a few steps higher.
const STEPS_PER_ROUND: u32 = 10_000;

/// The fewest iterations that make the script a *slow command*. Such a command exceeds the small work budget of its
/// first attempt. It must then wait for the slow-command slot, which admits one slow command at a time.
const ROUNDS_MIN: u32 = 26;

/// The most iterations that the default of `script-max-steps` allows.
const ROUNDS_MAX: u32 = 2900;

pub(super) struct LongScript {
    /// It sets its key to `script` after computing.
    pub(super) command: Command,
    /// It computes for at least this long.
    pub(super) time: Duration,
}

impl LongScript {
    /// Builds an `EVAL` command on `key` that runs for about `time` on the CPUs of `plan`. The duration is adjusted if
    /// necessary, so that the script counts as a slow command but stays within `script-max-steps`.
    pub(super) fn new(plan: &Plan, time: Duration, key: &str) -> Self {
        let round_time = plan.step_time() * STEPS_PER_ROUND;
        let rounds = (time.as_nanos() / round_time.as_nanos()) as u32;
        let rounds = rounds.clamp(ROUNDS_MIN, ROUNDS_MAX);
        let words = ["EVAL", SCRIPT, "1", key, &rounds.to_string()];
        Self { command: Command::new(&words.map(str::as_bytes)), time: round_time * rounds }
    }
}
