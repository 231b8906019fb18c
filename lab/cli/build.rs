//! Embeds the files of a student's crate in the executable, for `oarlock lab new`, `answer`, `show`
//! and `grade`: the skeleton, the suites with their sources, and the answers.
//!
//! The folder `embedded` has symbolic links to those files. `cargo package` follows the links, so
//! the published package contains copies of the files.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The files and folders to embed. Each pair is a path in this package, and the path that it gets
/// in a student's crate.
const PLACES: [(&str, &str); 5] = [
    ("embedded/skeleton", ""),
    ("embedded/answers", "answers"),
    ("LICENSE-APACHE", "suites/LICENSE-APACHE"),
    ("LICENSE-MIT", "suites/LICENSE-MIT"),
    // The workspace's lock file pins the student's dependencies. Cargo keeps the entries that the
    // student's crate needs, and drops the others.
    ("embedded/workspace.lock", "Cargo.lock"),
];

/// The crates that make up the test suites, named without the prefix `oarlock-`. The sources and
/// the manifest of each crate are in `embedded`.
const CRATES: [&str; 2] = ["lab", "linearizability"];

/// Each file's place in a student's crate, and its text.
type Files = Vec<(String, String)>;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");

    let mut files = Files::new();
    for (source, place) in PLACES {
        add(Path::new(source), Path::new(place), &mut files)?;
    }
    for name in CRATES {
        let sources = Path::new("embedded").join(name);
        add(&sources, &Path::new("suites").join(name).join("src"), &mut files)?;
        files.push((format!("suites/{name}/Cargo.toml"), manifest(name)?));
    }

    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo names the folder"));
    fs::write(out.join("lab_files.rs"), format!("&{files:#?}"))
}

/// Adds the file `source`, or each file in the folder `source`. Hidden files in a folder, such as
/// an editor's, are left out unless they end in `.in`.
fn add(source: &Path, place: &Path, files: &mut Files) -> io::Result<()> {
    if !source.is_dir() {
        // Strip the suffix `.in`. Files such as `Cargo.toml.in` have it so that cargo and git do
        // not interpret them while they are in this repository.
        let place = place.to_string_lossy();
        files.push((place.trim_suffix(".in").to_owned(), read(source)?));
        return Ok(());
    }

    println!("cargo::rerun-if-changed={}", source.display());
    let entries = fs::read_dir(source)?.map(|entry| Ok(entry?.file_name()));
    let mut names = entries.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| {
        let name = name.as_encoded_bytes();
        !name.starts_with(b".") || name.ends_with(b".in")
    });
    names.sort();
    names.iter().try_for_each(|name| add(&source.join(name), &place.join(name), files))
}

fn read(file: &Path) -> io::Result<String> {
    println!("cargo::rerun-if-changed={}", file.display());
    fs::read_to_string(file)
        .map_err(|error| io::Error::other(format!("{}: {error}", file.display())))
}

/// A manifest for the crate `name` that needs no workspace.
fn manifest(name: &str) -> io::Result<String> {
    let workspace = read(Path::new("embedded/workspace.toml"))?;
    let own = read(&Path::new("embedded").join(name).with_extension("toml"))?;

    let resolve = |line: &str| {
        let wanted = line.strip_suffix(".workspace = true").expect("the workspace has the version");
        if let Some(sibling) = wanted.strip_prefix("oarlock-") {
            return format!("{wanted} = {{ path = \"../{sibling}\" }}\n");
        }
        let mut lines = section(&workspace, "[workspace.dependencies]");
        let line = lines.find(|line| line.split(' ').next() == Some(wanted));
        format!("{}\n", line.expect("the workspace lists the crate"))
    };
    let package = section(&workspace, "[workspace.package]").collect::<Vec<_>>().join("\n");
    let dependencies: String = section(&own, "[dependencies]").map(resolve).collect();
    Ok(format!("[package]\nname = \"oarlock-{name}\"\n{package}\n\n[dependencies]\n{dependencies}"))
}

/// The lines of a manifest's section, without comments and blank lines.
fn section<'a>(manifest: &'a str, header: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = manifest.lines().skip_while(move |line| *line != header).skip(1);
    let lines = lines.take_while(|line| !line.starts_with('['));
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}
