//! Finds the files that commands use.
//!
//! Two sets of files are computed. The files that a command line *names* are sent to remote workers. The files that a
//! command *uses* are a larger set, which also includes the files that its scripts mention. That set decides whether a
//! stopped job may reuse its finished tasks: it may only if none of those files has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

use super::definition::{Attached, Commands};
use super::expansions::expanded_files;
use super::shell::{Script, Word, quote};

/// Each machine has its own files in these folders.
const SYSTEM_FOLDERS: [&str; 7] = ["/bin", "/dev", "/opt", "/proc", "/sbin", "/sys", "/usr"];

const SCRIPT_EXTENSIONS: [&str; 12] =
    ["py", "sh", "bash", "awk", "sed", "pl", "pm", "rb", "js", "php", "R", "lua"];

/// A larger file is not searched for the names of other files.
const SCRIPT_BYTES_MAX: u64 = 1 << 20;

impl Commands {
    /// Prepares the commands for workers on other machines, by attaching the contents of the files that they need.
    /// These are the `extra` files, and the files that the commands name. Relative paths are resolved against `folder`.
    ///
    /// A file inside `folder` keeps its relative path. Any other file gets a new name, and the commands are rewritten
    /// to use it. Installed programs, such as the Python of a virtualenv, are not attached, because they work only
    /// where they are installed. A worker must have them at the same path.
    pub fn attach_files(mut self, folder: &Path, extra: &[PathBuf]) -> io::Result<Self> {
        let mut attachments = Attachments { folder, files: BTreeMap::new() };
        for path in extra {
            let name = if is_below(path) {
                path.as_os_str()
            } else {
                path.file_name().unwrap_or_default()
            };
            attachments.add(path, &name.to_string_lossy())?;
        }

        let texts = [Some(&mut self.map), self.reduce.as_mut(), self.combine.as_mut()];
        for text in texts.into_iter().flatten() {
            *text = attachments.add_named_in(text)?;
        }
        self.files = attachments.files.into_values().collect();
        Ok(self)
    }
}

struct Attachments<'a> {
    folder: &'a Path,
    /// The attached files, by their names at the workers.
    files: BTreeMap<String, Attached>,
}

impl Attachments<'_> {
    /// Attaches the files that `command` names, and returns the command that the workers run.
    fn add_named_in(&mut self, command: &str) -> io::Result<String> {
        if self.folder.join(command).is_file() {
            return self.name_at_workers(command);
        }

        let mut rewritten = command.to_owned();
        // Iterate backwards, so that a replacement does not shift the spans of the remaining words.
        for word in words_of(command).iter().rev() {
            let mut source = command[word.span.clone()].to_owned();
            for name in files_named_by(word, command, self.folder) {
                let new_name = self.name_at_workers(&name)?;
                if new_name == name {
                    continue;
                }
                source = match &word.literal {
                    Some(literal) if literal.ends_with(&name) => {
                        quote(&literal.replace(&name, &new_name))
                    }
                    _ => source.replace(&name, &new_name),
                };
            }
            rewritten.replace_range(word.span.clone(), &source);
        }
        Ok(rewritten)
    }

    /// Attaches the file `name`, unless it is a system file or an installed program. Returns the path by which the
    /// workers' commands must refer to it.
    fn name_at_workers(&mut self, name: &str) -> io::Result<String> {
        let path = Path::new(name);
        let absolute = std::path::absolute(self.folder.join(path))?;

        let new_name = if is_in_system_folder(path) {
            name.to_owned()
        } else if is_installed_program(&absolute) {
            absolute.to_string_lossy().into_owned()
        } else if is_below(path) {
            self.add(path, name)?;
            name.to_owned()
        } else {
            let file_name = path.file_name().unwrap_or_default().to_string_lossy();
            let new_name = format!("./attached-{}/{file_name}", self.files.len());
            self.add(path, &new_name)?;
            new_name
        };
        Ok(new_name)
    }

    fn add(&mut self, path: &Path, name: &str) -> io::Result<()> {
        let named =
            |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let bytes = fs::read(self.folder.join(path)).map_err(named)?;
        let is_executable = is_executable(&self.folder.join(path));
        self.files
            .insert(name.to_owned(), Attached { name: name.to_owned(), bytes, is_executable });
        Ok(())
    }
}

/// Returns the files that `command` is likely to read when it runs in `folder`.
///
/// These are the files that `command` names directly, through a glob pattern or through a variable. If such a file is a
/// script, the files and modules that it mentions are included too, recursively.
///
/// A file whose name a script computes is not found.
pub fn files_used_by(command: &str, folder: &Path) -> BTreeSet<PathBuf> {
    let mut pending = vec![PathBuf::from(command)];
    for word in words_of(command) {
        pending.extend(files_named_by(&word, command, folder).into_iter().map(PathBuf::from));
    }
    pending.extend(expanded_files(command, folder));
    let written = mentions(command).into_iter().filter(|mention| mention.is_written);
    let written: Vec<_> = written.map(|mention| Path::new(mention.text)).collect();

    let mut used = BTreeSet::new();
    // Symbolic links and `..` give a file many names, so track canonical paths to avoid cycles.
    let mut seen = BTreeSet::new();
    while let Some(name) = pending.pop() {
        let path = folder.join(&name);
        let is_foreign = is_in_system_folder(&name) || written.contains(&name.as_path());
        if is_foreign || !path.is_file() || !seen.insert(path.canonicalize().ok()) {
            continue;
        }
        if let Some(source) = read_script(&path) {
            pending.extend(paths_mentioned_in(&source, &name, folder));
        }
        used.insert(name.components().filter(|part| *part != Component::CurDir).collect());
    }
    used
}

impl Commands {
    /// The text of the map command, and of the scripts that it uses in `folder`.
    pub fn map_sources(&self, folder: &Path) -> Vec<String> {
        sources_of(&self.map, folder)
    }
}

/// The text of `command`, and of the scripts that it uses.
pub(super) fn sources_of(command: &str, folder: &Path) -> Vec<String> {
    let files = files_used_by(command, folder);
    let scripts = files.iter().filter_map(|file| read_script(&folder.join(file)));
    scripts.chain([command.to_owned()]).collect()
}

/// The words of `command`. If it cannot be parsed, it counts as one word that is not literal.
fn words_of(command: &str) -> Vec<Word> {
    let whole = || vec![Word { span: 0..command.len(), literal: None }];
    Script::parse(command).map_or_else(whole, |script| script.words)
}

/// Returns the existing files that `word` names. A file name may be the whole word, follow an `=`, or be attached to a
/// short option, as in `-fa.txt`. It may also occur inside a longer word, as in `sh -c './m.sh | cat'` and
/// `$(cat words.txt)`.
fn files_named_by(word: &Word, command: &str, folder: &Path) -> BTreeSet<String> {
    let is_file = |name: &&str| folder.join(name).is_file();
    let literal = word.literal.as_deref();
    let option_value = literal.and_then(|literal| Some(literal.split_once('=')?.1));
    let joined_values = literal.into_iter().flat_map(short_option_values);
    if let Some(name) = literal.into_iter().chain(option_value).chain(joined_values).find(is_file) {
        return BTreeSet::from([name.to_owned()]);
    }

    let inner = mentions(&command[word.span.clone()]).into_iter();
    let inner = inner.filter(|mention| !mention.is_written && !mention.follows_variable);
    let paths = inner.map(|mention| mention.text).filter(|text| text.contains(['.', '/']));
    paths.filter(is_file).map(str::to_owned).collect()
}

/// The texts that may be the value of a short option in `word`: for `-vfa.txt`, those are `fa.txt`,
/// `a.txt` and `.txt`.
fn short_option_values(word: &str) -> impl Iterator<Item = &str> {
    let options = word.strip_prefix('-').unwrap_or_default();
    let letters = options.bytes().take_while(u8::is_ascii_alphabetic).count();
    (1..=letters).map(move |start| &options[start..])
}

/// Returns the paths that a script might refer to, whether or not they exist. `source` is the text of the script, and
/// `script` is its path. Each word that could be a file or module name yields one or more candidates.
fn paths_mentioned_in(source: &str, script: &Path, folder: &Path) -> BTreeSet<PathBuf> {
    let beside_script = script.parent().unwrap_or(Path::new(""));
    let extension = script.extension().unwrap_or("py".as_ref());

    let mut paths = BTreeSet::new();
    for Mention { text, is_quoted, is_written, .. } in mentions(source) {
        let is_log = Path::new(text).extension().is_some_and(|extension| extension == "log");
        if is_written || is_log {
            continue;
        }
        // A bare word is more likely a variable than a file of the same name.
        if is_quoted || text.contains(['.', '/']) {
            paths.insert(PathBuf::from(text));
            paths.insert(beside_script.join(text.trim_start_matches('/')));
        }
        let module = text.replace('.', "/");
        let module = module.trim_matches('/');
        if !module.is_empty() {
            paths.insert(beside_script.join(module).with_extension(extension));
        }
    }

    // `from package import name` may load any module of the package.
    let imports = source.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    for import in imports {
        let ["from" | "import", package, ..] = import[..] else { continue };
        let package = beside_script.join(package.trim_matches(['.', ',']).replace('.', "/"));
        let entries = fs::read_dir(folder.join(&package)).into_iter().flatten().flatten();
        let modules = entries.map(|entry| package.join(entry.file_name()));
        paths.extend(modules.filter(|module| module.extension() == Some(extension)));
    }
    paths
}

/// A run of characters in a text that could be a path or the name of a module.
struct Mention<'a> {
    text: &'a str,
    /// Whether a quote or `<` precedes it.
    is_quoted: bool,
    /// Whether it is the rest of a path that begins with a variable, as in `${HOME}/m.py`.
    follows_variable: bool,
    /// Whether the text writes to the file, as in `>> log` and `open("log", "a")`.
    is_written: bool,
}

fn mentions(source: &str) -> Vec<Mention<'_>> {
    const QUOTES: [char; 2] = ['"', '\''];
    let is_path_character = |c: char| c.is_alphanumeric() || "._-/+".contains(c);

    let mut found = Vec::new();
    let mut offset = 0;
    for piece in source.split_inclusive(|c| !is_path_character(c)) {
        let text = piece.trim_end_matches(|c| !is_path_character(c));
        let before = &source[..offset];
        let after = &source[offset + text.len()..];
        offset += piece.len();
        if text.is_empty() {
            continue;
        }

        let preceding = before.trim_end_matches(QUOTES).trim_end_matches(' ');
        let next_argument = after.trim_start_matches(QUOTES).strip_prefix(',').unwrap_or_default();
        let mode = next_argument.trim_start().strip_prefix(QUOTES).unwrap_or_default();
        let mode = mode.split(QUOTES).next().unwrap_or_default();
        found.push(Mention {
            text,
            is_quoted: before.ends_with(QUOTES) || preceding.ends_with('<'),
            follows_variable: before.ends_with(['$', '}', ')', '~']),
            is_written: [">", "tee", "tee -a"].iter().any(|writer| preceding.ends_with(writer))
                || ["a", "ab", "w", "wb"].contains(&mode),
        });
    }
    found
}

/// The text of the file at `path`, if it is a script.
fn read_script(path: &Path) -> Option<String> {
    let is_script = is_script_name(&path.to_string_lossy()) || is_executable(path);
    if !is_script || path.metadata().ok()?.len() > SCRIPT_BYTES_MAX {
        return None;
    }
    let bytes = fs::read(path).ok().filter(|bytes| !bytes.contains(&0))?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}

pub(super) fn is_script_name(name: &str) -> bool {
    let extension = Path::new(name).extension().and_then(|extension| extension.to_str());
    !name.starts_with('-') && extension.is_some_and(|known| SCRIPT_EXTENSIONS.contains(&known))
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|metadata| metadata.permissions().mode() & 0o111 != 0)
}

/// Whether `path` stays below the folder that it is relative to.
pub(super) fn is_below(path: &Path) -> bool {
    path.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

fn is_in_system_folder(path: &Path) -> bool {
    SYSTEM_FOLDERS.iter().any(|folder| path.starts_with(folder))
}

/// Whether the program at the absolute `path` is part of an installation, and would not work if it were copied alone.
/// That is assumed if it belongs to a virtualenv, a conda environment or a version manager, or is a binary in a `bin`
/// folder next to a `lib` folder.
fn is_installed_program(path: &Path) -> bool {
    let Some(folder) = path.parent() else { return false };
    let Some(prefix) = folder.parent() else { return false };

    let is_environment = ["pyvenv.cfg", "conda-meta"].iter().any(|mark| prefix.join(mark).exists());
    let is_binary_with_libraries = || prefix.join("lib").is_dir() && read_script(path).is_none();
    let is_installed = folder.ends_with("shims")
        || (folder.ends_with("bin") && (is_environment || is_binary_with_libraries()));
    is_installed && is_executable(path)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    /// A folder with these executable files.
    fn folder_with(files: &[(&str, &str)]) -> TempDir {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        folder
    }

    /// The map command and the names of the files that workers get.
    fn sent(map: &str, folder: &Path) -> (String, Vec<String>) {
        let commands = Commands { map: map.to_owned(), ..Commands::default() };
        let sent = commands.attach_files(folder, &[]).unwrap();
        (sent.map, sent.files.into_iter().map(|file| file.name).collect())
    }

    #[test]
    fn files_are_attached_however_the_command_spells_them() {
        let folder = folder_with(&[("m.sh", ""), ("my map.sh", ""), ("key", "")]);
        for (map, name) in [
            ("./m.sh|cat", "./m.sh"),
            ("(./m.sh);cat >>key", "./m.sh"),
            ("'./my map.sh' -x", "./my map.sh"),
            (r"./my\ map.sh", "./my map.sh"),
            ("my map.sh", "my map.sh"),
            ("grep --file=m.sh", "m.sh"),
            ("grep -vfkey", "key"),
            ("cat <m.sh", "m.sh"),
            ("sh -c './m.sh|cat'", "./m.sh"),
            ("awk '{ print key }' \"$(cat m.sh)\"", "m.sh"),
        ] {
            assert_eq!(sent(map, folder.path()), (map.to_owned(), vec![name.to_owned()]));
        }
    }

    #[test]
    fn a_script_outside_the_folder_is_renamed_and_its_interpreter_stays() {
        let root = folder_with(&[
            ("my map.py", ""),
            ("job/venv/bin/python", ""),
            ("job/venv/pyvenv.cfg", ""),
        ]);
        let job = root.path().join("job");
        let python = job.join("venv/bin/python").display().to_string();
        for interpreter in [python.as_str(), "venv/bin/python"] {
            let (map, names) = sent(&format!("{interpreter} ../my\\ map.py | /bin/cat"), &job);
            assert_eq!(map, format!("{python} './attached-0/my map.py' | /bin/cat"));
            assert_eq!(names, ["./attached-0/my map.py"]);
        }
    }

    #[test]
    fn a_command_uses_the_files_that_its_scripts_read_but_not_those_that_they_write() {
        let folder = folder_with(&[
            ("m.py", "import helper\nfrom tools import text\nopen('trace', 'a')\nout = 1\n"),
            ("helper.py", "import m\nopen(\"stop\"), open('data/words.txt')\n"),
            ("tools/text.py", ""),
            ("stop", ""),
            ("data/words.txt", ""),
            ("trace", ""),
            ("out", ""),
            ("unrelated.py", ""),
        ]);
        let used = files_used_by("python3 ./m.py | tee -a trace", folder.path());
        let expected = ["data/words.txt", "helper.py", "m.py", "stop", "tools/text.py"];
        assert_eq!(used, expected.iter().map(PathBuf::from).collect());
    }
}
