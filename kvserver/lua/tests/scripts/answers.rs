//! The replies of scripts, and the sandbox.

use crate::{answer, compile, run_for};

/// `answers.txt` and `corners.txt` consist of pairs of lines: a script, and the reply that Redis 7.2.11 gives for it.
#[test]
fn scripts_answer_as_in_redis() {
    let lines: Vec<_> =
        include_str!("answers.txt").lines().chain(include_str!("corners.txt").lines()).collect();
    let differs = |pair: &[&str]| {
        let ours = answer(pair[0]);
        (ours != pair[1].trim_start()).then(|| format!("{}\n{}\n  {ours}", pair[0], pair[1]))
    };
    let wrong: Vec<_> = lines.chunks(2).filter_map(differs).collect();
    assert!(wrong.is_empty(), "script, Redis's answer, ours:\n{}", wrong.join("\n"));
}

#[test]
fn special_tables_are_converted_to_resp3_reply_types() {
    assert_eq!(
        answer("redis.setresp(3) return {false, {double = 0.5}, {set = {[1] = 1}}, {map = {2}}}"),
        "[Boolean(false) Double(\"0.5\") Set([Integer(1)]) Map([(Integer(1), Integer(2))])]"
    );
}

#[test]
fn the_shebang_declares_whether_a_script_writes() {
    let writes = |source: &str| compile(source).map(|script| script.declares_writes());
    assert_eq!(writes("return"), Ok(None));
    assert_eq!(writes("#!lua flags=\nreturn"), Ok(Some(true)));
    assert_eq!(writes("#!lua flags=allow-oom,no-writes\nreturn"), Ok(Some(false)));
    assert_eq!(writes("#!lua flags=x\n"), Err("ERR Unexpected flag in script shebang: x".into()));
    assert!(answer("#!lua\nerror('x')").starts_with("-ERR user_script:2: x"));
}

#[test]
fn scripts_cannot_use_files_bytecode_or_finalizers() {
    for name in ["io", "debug", "require", "dofile", "loadfile", "print", "newproxy"] {
        assert_eq!(answer(&format!("return type(rawget(_G, '{name}'))")), "<nil>");
    }
    assert_eq!(answer("return {(next(os)), (next(os, 'clock'))}"), "[<clock>]");
    assert_eq!(
        answer("return select(2, loadstring(string.dump(function() end)))"),
        "<bytecode is not accepted>"
    );
    assert!(answer("\x1bLua").ends_with("bytecode is not accepted"));
}

#[test]
fn no_library_function_panics_on_odd_arguments() {
    let first_seed = match std::env::var("OARLOCK_SEED") {
        Ok(seed) => seed.parse().unwrap(),
        Err(_) => fastrand::u32(..1 << 30),
    };
    println!("OARLOCK_SEED={first_seed}");

    for seed in first_seed..first_seed + 100 {
        let source = format!("math.randomseed({seed}) {}", include_str!("odd_arguments.lua"));
        let first = run_for(200_000, &source);
        assert!(first.0.reply.is_err(), "only a limit can end this script: {first:?}");
        assert_eq!(first, run_for(200_000, &source));
    }
}
