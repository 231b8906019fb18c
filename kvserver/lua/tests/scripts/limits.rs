//! No script runs for long, takes much memory or overflows the thread's stack.

use std::thread;

use oarlock_lua::{Exceeded, SOURCE_BYTES_MAX};

use crate::{answer, run, run_for};

#[test]
fn a_script_cannot_catch_the_step_limit() {
    for catch in [
        "pcall(spin)",
        "xpcall(spin, spin)",
        "xpcall(error, spin)",
        "coroutine.resume(coroutine.create(spin))",
        "pcall(coroutine.wrap(function() pcall(spin) spin() end))",
        "pcall(table.sort, {1, 2}, spin)",
        "pcall(string.gsub, 'a', 'a', spin)",
        "pcall(load, spin)",
        "pcall(string.find, ('a'):rep(99), ('a*'):rep(30) .. 'b')",
        "pcall(table.insert, {}, -2^31, 1)",
    ] {
        let source =
            format!("local function spin() while true do end end {catch} redis.call('ping')");
        let (result, commands) = run_for(100_000, &source);
        assert_eq!(result.reply, Err(Exceeded::Steps), "{catch}");
        assert_eq!(commands, 0, "{catch}");
    }
}

#[test]
fn a_script_cannot_catch_the_memory_limit() {
    for greedy in [
        "string.rep('x', 2^31)",
        "while true do s = s .. s end",
        "local t = {} for i = 1, 99 do t[i] = s .. i end",
        "local t = {} for i = 1, 99 do t[i] = s end table.concat(t)",
        "s:gsub('', s)",
    ] {
        let source = format!("local s = ('x'):rep(2^20) pcall(function() {greedy} end) return 1");
        assert_eq!(run(&source).reply, Err(Exceeded::Memory), "{greedy}");
    }
    assert!(run("local t = {('x'):rep(2^20)} t[2] = t t[3] = t return t").reply.is_err());
}

#[test]
fn garbage_does_not_count_as_memory() {
    assert_eq!(
        answer("local s = ('x'):rep(1e5) for i = 1, 1000 do s = s .. 'x' end return #s"),
        "101000"
    );
}

/// Sets up two long strings that differ only at the end.
const LONG: &str = "local s = ('1'):rep(2e5) local t = s .. '1'";

/// Sets up a large table whose slots are all empty.
const EMPTIED: &str =
    "local t = {} for i = 1, 2^14 do t[i] = 1 end for i = 1, 2^14 do t[i] = nil end";

/// Sets up a table whose keys all collide. Lua hashes a number by the sum of its halves.
const SAME_NUMBER_HASH: &str = "local function key(i) return (struct.unpack('d', struct.pack('II', 1e6 - i, 2^30 + i))) end
    local t, k = {}, key(0) for i = 1, 1200 do t[key(i)] = 1 end local u = setmetatable({}, {__index = t})";

#[test]
fn one_instruction_or_call_pays_for_all_its_work() {
    for (setup, work) in [
        (LONG, "x = s < t"),
        (LONG, "x = s .. '1'"),
        (LONG, "x = s + 1"),
        (LONG, "for i = s, 0 do end"),
        (LONG, "math.floor(s)"),
        (LONG, "t:sub(2)"),
        (LONG, "s:find('2', 1, true)"),
        (LONG, "s:upper()"),
        (LONG, "s:format()"),
        (LONG, "loadstring(s)"),
        (LONG, "cjson.decode(s)"),
        (LONG, "redis.sha1hex(s)"),
        (LONG, "redis.call('get', s)"),
        (EMPTIED, "next(t)"),
        (EMPTIED, "collectgarbage()"),
        (
            "local t = {} for i = 1, 2^14 do t[i] = 1 end",
            "t[-i] = 1 t[-i * 99] = 1 t[-i] = nil t[-i * 99] = nil",
        ),
        (SAME_NUMBER_HASH, "x = t[k]"),
        (SAME_NUMBER_HASH, "x = u[k]"),
        (SAME_NUMBER_HASH, "rawget(t, k)"),
    ] {
        let steps =
            |rounds| run(&format!("{setup} local x for i = 1, {rounds} do {work} end")).steps;
        let steps_per_round = (steps(9) - steps(1)) / 8;
        assert!(steps_per_round > 1000, "{work} costs only {steps_per_round} steps");
    }
}

#[test]
fn deep_recursion_is_an_error_within_a_mebibyte_of_stack() {
    let deep = "local deep = {} for i = 1, 2000 do deep = {deep} end cjson.encode_max_depth(1e9) cjson.decode_max_depth(1e9)
        local function leaves() pcall(cjson.encode, deep) pcall(cjson.decode, ('['):rep(2000))
            pcall(cmsgpack.unpack, ('\\145'):rep(2000)) pcall(string.find, '', ('a?'):rep(2000)) loadstring(('('):rep(2000)) end";
    let check = move || {
        for again in [
            "f()",
            "assert(pcall(f))",
            "string.gsub('a', 'a', f)",
            "table.sort({1, 2}, f)",
            "coroutine.wrap(f)()",
            "tostring(setmetatable({}, {__tostring = f}))",
            "local _ = setmetatable({}, {__index = f}).x",
        ] {
            let source = format!(
                "{deep} local n = 0 local function f() n = n + 1 if n == 190 then leaves() end {again} end f()"
            );
            assert!(answer(&source).contains("stack overflow"), "{again}");
        }
        assert!(
            answer("local t = {} t[1] = t return t").contains("[-ERR reached lua stack limit]")
        );
    };
    thread::Builder::new().stack_size(1 << 20).spawn(check).unwrap().join().unwrap();
}

#[test]
fn sources_that_would_take_long_to_compile_are_refused() {
    assert!(answer(&" ".repeat(SOURCE_BYTES_MAX + 1)).contains("exceeds 262144 bytes"));
    assert!(answer(&format!("return a{}", " or a".repeat(50_000))).ends_with("too complex"));
}
