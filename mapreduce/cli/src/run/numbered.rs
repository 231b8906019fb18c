//! Recognises a job that was stopped by release 0.1.0. That release stored a job's identity in the workspace as a
//! single number.
//!
//! The number is the hash of the job's description, computed with the standard library's default hasher. Rust specifies
//! neither that algorithm nor the bytes that `Hash` feeds to it, so this file reimplements both. Its results must never
//! change.

use std::collections::BTreeMap;
use std::fs;
use std::hash::Hasher as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Component, Path, PathBuf};

use oarlock_mapreduce::job::{Attached, Commands};
use siphasher::sip::SipHasher13;

use crate::job::JobInput;

const VERSION: &str = "0.1.0";

/// The index of `Recipe::Commands` among the variants of its enum.
const RECIPE_VARIANT: usize = 2;

/// Release 0.1.0 did not attach files in these folders to a job, so they do not affect the hash.
const SYSTEM_FOLDERS: [&str; 6] = ["/bin", "/dev", "/opt", "/proc", "/sbin", "/usr"];

/// Checks whether the job described by these arguments has the hash `number`, as release 0.1.0 computes it. If so,
/// returns `commands` with the contents of the files that they use attached.
pub(super) fn recognise(
    number: u64,
    commands: Commands,
    extra_files: &[PathBuf],
    reducers: u32,
    input: &JobInput,
) -> Option<Commands> {
    let commands = attach_files(commands, extra_files)?;

    let mut hash = DerivedHash::default();
    hash.text(VERSION);
    hash.0.write_usize(RECIPE_VARIANT);
    hash.commands(&commands);
    hash.0.write_u32(reducers);
    hash.option(input.requested_task_bytes, |hash, bytes| hash.0.write_u64(bytes));
    for file in &input.files {
        hash.path(&file.path);
        hash.option(fs::metadata(&file.path).ok(), |hash, metadata| {
            hash.0.write_u64(metadata.len());
            hash.0.write_i64(metadata.mtime());
            hash.0.write_i64(metadata.mtime_nsec());
        });
    }
    (hash.0.finish() == number).then_some(commands)
}

/// Feeds SipHash-1-3 the bytes that `Hash` feeds it in Rust 1.95.
#[derive(Default)]
struct DerivedHash(SipHasher13);

impl DerivedHash {
    fn text(&mut self, text: &str) {
        self.0.write(text.as_bytes());
        self.0.write_u8(0xff);
    }

    fn option<T>(&mut self, option: Option<T>, add: impl FnOnce(&mut Self, T)) {
        self.0.write_usize(usize::from(option.is_some()));
        if let Some(value) = option {
            add(self, value);
        }
    }

    /// Hashes `path` as `Path`'s `Hash` does: the name of each component, followed by a number that is derived from the
    /// names' lengths.
    fn path(&mut self, path: &Path) {
        let mut lengths: usize = 0;
        for component in path.components().filter(|component| *component != Component::RootDir) {
            let name = component.as_os_str().as_bytes();
            self.0.write(name);
            lengths = lengths.wrapping_add(name.len()).rotate_right(2);
        }
        self.0.write_usize(lengths);
    }

    fn commands(&mut self, commands: &Commands) {
        self.text(&commands.map);
        self.option(commands.reduce.as_deref(), Self::text);
        self.option(commands.combine.as_deref(), Self::text);

        self.0.write_usize(commands.files.len());
        for file in &commands.files {
            self.text(&file.name);
            self.0.write_usize(file.bytes.len());
            self.0.write(&file.bytes);
            self.0.write_u8(file.is_executable.into());
        }
    }
}

/// Adds file contents to `commands`, choosing the files as release 0.1.0 did: the `extra` files, and every file that is
/// named by a whitespace-separated word of a command. Returns `None` if a file cannot be read.
fn attach_files(mut commands: Commands, extra: &[PathBuf]) -> Option<Commands> {
    let mut files = BTreeMap::new();
    for path in extra {
        let name = if is_below(path) { path.as_path() } else { Path::new(path.file_name()?) };
        files.insert(name.to_owned(), read(path, name)?);
    }

    let texts = [Some(&mut commands.map), commands.reduce.as_mut(), commands.combine.as_mut()];
    for text in texts.into_iter().flatten() {
        for word in text.clone().split_whitespace() {
            let word = word.trim_matches(['\'', '"']);
            let path = Path::new(word);
            if !path.is_file() || SYSTEM_FOLDERS.iter().any(|folder| path.starts_with(folder)) {
                continue;
            }

            let mut name = path.to_owned();
            if !is_below(path) {
                name = Path::new(&format!("./attached-{}", files.len())).join(path.file_name()?);
                *text = text.replace(word, &name.to_string_lossy());
            }
            files.insert(name.clone(), read(path, &name)?);
        }
    }
    commands.files = files.into_values().collect();
    Some(commands)
}

fn is_below(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

fn read(path: &Path, name: &Path) -> Option<Attached> {
    let bytes = fs::read(path).ok()?;
    let is_executable = fs::metadata(path).ok()?.permissions().mode() & 0o111 != 0;
    Some(Attached { name: name.to_string_lossy().into_owned(), bytes, is_executable })
}
