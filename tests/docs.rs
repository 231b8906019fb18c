//! Checks that the Markdown pages name only files, folders and headings that exist.
//!
//! A link must lead to its file and heading. A code span that looks like a path must be a suffix of
//! a path in the repository, so `rules/election.rs` is accepted for `raft/src/rules/election.rs`.
//! Fenced blocks are not checked, because their commands also name files that the reader creates.

use std::fs;
use std::path::{Path, PathBuf};

/// Folders that builds and tests create.
const GENERATED: [&str; 5] = [".git", "target", "node_modules", "venv", "lab-logs"];

/// A code span with one of these endings is taken for a file of the repository.
const SOURCE_ENDINGS: [&str; 2] = [".rs", ".toml"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// All files and folders of the repository, relative to its root.
fn repository() -> Vec<PathBuf> {
    let mut paths = Vec::new();
    let mut folders = vec![root().to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("the folder can be read") {
            let entry = entry.expect("the folder can be read");
            if GENERATED.iter().any(|name| entry.file_name() == *name) {
                continue;
            }

            let path = entry.path();
            paths.push(path.strip_prefix(root()).expect("the path is below the root").to_owned());
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push(path);
            }
        }
    }
    paths
}

fn pages(repository: &[PathBuf]) -> Vec<&Path> {
    let is_page = |path: &&Path| path.extension().is_some_and(|extension| extension == "md");
    let pages: Vec<_> = repository.iter().map(PathBuf::as_path).filter(is_page).collect();
    assert!(pages.contains(&Path::new("docs/operate/operations.md")), "the pages were not found");
    pages
}

/// The text of a page without its fenced blocks.
fn prose(page: &Path) -> String {
    let text = fs::read_to_string(root().join(page)).expect("the page can be read");
    let mut prose = String::new();
    let mut is_fenced = false;
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_fenced = !is_fenced;
        } else if !is_fenced {
            prose.extend([line, "\n"]);
        }
    }
    prose
}

/// The targets of the links `[text](target)` outside code spans.
fn link_targets(prose: &str) -> impl Iterator<Item = &str> {
    let outside_code = prose.split('`').step_by(2);
    let after_brackets = outside_code.flat_map(|text| text.split("](").skip(1));
    after_brackets.filter_map(|rest| Some(rest.split_once(')')?.0))
}

fn code_spans(prose: &str) -> impl Iterator<Item = &str> {
    prose.split('`').skip(1).step_by(2)
}

/// The anchor of a heading: lower case, hyphens for spaces, and no other punctuation.
fn anchor_of(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|&c| c.is_alphanumeric() || c == '-' || c == '_').collect()
}

fn has_anchor(page: &Path, anchor: &str) -> bool {
    let prose = prose(page);
    let mut headings = prose.lines().filter(|line| line.starts_with('#'));
    headings.any(|heading| anchor_of(heading) == anchor)
        || prose.contains(&format!("<a id=\"{anchor}\">"))
}

fn leads_somewhere(page: &Path, target: &str) -> bool {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let file = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    root().join(&file).exists() && (anchor.is_empty() || has_anchor(&file, anchor))
}

/// Expands `a/{b,c}.rs` to `a/b.rs` and `a/c.rs`.
fn expand_braces(span: &str) -> Vec<String> {
    let Some((before, rest)) = span.split_once('{') else { return vec![span.to_owned()] };
    let Some((choices, after)) = rest.split_once('}') else { return vec![span.to_owned()] };
    let expand = |choice| expand_braces(&format!("{before}{choice}{after}"));
    choices.split(',').flat_map(expand).collect()
}

/// Whether a word names a source file, has a `src` folder in it, or begins with a top-level folder.
/// A word with a wildcard or a placeholder is no path.
fn looks_like_path(word: &str) -> bool {
    let is_plain = word.chars().all(|c| c.is_ascii_alphanumeric() || "_-./".contains(c));
    if !is_plain || word.starts_with('/') || word.starts_with("..") {
        return false;
    }

    let is_source = SOURCE_ENDINGS.iter().any(|ending| word.ends_with(ending) && word != *ending);
    let is_in_repository = word.split_once('/').is_some_and(|(first, rest)| {
        let is_top_level =
            first != "." && !GENERATED.contains(&first) && root().join(first).is_dir();
        is_top_level || rest.split('/').any(|part| part == "src")
    });
    is_source || is_in_repository
}

#[test]
fn links_lead_to_existing_files_and_headings() {
    let repository = repository();
    let mut broken = Vec::new();
    for page in pages(&repository) {
        for target in link_targets(&prose(page)) {
            if !target.contains("://") && !leads_somewhere(page, target) {
                broken.push(format!("{}: {target}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "broken links:\n{}", broken.join("\n"));
}

#[test]
fn paths_in_code_spans_exist() {
    let repository = repository();
    let mut missing = Vec::new();
    for page in pages(&repository) {
        let prose = prose(page);
        let words = code_spans(&prose).flat_map(str::split_whitespace).flat_map(expand_braces);
        for path in words.filter(|word| looks_like_path(word)) {
            // In a student's crate, the labs' library is in the folder `suites`. That folder does
            // not exist in this repository, so ignore the prefix.
            let path = path.trim_prefix("suites/");
            if !repository.iter().any(|existing| existing.ends_with(path)) {
                missing.push(format!("{}: {path}", page.display()));
            }
        }
    }
    assert!(missing.is_empty(), "paths that do not exist:\n{}", missing.join("\n"));
}

#[test]
fn each_guarantee_names_a_test_that_does_not_depend_on_real_time() {
    const REAL_TIME_TESTS: [&str; 4] =
        ["tests/chaos.rs", "tests/mapreduce", "tests/released", "tests/server"];
    /// It changes a resource limit of a running process.
    const NEEDS_REAL_SYSTEM: &str = "a_node_adapts_when_its_memory_limit_is_lowered_and_raised";

    let is_source = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "rs");
    let read = |path: &PathBuf| fs::read_to_string(root().join(path)).expect("a source is text");
    let sources: Vec<(String, PathBuf)> =
        repository().into_iter().filter(is_source).map(|path| (read(&path), path)).collect();

    let page = prose(Path::new("docs/guarantees.md"));
    let promises = page.lines().filter(|line| line.starts_with("| **")).count();
    let last_cells = page.lines().filter_map(|line| line.strip_suffix("` |")?.rsplit_once("| `"));
    let tests: Vec<&str> = last_cells.map(|(_, test)| test).collect();
    assert!(tests.len() > promises && promises > 0, "{promises} promises name only {tests:?}");

    for test in tests {
        // An `#[ignore]` would stand between the attribute and the function.
        let definition = format!("test]\nfn {test}()");
        let source = sources.iter().find(|(text, _)| text.contains(&definition));
        let (_, path) = source.unwrap_or_else(|| panic!("{test} is no test, or is ignored"));

        let uses_real_time = REAL_TIME_TESTS.iter().any(|folder| path.starts_with(folder));
        assert_eq!(uses_real_time, test == NEEDS_REAL_SYSTEM, "{test} is in {}", path.display());
    }
}
