//! The certificate and key files for TLS: invalid files, common variations of the format, and
//! renewal.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::{Duration, SystemTime};

use oarlock::rpc::tcp::{ClientCertificates, TlsFiles, TlsServer};
use rcgen::ExtendedKeyUsagePurpose::ClientAuth;
use rcgen::date_time_ymd;

use super::assert_denied;
use super::secured::{Node, ask, connect, run_line, serve_line};
use crate::support::certificates::{Authority, Pair};
use crate::support::processes::wait_for;

#[test]
fn an_invalid_file_is_reported_with_a_fix_and_nothing_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let Pair { cert, key } = &ca.sign("good");
    let other = ca.sign("other");
    let old = ca.sign_with("old", |it| it.not_after = date_time_ymd(2020, 2, 29));
    let early = ca.sign_with("early", |it| it.not_before = date_time_ymd(2999, 1, 1));
    let client = ca.sign_with("client", |it| it.extended_key_usages = vec![ClientAuth]);
    let text = fs::read_to_string(cert).unwrap();
    let cut = &format!("{cert}.cut");
    fs::write(cut, format!("# the node\n{}", &text[..text.len() / 2])).unwrap();
    let missing = &format!("{cert}.missing");

    for (cert, key, words) in [
        (missing, key, format!("cannot read {missing}")),
        (key, key, format!("{key} has a key, but no certificate")),
        (cert, cert, format!("{cert} has no private key")),
        (cut, key, format!("{cut} has a certificate that is cut off or damaged, from line 2")),
        (
            cert,
            &other.key,
            format!("{} is not the key of the first certificate in {cert}", other.key),
        ),
        (&old.cert, &old.key, format!("{} expired on 2020-02-29 00:00:00 UTC; renew", old.cert)),
        (&early.cert, &early.key, format!("{} is not valid before 2999-01-01", early.cert)),
        (&client.cert, &client.key, format!("{} is not for servers", client.cert)),
    ] {
        let (line, _) = serve_line(dir.path(), &format!("--tls-cert {cert} --tls-key {key}"));
        assert_denied(&run_line(&line), &words);
        assert!(!dir.path().join("node").exists(), "{words}");
    }
}

#[test]
fn common_variations_in_the_format_of_files_are_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let pair = ca.sign_with("node", |it| it.not_after = date_time_ymd(2104, 2, 29));
    let [cert, key] = [&pair.cert, &pair.key].map(|file| fs::read_to_string(file).unwrap());

    let both = format!("{cert}{key}");
    let utf16 = format!("\u{feff}{both}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [
        format!("\u{feff}{both}").replace('\n', "\r\n").into_bytes(),
        format!("{}{}", key.trim(), cert.trim()).into_bytes(),
        format!("Bag Attributes\n  {}", both.replace('\n', " \n  ")).into_bytes(),
        utf16,
    ] {
        let file = dir.path().join("both.pem");
        fs::write(&file, bytes).unwrap();
        let files = TlsFiles::new(Some(file.clone()), Some(file), None);
        let server = TlsServer::load(files, ClientCertificates::Ignored).unwrap();
        assert_eq!(server.expires_at(), SystemTime::UNIX_EPOCH + Duration::from_hours(1_176_024));
    }
}

#[test]
fn renewed_certificates_are_reloaded_without_a_restart_unless_the_key_does_not_match() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second] = ["first", "second"].map(|name| Authority::new(dir.path(), name));
    first.sign("node");
    let renewed = second.sign("node");

    // Kubernetes updates mounted secrets in this way, by swapping a symbolic link to a directory.
    let link = dir.path().join("current");
    let swap = |target: &str| {
        symlink(Path::new(target), dir.path().join("new")).unwrap();
        fs::rename(dir.path().join("new"), &link).unwrap();
    };
    swap("first");
    let current = link.display();
    let flags = format!("--tls-cert {current}/node.crt --tls-key {current}/node.key");
    let node = Node::start(dir.path(), &flags);
    let mut early = connect(&node.addr, first.files(None)).unwrap();

    fs::copy(&renewed.key, link.join("node.key")).unwrap();
    node.wait_for_log("the previous TLS files stay in use");
    connect(&node.addr, first.files(None)).unwrap();
    let wait_for_health = |authority: &Authority, words: &str| {
        let command =
            format!("health --tls-ca {}", authority.files(None).authorities.unwrap().display());
        wait_for(words, || {
            String::from_utf8_lossy(&node.tool(&command).stdout).contains(words).then_some(())
        });
    };
    wait_for_health(&first, "would fail to restart with the new ones");

    swap("second");
    node.wait_for_log("loaded the renewed TLS files");
    wait_for_health(&second, "All is well");
    connect(&node.addr, second.files(None)).unwrap();
    assert!(connect(&node.addr, first.files(None)).is_err());
    assert_eq!(ask(&mut early, &["SET", "k", "v"]), redis::Value::Okay);
    assert_eq!(node.log().matches("stay in use").count(), 1);
}
