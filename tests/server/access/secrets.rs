//! Passwords and data must not leak into files and logs, and failed logins must be recorded.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use oarlock_processes::Process;

use super::assert_done;
use super::secured::{Node, serve_line};
use crate::support::processes::{info_number, oarlock, redis_at};

#[test]
fn a_refused_password_reaches_no_file_and_only_the_owner_may_read_the_files() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("node");
    fs::create_dir(&data).unwrap();
    fs::set_permissions(&data, Permissions::from_mode(0o755)).unwrap();
    let node = Node::start(dir.path(), "");
    let mut redis = redis_at(&node.addr);
    let mut set = |words: &[&str]| redis::cmd("CONFIG").arg("SET").arg(words).exec(&mut redis);
    set(&["maxmemory", "123456789"]).unwrap();
    for words in [
        &["requirepass", "hush-hush"][..],
        &["maxmemory", "0", "requirepas", "a", "hush-hush", "b"],
    ] {
        assert!(set(words).unwrap_err().to_string().contains("CONFIG SET - 'requirepas"));
    }
    redis::cmd("ACL").arg(&["SETUSER", ">hush-hush", "on"]).exec(&mut redis).unwrap_err();
    redis::cmd("ACL").arg(&["SETUSER", ">odd", "on", ">hush-hush"]).exec(&mut redis).unwrap();
    drop(node);

    let files: Vec<_> = fs::read_dir(&data).unwrap().map(|entry| entry.unwrap().path()).collect();
    let is_stored = |word: &[u8]| {
        files.iter().any(|it| fs::read(it).unwrap().windows(word.len()).any(|it| it == word))
    };
    assert!(is_stored(b"123456789") && !is_stored(b"hush-hush"));
    assert_eq!(data.metadata().unwrap().permissions().mode() & 0o777, 0o750);
    for file in &files {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{file:?}");
    }
}

#[test]
fn failed_logins_are_counted_and_logged_without_what_was_typed() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::start(dir.path(), "");
    assert_done(&node.tool("put k v"));
    let mut redis = redis_at(&node.addr);
    for _ in 0..30 {
        redis::cmd("AUTH").arg(&["hush-hush", "shop"]).exec(&mut redis).unwrap_err();
    }

    assert_eq!(info_number(&mut redis, "acl_access_denied_auth"), Some(30));
    node.wait_for_log("wrong user or password");
    let log = node.log();
    assert!(
        log.matches("wrong user or password").count() < 10 && !log.contains("hush-hush"),
        "{log}"
    );
}

#[test]
fn a_node_names_a_variable_that_it_ignores_and_a_blank_in_its_password() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("password");
    fs::write(&file, "word \n").unwrap();
    let (line, _) = serve_line(dir.path(), &format!("--password-file {}", file.display()));
    let mut serve = oarlock(line.split_whitespace());
    serve.envs([
        ("OARLOCK_PASSWORD", "word"),
        ("OARLOCK_SECRET", "5e"),
        ("OARLOCK_LOG_LEVEL", "INFO"),
    ]);

    let process = Process::start(&mut serve, dir.path().join("log")).unwrap();
    process.log().wait_for("serves clients on");
    let log = process.log().text();
    let said = ["part of the password", "OARLOCK_SECRET is set", "OARLOCK_PASSWORD"]
        .map(|it| log.contains(it));
    assert_eq!(said, [true, true, false], "{log}");
}
