//! The command line of the model checker.

use std::process::Command;

fn checker(arguments: &[&str]) -> Command {
    let program = std::env::var_os("CARGO_BIN_EXE_oarlock-check").expect("cargo runs this test");
    let mut command = Command::new(program);
    command.args(arguments);
    command
}

#[test]
fn a_help_flag_in_any_position_prints_the_usage() {
    for arguments in [&["--help"][..], &["-h"], &["quick", "--help"], &["full", "-h", "name"]] {
        let output = checker(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}");
        assert!(output.stdout.starts_with(b"Usage:"), "{arguments:?}");
    }
}

#[cfg(not(feature = "mistakes"))]
#[test]
fn a_build_without_planted_bugs_refuses_to_activate_one() {
    let output = checker(&["quick"]).env("OARLOCK_MISTAKE", "CommitsOlderTerms").output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("--features mistakes"));
}
