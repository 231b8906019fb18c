//! Settings from the command line, the environment and a file, and the errors that they get.

use clap::Args as _;

use super::*;
use crate::cmd::serve::Args;

/// The arguments that are added to `flags`, with these variables and a file of these bytes.
fn added(flags: &str, variables: &[(&str, &str)], file: &[u8]) -> Result<String, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("node.toml");
    std::fs::write(&path, file).unwrap();

    let cli = Command::new("oarlock").subcommand(Args::augment_args(Command::new("serve")));
    let mut arguments: Vec<OsString> = vec!["oarlock".into(), "serve".into(), "--config".into()];
    arguments.push(path.into());
    arguments.extend(flags.split_whitespace().map(OsString::from));
    let environment = variables.iter().map(|&(name, value)| (name.into(), value.into())).collect();

    let all = complete_from(&cli, arguments.clone(), &environment)?;
    Ok(all[arguments.len()..].join(" ".as_ref()).into_string().unwrap())
}

#[test]
fn flags_override_variables_and_variables_override_the_file() {
    let variables =
        [("OARLOCK_DIR", "b"), ("OARLOCK_MEMORY", "1G"), ("OARLOCK_NO_BOOTSTRAP", "no")];
    let file = b"dir = 'c'\nmemory = '2G'\ncluster-id = 3\nno-bootstrap = true";
    assert_eq!(added("--dir=a", &variables, file).unwrap(), "--memory=1G --cluster-id=3");
    assert_eq!(added("--id 1", &[("OARLOCK_MEMBERS", "a,b")], b"").unwrap(), "");
    assert_eq!(added("--ignore-environment", &variables, b"").unwrap(), "");
}

#[test]
fn a_removed_variable_that_forbade_a_bootstrap_is_not_ignored() {
    let error = added("", &[("OARLOCK_FOUNDED", "true")], b"").unwrap_err();
    assert!(error.contains("OARLOCK_NO_BOOTSTRAP"), "{error}");
}

#[test]
fn variables_of_other_programs_are_not_read_as_settings() {
    let names = ["PORT", "SERVICE_HOST", "PEER_PORT", "SEED", "ADDR", "USER", "STOP_WITH_STDIN"];
    let names = names.map(|name| format!("OARLOCK_{name}"));
    let mut variables: Vec<_> = names.iter().map(|name| (name.as_str(), "1")).collect();
    variables.extend([("OARLOCK_DIR", ""), ("OARLOCK_PEER", "1=a:1, 2=b:1")]);
    assert_eq!(added("", &variables, b"").unwrap(), "--peer=1=a:1 --peer=2=b:1");
}

#[test]
fn a_file_is_read_as_editors_save_it() {
    let plain = "# nœud\nDIR = \"d\"\nmembers = [\"a\", \"b\"]\n[segment]\nbytes = 65_536";
    let utf16 = |unit: fn(u16) -> [u8; 2], text: &str| text.encode_utf16().flat_map(unit).collect();
    let files: [Vec<u8>; 5] = [
        plain.into(),
        format!("\u{feff}{}\r\n", plain.replace('\n', "\r\n")).into(),
        utf16(u16::to_le_bytes, &format!("\u{feff}{plain}")),
        utf16(u16::to_be_bytes, &format!("\u{feff}{plain}")),
        "dir = 'd'\nmembers = ['a', 'b']\nsegment_bytes = 0x10000".into(),
    ];
    for file in files {
        let expected = "--dir=d --members=a --members=b --segment-bytes=65536";
        assert_eq!(added("", &[], &file).as_deref(), Ok(expected), "{file:?}");
    }
}

#[test]
fn an_invalid_setting_is_reported_with_its_line_and_a_fix() {
    for (file, expected) in [
        ("\nmembrs = 'a'", "node.toml:2: there is no setting membrs; the nearest is members"),
        ("requirepass = 'a'", "node.toml:1: requirepass is a Redis setting; put the password"),
        ("data_dir = 'a'", "the nearest is dir"),
        ("\n\ndir = /var/lib", "node.toml:3: "),
        ("dir = /var/lib", "with text in straight quotes"),
        ("id = 1\ndir = “d”", "node.toml:2: "),
        ("dir = ['a', 'b']", "node.toml:1: dir takes one value"),
        (
            "\npeer-addr = 'a'",
            "node.toml:2: peer-addr cannot be \"a\": \"a\" is not a valid address",
        ),
        ("no-bootstrap = 'perhaps'", "true or false"),
        ("id = 1\nmembers = 'a,b'", "node.toml:2: members cannot be combined with id"),
        ("\ntls-cert = 'a'", "node.toml:2: tls-cert needs tls-key; add"),
        ("dir = 'a'\n[tls]\nkey = 'a'", "node.toml:3: tls-key needs tls-cert; add"),
        (
            "tls-cert = 'a'\ntls-key = 'a'\ntls-auth-clients = 'yes'",
            ":3: tls-auth-clients needs tls-ca",
        ),
        ("\nunix-socket-mode = 0o660", "node.toml:2: unix-socket-mode takes three octal digits"),
        ("unix_socket_mode = 0660", "unix-socket-mode = 660"),
        ("backup-keep = 3", "node.toml:1: backup-keep needs backup-dir"),
        ("expect = 3", "node.toml:1: expect needs members or members-file"),
        ("segment-bytes = 65536\nsegment_bytes = 65536", "node.toml:2: "),
    ] {
        let error = added("", &[], file.as_bytes()).unwrap_err();
        assert!(error.contains(expected), "{file}: {error}");
    }
    let error = added("", &[], b"id = 1\ndir = 'caf\xe9'").unwrap_err();
    assert!(error.contains("node.toml: line 2 is not valid UTF-8"), "{error}");

    let error = added("", &[("OARLOCK_EXPECT", "x")], b"").unwrap_err();
    assert!(error.starts_with("OARLOCK_EXPECT: expect cannot be \"x\""), "{error}");

    let certificate = [("OARLOCK_TLS_CERT", "a")];
    let error = added("", &certificate, b"").unwrap_err();
    assert!(error.starts_with("OARLOCK_TLS_CERT: tls-cert needs tls-key"), "{error}");
    added("", &certificate, b"tls-key = 'a'").unwrap();
}
