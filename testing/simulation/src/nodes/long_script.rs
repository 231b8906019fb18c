//! A script that takes much virtual time, and almost no real time.
//!
//! A script takes virtual time in proportion to its steps. Arithmetic on a string is charged by the
//! string's length, because Lua may have to parse all of it. This script's string fails to parse at
//! its first byte, so the real cost is small.

use std::time::Duration;

use oarlock_cli::resp::Command;

use super::plan::Plan;

const SCRIPT: &str = "local text = string.rep(string.rep('x', 200), 200) \
                      local addend = setmetatable({}, {__add = function() end}) \
                      for _ = 1, tonumber(ARGV[1]) do local _ = text + addend end \
                      return redis.call('SET', KEYS[1], 'script')";

/// One iteration of the loop takes a few steps more than this.
const STEPS_PER_ROUND: u32 = 10_000;

/// The fewest iterations with which the script exceeds its fast attempt, and so must wait for the
/// slow-command slot.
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
    /// A slow command that computes for as near to `time` as the nodes of `plan` allow.
    pub(super) fn new(plan: &Plan, time: Duration, key: &str) -> Self {
        let round_time = plan.step_time() * STEPS_PER_ROUND;
        let rounds = (time.as_nanos() / round_time.as_nanos()) as u32;
        let rounds = rounds.clamp(ROUNDS_MIN, ROUNDS_MAX);
        let words = ["EVAL", SCRIPT, "1", key, &rounds.to_string()];
        Self { command: Command::new(&words.map(str::as_bytes)), time: round_time * rounds }
    }
}
