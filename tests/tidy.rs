//! Project rules that the compiler does not check: each file begins with a module comment, only
//! listed files name the codec's library or use `unsafe`, and no reminders of unfinished work
//! remain.

use std::fs;
use std::path::{Path, PathBuf};

const FOLDERS: [&str; 14] = [
    "src",
    "server",
    "cli",
    "sync",
    "rpc",
    "lab",
    "labrpc",
    "storage",
    "raft",
    "kvserver",
    "mapreduce",
    "testing",
    "tests",
    "benches",
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The paths and the texts of the files in [`FOLDERS`] that have this `extension`.
fn files(extension: &str) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    let mut folders: Vec<PathBuf> = FOLDERS.iter().map(|folder| root().join(folder)).collect();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder of ours") {
            let path = entry.expect("an entry").path();
            if path.is_symlink() {
                continue;
            }
            if path.is_dir() && path.file_name().is_some_and(|name| name != "target") {
                folders.push(path);
            } else if path.extension().is_some_and(|actual| actual == extension) {
                let text = fs::read_to_string(&path).expect("text");
                found.push((path.strip_prefix(root()).expect("below it").to_owned(), text));
            }
        }
    }
    assert!(found.len() > 20, "only {} files found", found.len());
    found
}

/// Fails with the names of all files for which `is_wrong` returns `true`.
#[track_caller]
fn check(rule: &str, is_wrong: impl Fn(&Path, &str) -> bool) {
    let wrong: Vec<_> =
        files("rs").into_iter().filter(|(path, text)| is_wrong(path, text)).map(|s| s.0).collect();
    assert!(wrong.is_empty(), "{rule}: {wrong:?}");
}

#[test]
fn every_file_begins_with_a_module_comment() {
    check("a file opens with a //! paragraph", |_, text| !text.starts_with("//!"));
}

#[test]
fn no_file_contains_a_reminder_of_unfinished_work() {
    let reminders = ["TO", "FIX", "XX"].map(|half| half.to_owned() + half_of(half));
    let stubs = ["todo", "unimplemented"].map(|name| format!("{name}!("));
    check("no reminders, no stubs", |_, text| {
        // A reminder is a word by itself; the same letters may be part of another word.
        let mut words = text.split(|c: char| !c.is_alphanumeric());
        let has_reminder = words.any(|word| reminders.iter().any(|reminder| reminder == word));
        has_reminder || stubs.iter().any(|stub| text.contains(stub.as_str()))
    });
}

/// The words are split in two, so that this file does not contain them.
fn half_of(first: &str) -> &'static str {
    match first {
        "TO" => "DO",
        "FIX" => "ME",
        _ => "X",
    }
}

#[test]
fn only_the_codec_files_name_the_serialisation_library() {
    let name = ["bin", "code"].concat();
    // The labs' library is copied into students' crates, so it cannot use `oarlock-codec`.
    let files = ["rpc/codec/src/lib.rs", "lab/src/codec.rs"];
    check("only these name it", |path, text| {
        text.contains(&name) && !files.iter().any(|file| path.ends_with(file))
    });
}

#[test]
fn only_the_listed_files_contain_unsafe_code() {
    let files = [
        "storage/src/fs/mmap.rs",
        "storage/src/fs/writeback.rs",
        "mapreduce/src/engine/simd.rs",
        "kvserver/lua/build.rs",
        "kvserver/lua/src/vm",
        "kvserver/resp/src/resp/connection/unconfirmed.rs",
        "src/cmd/shared/process/activation.rs",
        "src/cmd/shared/process/allocator.rs",
        "testing/kernel/src/c_library",
        "testing/tester/src/clock/c_library.rs",
    ];
    let block = ["unsafe", " {"].concat();
    check("only these have it", |path, text| {
        text.contains(&block) && !files.iter().any(|file| path.starts_with(file))
    });
}

/// `cargo test` skips a target with `test = false`, so such a target would otherwise run nowhere.
#[test]
fn the_system_tests_include_every_target_that_cargo_test_skips() {
    // The target `labs` runs the first. The second tries one planted bug of a lab on request.
    const EXCEPTIONS: [&str; 2] = ["\"service_labs\"", "\"mistakes\""];

    let aliases = include_str!("../.cargo/config.toml");
    let (_, alias) = aliases.split_once("\nsystem-tests = ").expect("the alias");
    let manifests = files("toml");
    let texts = manifests.iter().map(|(_, text)| text.as_str());
    let tables = texts.chain([include_str!("../Cargo.toml")]).flat_map(|text| text.split("\n["));
    let skipped = tables.filter(|it| it.starts_with("[test]]") && it.contains("\ntest = false"));
    let names = skipped.flat_map(str::lines).filter_map(|line| line.strip_prefix("name = "));
    let names: Vec<_> = names.filter(|name| !EXCEPTIONS.contains(name)).collect();

    assert!(names.contains(&"\"seeds\""), "{names:?}");
    for name in names {
        assert!(alias.contains(&format!("\"--test\", {name}")), "add {name} to `system-tests`");
    }
}

#[test]
fn clippy_checks_how_each_product_crate_starts_threads() {
    let not_the_product = ["lab/src", "lab/answers", "lab/skeleton", "testing", "tests", "benches"];
    check("a crate's root switches the lint on", |path, text| {
        let is_root = path.ends_with("src/lib.rs") || path.ends_with("src/main.rs");
        is_root
            && !not_the_product.iter().any(|folder| path.starts_with(folder))
            && !text.contains("warn(clippy::disallowed_methods)")
    });
}
