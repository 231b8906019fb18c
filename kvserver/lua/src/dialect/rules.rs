//! Everything in which dialects differ, with the values of the newest one.
//!
//! Other code must read a field of `Rules`, and never compare `Dialect` values. To change a script's behaviour or cost,
//! add a field here. Then set that field to the old value in the file of each released dialect.

use crate::{number, power, source};

/// The behaviour, costs and limits of one dialect.
#[expect(clippy::struct_excessive_bools, reason = "each is one difference between dialects")]
pub(crate) struct Rules {
    pub(crate) memory: Memory,
    /// Whether long strings get a hash of all their bytes. Lua's own hash skips some bytes, which causes collisions
    /// (see `vm/strings.rs`).
    pub(crate) hashes_all_bytes: bool,
    /// Whether `table.sort`, `insert` and `remove` work on a table's array part directly.
    pub(crate) edits_arrays_in_place: bool,
    /// Whether the libraries handle certain edge cases as Redis 7.2 does. The edge cases are described where this field
    /// is read.
    pub(crate) follows_redis_in_edge_cases: bool,
    /// Whether the library `redis` is also called `server`, and has the constants of Valkey.
    pub(crate) has_valkey_names: bool,
    /// The most parameters that a function may have before `...`.
    pub(crate) vararg_parameters_max: u8,
    pub(crate) numbers: Numbers,
    pub(crate) costs: Costs,
}

/// Which allocator manages the heap, and what triggers garbage collection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Memory {
    /// The allocator is `vm/heap/blocks.rs`, and `vm/memory.rs` triggers collections.
    Blocks,
    /// The allocator is `vm/heap/size_classes.rs`, and Lua triggers collections itself.
    SizeClasses,
}

/// How numbers are computed and written.
pub(crate) struct Numbers {
    /// The text of a command's argument.
    pub(crate) argument_text: fn(f64) -> String,
    /// The text of the reply `{double = ...}`.
    pub(crate) reply_text: fn(f64) -> String,
    /// The result of `tostring`.
    pub(crate) lua_text: fn(f64) -> String,
    pub(crate) pow: fn(f64, f64) -> f64,
    /// Computes `^` of two literals, which Lua's compiler evaluates by constant folding.
    pub(crate) folded_pow: fn(f64, f64) -> f64,
    pub(crate) exp: fn(f64) -> f64,
    pub(crate) log: fn(f64) -> f64,
    pub(crate) log10: fn(f64) -> f64,
}

/// The costs that differ between dialects, in steps.
pub(crate) struct Costs {
    /// Compiling a source.
    pub(crate) compile: fn(&[u8]) -> usize,
    /// Beginning a run.
    pub(crate) start: fn(&RunStart) -> u64,
    /// Computes the cost of scanning a function's bytecode once, as Lua does to find a variable's name for an error
    /// message. The arguments are the length of the source, and the number of instructions in its longest function.
    pub(crate) code_scan: fn(usize, usize) -> usize,
    /// The allocated bytes that cost one step. It must be a power of two.
    pub(crate) bytes_allocated_per_step: usize,
    /// How many bytes one step pays for when pieces are concatenated into a new string.
    pub(crate) bytes_joined_per_step: usize,
    /// Whether the cost of inserting a table key is based on an exact prediction of whether Lua will resize the table
    /// (`vm/resize.rs`). Otherwise every insertion is charged for a search for a free slot.
    pub(crate) predicts_resize: bool,
    /// The extra cost of accessing a large table far away from the previously accessed slot. Such an access probably
    /// misses the processor's cache.
    pub(crate) far_access: usize,
    /// The operator `^`.
    pub(crate) power: usize,
    /// `math.pow`, `exp`, `log` and `log10`, on top of the call.
    pub(crate) power_function: usize,
    /// The costs of `cjson.decode`. One step pays for `json_bytes_per_step` bytes of input. In addition, each string,
    /// each escape and each byte of an unquoted literal costs `json_detail` steps.
    pub(crate) json_bytes_per_step: usize,
    pub(crate) json_detail: usize,
    /// The cost of passing a string argument to `redis.call`, in addition to the cost of its bytes.
    ///
    /// The newest dialect has a low value for compatibility. A script that calls commands in a loop, and stayed within
    /// the step limit in `Dialect::One`, must still stay within it.
    pub(crate) string_argument: usize,
}

/// The inputs for computing the cost of starting a run.
pub(crate) struct RunStart {
    pub(crate) compile_steps: u64,
    pub(crate) image_bytes: usize,
    /// See [`ScriptInput::is_cached`](crate::ScriptInput::is_cached).
    pub(crate) is_cached: bool,
    /// Whether the run calls a function of a library. `compile_steps` is then the cost of loading
    /// that library.
    pub(crate) is_function: bool,
}

pub(super) static RULES: Rules = LATEST;

pub(super) const LATEST: Rules = Rules {
    memory: Memory::Blocks,
    hashes_all_bytes: true,
    edits_arrays_in_place: true,
    follows_redis_in_edge_cases: true,
    has_valkey_names: true,
    vararg_parameters_max: u8::MAX,
    numbers: Numbers {
        argument_text: number::argument_text,
        reply_text: number::reply_text,
        lua_text: number::lua_text,
        pow: power::pow,
        folded_pow: power::pow,
        exp: power::exp,
        log: power::log,
        log10: power::log10,
    },
    costs: Costs {
        compile: source::compile_steps,
        start: start_steps,
        code_scan: |_, instructions| instructions / 2,
        bytes_allocated_per_step: 256,
        bytes_joined_per_step: 256,
        predicts_resize: true,
        far_access: 16,
        power: power::POWER_STEPS,
        power_function: power::POWER_STEPS,
        json_bytes_per_step: 16,
        json_detail: 1,
        string_argument: 18,
    },
};

/// The cost in steps of starting a run. It covers restoring the script's image (the saved heap), and compiling the
/// script.
///
/// A script with `is_cached` gets a discount on compiling, because it has to be recompiled only after a restart, or
/// after its image has been evicted. It still pays a sixteenth of the compile cost, so that its running time stays
/// bounded by its cost even if every run recompiles it. The discount is capped at about the cost of compiling the
/// longest allowed script or, for a function, the longest allowed library.
fn start_steps(start: &RunStart) -> u64 {
    const BYTES_RESTORED_PER_STEP: usize = 256;
    const CACHED_SHARE: u64 = 16;
    const DISCOUNT_STEPS_MAX: u64 = 500_000;
    const FUNCTION_DISCOUNT_STEPS_MAX: u64 = 2_000_000;

    let discount = start.compile_steps - start.compile_steps / CACHED_SHARE;
    let discount = match start {
        RunStart { is_cached: false, .. } => 0,
        RunStart { is_function: true, .. } => discount.min(FUNCTION_DISCOUNT_STEPS_MAX),
        _ => discount.min(DISCOUNT_STEPS_MAX),
    };
    (start.image_bytes / BYTES_RESTORED_PER_STEP) as u64 + start.compile_steps - discount
}
