//! What Linux says about the memory of this process: the machine's, that of its control groups, and
//! its resource limits (`ulimit -d` and `ulimit -v`). Other systems say nothing.

use std::fs;
use std::path::Path;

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

/// The machine's memory.
pub(super) fn machine() -> Option<Quota> {
    let limit = kilobytes("/proc/meminfo", "MemTotal:")?;
    let available = kilobytes("/proc/meminfo", "MemAvailable:").unwrap_or(limit);
    Some(Quota { limit, used: limit.saturating_sub(available) })
}

/// `ulimit -d`, which counts all writable private memory, even if it is never touched.
pub(super) fn data() -> Option<Quota> {
    resource("Max data size", "VmData:")
}

/// `ulimit -v`, which counts mapped files too.
pub(super) fn address_space() -> Option<Quota> {
    resource("Max address space", "VmSize:")
}

/// How much writable private memory the process has.
pub(super) fn data_bytes() -> u64 {
    kilobytes("/proc/self/status", "VmData:").unwrap_or(0)
}

fn resource(limit_field: &str, status_field: &str) -> Option<Quota> {
    let limit = number_after("/proc/self/limits", limit_field)?;
    Some(Quota { limit, used: kilobytes("/proc/self/status", status_field).unwrap_or(0) })
}

/// The limits of the process's control groups, and of all groups above those.
pub(super) fn control_groups() -> Vec<Quota> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    quotas_of_groups(Path::new("/sys/fs/cgroup"), &groups)
}

/// `groups` is the text of `/proc/self/cgroup`, and the groups are mounted at `root`.
fn quotas_of_groups(root: &Path, groups: &str) -> Vec<Quota> {
    let mut quotas = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (parts.next(), parts.next()) else { continue };

        // Version 2 has one hierarchy, without a name. Version 1 has one for each controller.
        let (mount, limit_files, usage_field) = if controllers.is_empty() {
            (root.to_owned(), &["memory.max", "memory.high"][..], "anon ")
        } else if controllers.split(',').any(|controller| controller == "memory") {
            (root.join("memory"), &["memory.limit_in_bytes"][..], "total_rss ")
        } else {
            continue;
        };

        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let folder = mount.join(group);
            // Cached files do not count as used, since the kernel drops them when memory is short.
            let used = number_after(folder.join("memory.stat"), usage_field).unwrap_or(0);
            let limits = limit_files.iter().filter_map(|name| number_after(folder.join(name), ""));
            quotas.extend(limits.map(|limit| Quota { limit, used }));
        }
    }
    quotas
}

/// Reads a line such as `VmSize: 1234 kB`, and returns bytes.
fn kilobytes(file: &str, field: &str) -> Option<u64> {
    number_after(file, field)?.checked_mul(1024)
}

/// The number on the first line of `file` that begins with `prefix`.
fn number_after(file: impl AsRef<Path>, prefix: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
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
