//! The rules of [`Dialect::One`](crate::Dialect::One).
//!
//! Existing Raft logs contain scripts of this dialect, and must replay with the same results, so nothing here may
//! change. The dialect also has its own allocator, in `vm/heap/size_classes.rs`.

use super::rules::{Costs, Memory, Numbers, Rules};
use crate::elementary;
use crate::number::{self, LUA_DIGITS};

/// Enough significant digits to tell any two doubles apart.
const EXACT_DIGITS: i32 = 17;

pub(super) static RULES: Rules = Rules {
    memory: Memory::SizeClasses,
    hashes_all_bytes: false,
    edits_arrays_in_place: false,
    follows_redis_in_edge_cases: false,
    has_valkey_names: false,
    vararg_parameters_max: 5,
    numbers: Numbers {
        argument_text: |number| number::print(number, EXACT_DIGITS),
        reply_text: |number| number::print(number, EXACT_DIGITS),
        lua_text: |number| number::print(number, LUA_DIGITS),
        pow: elementary::pow,
        folded_pow: elementary::system_pow,
        exp: elementary::exp,
        log: elementary::log,
        log10: elementary::log10,
    },
    costs: Costs {
        compile: compile_steps,
        start: |start| start.compile_steps,
        code_scan: |source_bytes, _| source_bytes / 4,
        bytes_allocated_per_step: 32,
        bytes_joined_per_step: 64,
        predicts_resize: false,
        far_access: 0,
        power: 10,
        power_function: 0,
        json_bytes_per_step: 1,
        json_detail: 0,
        string_argument: 30,
    },
};

/// The cost of compiling, estimated by counting words, including those in strings and comments.
fn compile_steps(source: &[u8]) -> usize {
    const STEPS_PER_BYTE: usize = 2;
    const JUMPS_WALKED_PER_STEP: usize = 8;
    const NAMES_COMPARED_PER_STEP: usize = 32;

    let mut names = 0;
    let mut jumps = 0;
    // Each comma may declare another local variable or parameter.
    let mut locals = memchr::memchr_iter(b',', source).count();
    for token in source.split(|byte| !byte.is_ascii_alphanumeric() && *byte != b'_') {
        match token {
            b"" => {}
            b"or" | b"and" | b"else" | b"elseif" | b"break" => jumps += 1,
            b"local" | b"function" | b"for" => locals += 2,
            _ => names += 1,
        }
    }

    STEPS_PER_BYTE * source.len()
        + jumps * jumps / JUMPS_WALKED_PER_STEP
        + names * locals / NAMES_COMPARED_PER_STEP
}
