//! `oarlock init`: its files enable authentication and encryption on a node, and a later run
//! preserves keys and manual edits.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output};

use oarlock_processes::Process;

use super::{assert_denied, assert_done};
use crate::support::commands::query;
use crate::support::gateway::Gateway;
use crate::support::processes::{free_ports, oarlock, wait_for};

fn init(dir: &Path, flags: &str) -> Output {
    oarlock(["init"]).arg(dir).args(flags.split_whitespace()).output().unwrap()
}

fn read(dir: &Path, name: &str) -> String {
    fs::read_to_string(dir.join(name)).unwrap()
}

#[test]
fn a_node_with_the_generated_files_serves_only_its_users_and_accepts_an_additional_name() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("it's a $set up");
    assert_done(&init(&dir, "--members 127.0.0.1"));

    let ports = free_ports(4);
    let settings = read(&dir, "node/oarlock.toml")
        .replace("/etc/oarlock/members", "members")
        .replace("/etc/oarlock", dir.join("node").to_str().unwrap())
        .replace("/var/backups/oarlock", "backups")
        .replace(":26379", &format!(":{}", ports[2]))
        .replace(":7201", &format!(":{}", ports[3]));
    fs::write(root.path().join("oarlock.toml"), settings).unwrap();
    fs::write(root.path().join("members"), format!("127.0.0.1:{}", ports[0])).unwrap();
    fs::create_dir(root.path().join("backups")).unwrap();
    let mut serve = oarlock(["serve", "--stop-with-stdin", "--dir=data", "--config=oarlock.toml"]);
    serve.arg(format!("--client-addr=127.0.0.1:{}", ports[1])).current_dir(root.path());
    let _node = Process::start(&mut serve, root.path().join("log")).unwrap();

    let put = |host: &str, before: &str| {
        let script = format!(r#". ./admin.env; {before} "$0" put a b --addr {host}:{}"#, ports[1]);
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &script, env!("CARGO_BIN_EXE_oarlock")])
            .current_dir(&dir)
            .output()
            .unwrap()
    };
    wait_for("a write", || put("127.0.0.1", "").status.success().then_some(()));
    assert_done(&put("127.0.0.1", "OARLOCK_USER=app OARLOCK_PASSWORD_FILE=app.password"));
    assert_denied(&put("127.0.0.1", "unset OARLOCK_USER OARLOCK_PASSWORD_FILE;"), "password");
    assert_denied(&put("127.0.0.1", "unset OARLOCK_TLS_CA;"), "TLS");

    let settings = read(&dir, "gateway/gateway.toml")
        .replace("/etc/oarlock-gateway", dir.join("gateway").to_str().unwrap())
        .replace(":7001", &format!(":{}", ports[1]));
    fs::write(root.path().join("gateway.toml"), settings).unwrap();
    let gateway =
        Gateway::start(&[], &format!("--config {}", root.path().join("gateway.toml").display()));
    assert_eq!(query::<String>(&mut gateway.redis(), "GET a").unwrap(), "b");
    assert_eq!(query::<String>(&mut gateway.redis(), "ACL WHOAMI").unwrap(), "app");

    assert_denied(&put("127.0.0.2", ""), "certificate");
    assert_done(&init(&dir, "--tls-name 127.0.0.2"));
    wait_for("the new certificate", || put("127.0.0.2", "").status.success().then_some(()));
}

#[test]
fn a_later_run_keeps_keys_names_and_edits() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path();
    let secrets = ["ca.key", "admin.password", "node/secret", "node/node.key", "node/users.acl"];
    assert_done(&init(dir, "--members a --tls-name *.db.example"));
    let before = secrets.map(|name| read(dir, name));
    for name in secrets {
        assert_eq!(
            dir.join(name).metadata().unwrap().permissions().mode() & 0o777,
            0o600,
            "{name}"
        );
    }
    assert!(!read(dir, "node/users.acl").contains(read(dir, "admin.password").trim()));

    assert_done(&init(dir, "--members a,b,c"));
    let edited = read(dir, "node/oarlock.toml") + "zone = 'east'\n";
    assert!(edited.contains("\nexpect = 3\n"));
    fs::write(dir.join("node/oarlock.toml"), &edited).unwrap();

    let grown = init(dir, "--members b,c,d,e,f,g");
    let said = String::from_utf8([grown.stdout, grown.stderr].concat()).unwrap();
    for words in ["*.db.example, 127.0.0.1, a, b, c, d,", "a is no longer listed", "expect = 4"] {
        assert!(said.contains(words), "{words}: {said}");
    }
    assert_done(&init(dir, ""));
    assert_eq!(read(dir, "node/members"), "b\nc\nd\ne\nf\ng\n");
    assert!(read(dir, "gateway/gateway.toml").contains(r#"join = ["b:7001", "c:7001", "d:7001","#));
    assert_eq!(read(dir, "node/oarlock.toml"), edited);
    assert_eq!(secrets.map(|name| read(dir, name)), before);
}

#[test]
fn no_bootstrap_is_written_only_on_request_and_later_runs_keep_it() {
    let root = tempfile::tempdir().unwrap();
    let [strict, plain] = ["strict", "plain"].map(|name| root.path().join(name));
    let settings = |dir: &Path| read(dir, "node/oarlock.toml");
    let names_the_step =
        |output: Output| String::from_utf8(output.stdout).unwrap().contains("bootstrap --dir");

    assert!(!names_the_step(init(&plain, "--members a,b,c")));
    assert!(!settings(&plain).contains("no-bootstrap"));
    assert!(names_the_step(init(&strict, "--members a,b,c --no-bootstrap")));

    assert!(!names_the_step(init(&strict, "--members a,b,c,d,e,f")));
    assert!(settings(&strict).contains("\nno-bootstrap = true\n"));
    assert!(settings(&strict).contains("\nexpect = 4\n"));
    let warns =
        |output: &Output| String::from_utf8_lossy(&output.stderr).contains("--no-bootstrap");
    for is_added in [true, false] {
        let output = init(&plain, "--members a,b,c,d,e,f --no-bootstrap");
        assert_done(&output);
        assert_eq!(warns(&output), is_added);
        assert_eq!(settings(&plain), settings(&strict));
    }

    let output = init(&root.path().join("unlisted"), "--tls-name a --no-bootstrap");
    assert_done(&output);
    assert!(warns(&output));
}

#[test]
fn bootstrap_asks_for_the_data_directory_when_it_is_given_the_generated_files() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("setup");
    assert_done(&init(&dir, "--members a,b,c --no-bootstrap"));

    let settings = "holds a node's settings, not its data";
    for (name, problem) in [("", settings), ("node", settings), ("ca.crt", "is not a directory")] {
        let output = oarlock(["bootstrap", "--dir"]).arg(dir.join(name)).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && said.contains(problem), "{said}");
        assert!(said.trim_end().ends_with("as in `oarlock serve --dir`"), "{said}");
    }
}

#[test]
fn a_second_site_shares_keys_and_edits_but_counts_only_its_own_machines() {
    let root = tempfile::tempdir().unwrap();
    let [first, second] = ["first", "second"].map(|name| root.path().join(name));
    assert_done(&init(&first, "--members a,b,c,d,e,f"));
    let edited = read(&first, "node/oarlock.toml") + "s3-region = 'east'\n";
    fs::write(first.join("node/oarlock.toml"), &edited).unwrap();

    let from = |members: &str| format!("--from {} --members {members}", first.display());
    assert_denied(&init(&second, &from("a,x,y")), "belongs to the first site");
    assert_denied(&init(&first, &from("x,y,z")), "use a new directory");
    for _ in 0..2 {
        assert_done(&init(&second, &from("x,y,z")));
        assert_eq!(read(&second, "node/members"), "x\ny\nz\n");
        assert_eq!(read(&second, "node/oarlock.toml"), edited.replace("expect = 4", "expect = 3"));
    }
    assert!(read(&second, "gateway/gateway.toml").contains(r#"join = ["x:7001", "#));
    for name in ["ca.crt", "app.password", "node/secret", "node/users.acl"] {
        assert_eq!(read(&second, name), read(&first, name), "{name}");
    }
    assert_eq!(read(&first, "node/members"), "a\nb\nc\nd\ne\nf\n");
}

#[test]
fn wrong_lists_and_incomplete_directories_are_refused_without_a_change() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("setup");
    for flags in ["", "--members a,b,A", "--members a:7001", "--members 0.0.0.0", "--members a,,b"]
    {
        assert_eq!(init(&dir, flags).status.code(), Some(2), "{flags}");
        assert!(!dir.exists(), "{flags}");
    }

    assert_done(&init(&dir, "--members a,b,c"));
    let certificate = read(&dir, "node/node.crt");
    assert_denied(&init(&dir, "--no-tls"), "remove tls-cert");
    fs::copy(dir.join("node/node.key"), dir.join("ca.key")).unwrap();
    assert_denied(&init(&dir, ""), "not the one in ca.key");
    fs::write(dir.join("node/members"), "a # first\nb, c:7001\n").unwrap();
    assert_denied(&init(&dir, ""), "line 2: give the host without a port");
    fs::remove_file(dir.join("ca.key")).unwrap();
    assert_denied(&init(&dir, "--members a,b,c"), "lacks ca.key");
    assert_eq!(read(&dir, "node/node.crt"), certificate);
}
