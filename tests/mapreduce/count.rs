//! `oarlock mr count`: what users of `sort | uniq -c`, `awk`, `zcat` and `jq` expect.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use crate::program::{mr, printed, printed_of, refused};

#[test]
fn words_of_files_folders_and_standard_input_are_counted() {
    let folder = tempfile::tempdir().expect("a folder");
    fs::create_dir(folder.path().join("books")).expect("a folder");
    fs::write(folder.path().join("books/1"), "oar lock oar\r\n").expect("a file");
    fs::write(folder.path().join("2"), "Oar\nlock lock").expect("a file");
    let count = |args: &[&str]| printed_of(b"lock", folder.path(), &[&["count"], args].concat());
    assert_eq!(printed(folder.path(), &["count", "books", "2"]), "Oar\t1\nlock\t3\noar\t2\n");
    assert_eq!(count(&["books", "2", "-", "--top", "2"]), "lock\t4\noar\t2\n");
    assert_eq!(count(&[]), "lock\t1\n");
}

#[test]
fn lines_fields_columns_and_values_are_counted() {
    let folder = tempfile::tempdir().expect("a folder");
    let count = |input: &str, args: &[&str]| {
        printed_of(input.as_bytes(), folder.path(), &[&["count"], args].concat())
    };
    assert_eq!(count("a b\na b\nb\n", &["--lines"]), "a b\t2\nb\t1\n");
    assert_eq!(count("a  b\na c\n", &["--field", "1"]), "a\t2\n");
    assert_eq!(count("a:b\na:c\n", &["--field", "2", "-d", ":"]), "b\t1\nc\t1\n");
    assert_eq!(count("a;b\n1;\"x;y\"\n", &["--csv", "b"]), "x;y\t1\n");
    assert_eq!(count("a\tb\n1\tx\n", &["--csv", "2", "-d", "\\t"]), "b\t1\nx\t1\n");
    assert_eq!(count("{\"a\":{\"b\":[7]}}\n", &["--json", ".a.b.0"]), "7\t1\n");
}

#[test]
fn a_reader_that_closes_the_output_pipe_early_causes_no_error() {
    let folder = tempfile::tempdir().expect("a folder");
    let lines = (0..200_000).map(|number| number.to_string()).collect::<Vec<_>>().join("\n");
    fs::write(folder.path().join("lines"), lines).expect("a file");
    let mut command = mr(folder.path(), &["count", "--lines", "lines"]);
    let mut process =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts");
    let mut first = String::new();
    let mut out = BufReader::new(process.stdout.take().expect("it is piped"));
    out.read_line(&mut first).expect("a line");
    drop(out);
    let output = process.wait_with_output().expect("it ends");
    assert_eq!(first, "0\t1\n");
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}

#[test]
fn an_output_file_is_complete_and_replaces_an_existing_one_only_with_force() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("result");
    let read = || fs::read_to_string(&path).expect("the result");
    fs::write(folder.path().join("a"), "a").expect("a file");
    fs::write(folder.path().join("bad"), "{").expect("a file");
    assert_eq!(printed(folder.path(), &["count", "a", "--output", "result"]), "");
    assert_eq!(read(), "a\t1\n");
    let mode = |name| fs::metadata(folder.path().join(name)).expect("it").permissions().mode();
    assert_eq!(mode("result"), mode("a"), "others may read it as any file");

    let error = refused(folder.path(), &["count", "a", "a", "--output", "result"]);
    assert_eq!(error, "oarlock: result already exists; use --force to replace it\n");
    assert!(refused(folder.path(), &["count", "a", "-o", "new/"]).contains("no such folder"));
    let bad = ["count", "a", "bad", "--json", ".", "--output", "result", "--force"];
    refused(folder.path(), &bad);
    assert_eq!(read(), "a\t1\n");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("it is ours");
    printed(folder.path(), &["count", "a", "a", "--output", "result", "--force"]);
    assert_eq!(mode("result") & 0o777, 0o600);
    assert_eq!(read(), "a\t2\n");
    printed(folder.path(), &["count", "a", "--output", "."]);
    assert_eq!(fs::read(folder.path().join("mr-out-0")).expect("the result"), b"a\t1\n");
    let files = fs::read_dir(folder.path()).expect("the folder").count();
    assert_eq!(files, 4, "no other file stays");
}

#[test]
fn the_timeline_shows_what_the_threads_did() {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("a<b"), "word").expect("a file");
    printed(folder.path(), &["count", "a<b", "--threads", "1", "--timeline", "page.html"]);
    let page = fs::read_to_string(folder.path().join("page.html")).expect("the page");
    for text in ["count a&lt;b", "thread 1", "merge and write"] {
        assert!(page.contains(text), "{text}: {page}");
    }
}

#[test]
fn unreadable_input_is_refused_with_its_file_name() {
    let folder = tempfile::tempdir().expect("a folder");
    fs::write(folder.path().join("good"), "word").expect("a file");
    fs::write(folder.path().join("cut.gz"), [0x1f, 0x8b, 8, 0, 0]).expect("a file");
    fs::write(folder.path().join("excel"), b"PK\x03\x04xl/workbook.xml").expect("a file");
    for (name, error) in [
        ("missing", "oarlock: missing: No such file"),
        ("cut.gz", "oarlock: cut.gz: the gzip data are damaged or cut off"),
        ("excel", "oarlock: excel: it is a workbook"),
    ] {
        let found = refused(folder.path(), &["count", "good", name]);
        assert!(found.starts_with(error) && found.lines().count() == 1, "{found}");
    }
}
