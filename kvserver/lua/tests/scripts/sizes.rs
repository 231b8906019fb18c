//! Large scripts and large data work as they do in Redis, and are charged steps close to their real cost.

use oarlock_lua::{Exceeded, Reply, ScriptInput};

use crate::{CountingHost, answer, compile, run};

#[test]
fn freed_memory_is_reused_for_allocations_of_any_size() {
    for source in [
        "local s, p = '', ('x'):rep(65536) for i = 1, 64 do s = s .. p end",
        "for size = 1, 3 do local t, s = {}, ('x'):rep(size * 1e5) \
            for i = 1, 400 / size do t[i] = s .. i end end",
        "local t, s = {}, ('x'):rep(5000) for i = 1, 8000 do t[i] = s .. i end \
            t = nil s = s:rep(8000)",
    ] {
        assert_eq!(run(source).reply, Ok(Reply::Null), "{source}");
    }
}

#[test]
fn a_table_that_would_outgrow_the_memory_is_not_resized() {
    let source = "local s, t = ('x'):rep(60 * 2^20), {} for i = 1, 2^17 + 1 do t[i] = i end \
        redis.call('ping')";
    assert_eq!(run(source).reply, Err(Exceeded::Memory));
}

/// A job of about 1 KB. Its id is at a position that Lua's own string hash skips, so all jobs would have the same hash.
fn job(id: usize) -> String {
    format!("{{id: {}, body: {}}}", 100_000 + id, "x".repeat(1000))
}

#[test]
fn strings_that_differ_in_few_bytes_cost_no_more_than_others() {
    const JOBS: usize = 2000;
    const STEPS_PER_JOB_MAX: u64 = 1200;

    let jobs: Vec<String> = (0..JOBS).map(job).collect();
    for copy in [
        "job",
        "redis.call('echo', job)",
        "cjson.decode(cjson.encode{job})[1]",
        "cmsgpack.unpack(cmsgpack.pack(job))",
        "(job .. '.'):sub(1, -2)",
        "('%s'):format(job)",
    ] {
        let source = format!(
            "local ids = {{}} for id, job in ipairs(ARGV) do ids[job] = id end
            for id, job in ipairs(ARGV) do assert(ids[{copy}] == id) end"
        );
        let input = ScriptInput::new(&[], &jobs, 7);
        let result = compile(&source).unwrap().run(input, &mut CountingHost::default());
        assert_eq!(result.reply, Ok(Reply::Null), "{copy}");
        assert!(result.steps < JOBS as u64 * STEPS_PER_JOB_MAX, "{copy}: {}", result.steps);
    }
}

#[test]
fn a_long_literal_list_compiles() {
    for item in ["42,", "'ab',", "{x=1},", "true,"] {
        let len = 250_000 / item.len();
        assert_eq!(answer(&format!("return #{{{}}}", item.repeat(len))), len.to_string());
    }
}

#[test]
fn a_cached_script_pays_little_for_its_length() {
    let function = "do local function move(job, from, to) -- moves a job, or else does nothing
        if job and redis.call('exists', from) == 1 or to then return job, from, to end end end\n";
    let script = compile(&function.repeat(250)).unwrap();
    let steps = |is_cached| {
        let mut input = ScriptInput::<&str>::new(&[], &[], 7);
        input.is_cached = is_cached;
        script.run(input, &mut CountingHost::default()).steps
    };
    assert!(steps(false) > script.steps());
    assert!(steps(true) < script.steps() / 8, "{} of {}", steps(true), script.steps());
}

/// The script triggers a garbage collection between two nested calls: after the inner call has returned a variable
/// number of results, and before the outer call takes them. At that moment, only the function's lowest registers are in
/// use.
///
/// If the collection shrank the stack to those registers, the function would later write beyond the stack's end, and
/// corrupt the strings that `fill` has created.
#[test]
fn garbage_collection_does_not_shrink_the_stack_below_the_registers_of_a_function() {
    let names: Vec<String> = (0..190).map(|number| format!("v{number}")).collect();
    let names = names.join(", ");
    let source = format!(
        "local kept = {{}}
        local function fill() for i = 1, 2000 do kept[i] = ('x'):rep(20) .. i end end
        local {names} = fill(string.rep('x', 1e6))
        for i = 1, 2000 do assert(kept[i] == ('x'):rep(20) .. i) end"
    );
    assert_eq!(answer(&source), "nil");
}
