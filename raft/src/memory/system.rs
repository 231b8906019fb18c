//! Reads the memory limits of this process from Linux: the machine's memory, the limits of its
//! control groups, and its resource limits (`ulimit -d` and `ulimit -v`). On other systems, no
//! limits are found.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::{fs, io};

use oarlock_sync::simulated_process::SimulatedProcess;

const MACHINE_FILE: &str = "/proc/meminfo";
const MACHINE_FIELD: &str = "MemTotal:";
const RESOURCES_FILE: &str = "/proc/self/limits";
const DATA_FIELD: &str = "Max data size";
const ADDRESS_SPACE_FIELD: &str = "Max address space";
const GROUPS_FILE: &str = "/proc/self/cgroup";
const GROUPS_ROOT: &str = "/sys/fs/cgroup";

/// A limit, and how much of it is in use. Both are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Quota {
    pub(super) limit: u64,
    pub(super) used: u64,
}

impl Quota {
    pub(super) fn left(self) -> u64 {
        self.limit.saturating_sub(self.used)
    }
}

/// All limits, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) machine: Option<u64>,
    /// The least limit of any control group.
    pub(super) control_group: Option<u64>,
    pub(super) data: Option<u64>,
    pub(super) address_space: Option<u64>,
}

impl Limits {
    /// Reads all limits. Returns `None` if a file could not be read because file descriptors or memory had run out.
    /// Treating that file as missing would wrongly suggest that its limit had been lifted.
    pub(super) fn read() -> Option<Self> {
        if let Some(process) = SimulatedProcess::current() {
            return Some(Self { machine: Some(process.memory_bytes), ..Self::default() });
        }

        let is_whole = Cell::new(true);
        let read = |file: &Path| {
            let text = fs::read_to_string(file);
            is_whole.set(is_whole.get() && !text.as_ref().is_err_and(is_shortage));
            text.unwrap_or_default()
        };

        let groups = folders_of_groups(Path::new(GROUPS_ROOT), &read(Path::new(GROUPS_FILE)));
        let files = groups.iter().flat_map(GroupFolder::limit_files);
        let resources = read(Path::new(RESOURCES_FILE));
        let limits = Self {
            machine: number_in(&read(Path::new(MACHINE_FILE)), MACHINE_FIELD)
                .and_then(|kilobytes| kilobytes.checked_mul(1024)),
            control_group: files.filter_map(|file| number_in(&read(&file), "")).min(),
            data: number_in(&resources, DATA_FIELD),
            address_space: number_in(&resources, ADDRESS_SPACE_FIELD),
        };
        is_whole.get().then_some(limits)
    }
}

fn is_shortage(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;

    error.kind() == io::ErrorKind::OutOfMemory
        || matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

/// The machine's memory.
pub(super) fn machine() -> Option<Quota> {
    let limit = kilobytes(MACHINE_FILE, MACHINE_FIELD)?;
    let available = kilobytes(MACHINE_FILE, "MemAvailable:").unwrap_or(limit);
    Some(Quota { limit, used: limit.saturating_sub(available) })
}

/// `ulimit -d`, which counts all writable private memory, even if it is never touched.
pub(super) fn data() -> Option<Quota> {
    resource(DATA_FIELD, "VmData:")
}

/// `ulimit -v`, which counts mapped files too.
pub(super) fn address_space() -> Option<Quota> {
    resource(ADDRESS_SPACE_FIELD, "VmSize:")
}

/// How much writable private memory the process has.
pub(super) fn data_bytes() -> u64 {
    kilobytes("/proc/self/status", "VmData:").unwrap_or(0)
}

fn resource(limit_field: &str, status_field: &str) -> Option<Quota> {
    let limit = number_after(RESOURCES_FILE, limit_field)?;
    Some(Quota { limit, used: kilobytes("/proc/self/status", status_field).unwrap_or(0) })
}

/// The limits of the process's control groups, and of all groups above those.
pub(super) fn control_groups() -> Vec<Quota> {
    let groups = fs::read_to_string(GROUPS_FILE).unwrap_or_default();
    quotas_of_groups(Path::new(GROUPS_ROOT), &groups)
}

fn quotas_of_groups(root: &Path, groups: &str) -> Vec<Quota> {
    let mut quotas = Vec::new();
    for folder in folders_of_groups(root, groups) {
        // Cached files do not count as used, since the kernel drops them when memory is short.
        let used = number_after(folder.path.join("memory.stat"), folder.usage_field).unwrap_or(0);
        let limits = folder.limit_files().filter_map(|file| number_after(file, ""));
        quotas.extend(limits.map(|limit| Quota { limit, used }));
    }
    quotas
}

/// The directory of one control group, and the file and field names of its cgroup version.
struct GroupFolder {
    path: PathBuf,
    limit_names: &'static [&'static str],
    usage_field: &'static str,
}

impl GroupFolder {
    fn limit_files(&self) -> impl Iterator<Item = PathBuf> {
        self.limit_names.iter().map(|name| self.path.join(name))
    }
}

/// Lists the directories of the process's control groups and of all their ancestors. `groups` is the text of
/// `/proc/self/cgroup`, and `root` is where the control groups are mounted.
fn folders_of_groups(root: &Path, groups: &str) -> Vec<GroupFolder> {
    let mut folders = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (parts.next(), parts.next()) else { continue };

        // Version 2 has one hierarchy, without a name. Version 1 has one for each controller.
        let (mount, limit_names, usage_field) = if controllers.is_empty() {
            (root.to_owned(), &["memory.max", "memory.high"][..], "anon ")
        } else if controllers.split(',').any(|controller| controller == "memory") {
            (root.join("memory"), &["memory.limit_in_bytes"][..], "total_rss ")
        } else {
            continue;
        };

        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            folders.push(GroupFolder { path: mount.join(group), limit_names, usage_field });
        }
    }
    folders
}

/// Reads a line such as `VmSize: 1234 kB`, and returns bytes.
fn kilobytes(file: &str, field: &str) -> Option<u64> {
    number_after(file, field)?.checked_mul(1024)
}

/// The number on the first line of `file` that begins with `prefix`.
fn number_after(file: impl AsRef<Path>, prefix: &str) -> Option<u64> {
    number_in(&fs::read_to_string(file).ok()?, prefix)
}

fn number_in(text: &str, prefix: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(prefix))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_control_group_above_the_process_counts() {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("user/job/memory.max", "max\n"),
            ("user/memory.max", "9000\n"),
            ("user/memory.stat", "anon 1000\nfile 7000\n"),
            ("other/memory.max", "5\n"),
            ("memory/memory.limit_in_bytes", "700\n"),
        ] {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        let quotas = |groups| quotas_of_groups(root.path(), groups);
        assert_eq!(quotas("0::/user/job\n"), [Quota { limit: 9000, used: 1000 }]);
        assert_eq!(quotas("5:cpu:/other\n4:memory:/docker/1\n"), [Quota { limit: 700, used: 0 }]);
        assert_eq!(quotas("0::/\n"), []);
    }
}
