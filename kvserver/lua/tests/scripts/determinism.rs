//! A run depends only on its script and its input.

use std::thread;

use oarlock_lua::{Dialect, STEPS_MAX, Script, ScriptInput, sha1_hex};

use crate::{CountingHost, answer, run, run_for, run_in, show};

/// A script whose reply exposes everything that could differ between two Lua states: addresses, key order, collected
/// garbage, the clock, random numbers and settings. Do not edit it, because the expected hashes below depend on its
/// exact text.
const PROBE: &str = "
    local seen, by_object, weak = {}, {}, setmetatable({}, {__mode = 'k'})
    for i = 1, 3000 do
        local key = ({{}, function() end, coroutine.create(function() end)})[i % 3 + 1]
        weak[key] = i
        if i % 50 == 0 then by_object[key] = i by_object[i / 50] = i by_object[next(by_object)] = nil end
    end
    for key, i in pairs(by_object) do seen[#seen + 1] = tostring(key) .. i end
    for _, i in pairs(weak) do seen[#seen + 1] = i end
    for name, value in pairs(_G) do seen[#seen + 1] = name .. tostring(value) end
    return {seen, #by_object, gcinfo(), os.clock() * 1e9, collectgarbage('count') * 1024, math.random(1e9), cjson.encode(1 / 3),
        type(redis.call('get', 'k')), struct.pack('ddd', ARGV[2] ^ 0.3, math.exp(0.7), math.sin(1e9))}";

#[test]
fn earlier_scripts_do_not_affect_a_run() {
    let new = run(PROBE);
    let used = thread::spawn(|| {
        for source in [
            PROBE,
            "math.randomseed(1) redis.setresp(3) cjson.encode_number_precision(2)",
            "KEYS.left = 1 ARGV[2] = 5 setfenv(0, {}) setfenv(1, {})",
            "local t = {} for i = 1, 1e9 do t[i] = ('\\255'):rep(i) end",
            "local function f() return 1 + f() end f()",
            "coroutine.wrap(function() while true do local x = 2 ^ #KEYS end end)()",
        ] {
            run_for(1_000_000, source);
        }
        run(PROBE)
    });
    assert_eq!(used.join().unwrap(), new);
}

/// Returns a hash of the reply of [`PROBE`], and the total steps that it and all scripts in `answers` take in this
/// `dialect`.
fn fingerprint(dialect: Dialect, answers: &str) -> (String, u64) {
    let run = |source| run_in(dialect, STEPS_MAX, source).0;
    let probe = run(PROBE);
    let sources = answers.lines().step_by(2);
    let compiled = sources.filter(|source| Script::compile(source.as_bytes(), dialect).is_ok());
    let steps = compiled.map(|source| run(source).steps).sum::<u64>() + probe.steps;
    (sha1_hex(show(&probe.reply.unwrap()).as_bytes())[..16].to_owned(), steps)
}

/// If this test fails, this build is incompatible with a release: the two can get different results from the same Raft
/// log.
#[test]
fn addresses_and_costs_are_the_same_in_every_build() {
    let answers = include_str!("answers.txt");
    assert_eq!(fingerprint(Dialect::One, answers), ("d8150e5be232e024".into(), 702_259));

    let answers = [answers, include_str!("corners.txt")].concat();
    assert_eq!(fingerprint(Dialect::Two, &answers), ("f2c3fec3c95aca70".into(), 788_143));
}

#[test]
fn the_first_dialect_keeps_its_answers_and_its_limits() {
    let run = |source: &str| {
        let script = Script::new(source.as_bytes())?;
        let input = ScriptInput::<&str>::new(&[], &[], 7);
        let result = script.run(input, &mut CountingHost::default());
        Ok((result.reply, result.steps))
    };
    let answers = include_str!("corners.txt").lines().step_by(2).chain([
        "local s, p = '', ('x'):rep(65536) for i = 1, 64 do s = s .. p end return #s",
        "local t = {} for i = 1, 2000 do t[i] = ('x'):rep(1000) .. 1000 + i .. '.' end",
    ]);
    let results: Vec<Result<_, String>> = answers.map(run).collect();

    // The hash is that of version 0.1.0.
    assert_eq!(&sha1_hex(format!("{results:?}").as_bytes())[..16], "2c0a9318d8085ca8");
}

#[test]
fn random_numbers_follow_from_the_seed() {
    let script = Script::new(b"return math.random(1e9)").unwrap();
    let draw = |seed| {
        let input = ScriptInput::<&str>::new(&[], &[], seed);
        script.run(input, &mut CountingHost::default())
    };
    assert_eq!(draw(1), draw(1));
    assert_ne!(draw(1), draw(2));
}

#[test]
fn the_power_operator_does_not_use_the_c_library() {
    let source = "for i = 1, 2000 do assert((i / 7) ^ '0.3' == math.pow(i / 7, 0.3)) end";
    assert_eq!(answer(source), "nil");
}
