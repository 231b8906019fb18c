//! How much memory this process may still take: the least of the machine's free memory, the limits
//! of the process's control groups, and its resource limits (`ulimit -v` and `ulimit -d`).

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

use super::simd;

/// The address space that glibc reserves for the arena of a thread.
const ARENA_BYTES: usize = 64 << 20;

/// The bytes that this process may still take, or `None` if the system does not tell.
pub fn available() -> Option<usize> {
    let free = kilobytes("/proc/meminfo", "MemAvailable:");
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let in_groups = left_in_groups(Path::new("/sys/fs/cgroup"), &groups);

    [free, in_groups, address_space()].into_iter().flatten().min()
}

/// The address space that the resource limits leave, if there is a limit. It counts memory that is
/// only reserved, too, and an allocation beyond it aborts the process.
pub(crate) fn address_space() -> Option<usize> {
    let left = |resource, status_field| {
        let limit = usize::try_from(getrlimit(resource).current?).ok()?;
        let used = kilobytes("/proc/self/status", status_field).unwrap_or(0);
        Some(limit.saturating_sub(used))
    };
    [left(Resource::As, "VmSize:"), left(Resource::Data, "VmData:")].into_iter().flatten().min()
}

/// Under a limit on address space, lets the arenas of `malloc` reserve an eighth of it at most.
/// Threads then share arenas.
pub(crate) fn limit_arenas() {
    if let Some(space) = address_space() {
        // The first arena is the program's heap, which reserves nothing.
        let count = 1 + space / 8 / ARENA_BYTES;
        simd::set_arenas_max(i32::try_from(count).unwrap_or(i32::MAX));
    }
}

/// The least memory that any control group of the process, or any group above those, has left.
/// `groups` is the text of `/proc/self/cgroup`, and the groups are mounted at `root`.
fn left_in_groups(root: &Path, groups: &str) -> Option<usize> {
    let mut left = Vec::new();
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
            left.extend(limits.map(|limit| limit.saturating_sub(used)));
        }
    }
    left.into_iter().min()
}

/// Reads a line such as `VmSize: 1234 kB`, and returns bytes.
fn kilobytes(file: &str, field: &str) -> Option<usize> {
    number_after(file, field)?.checked_mul(1024)
}

/// The number on the first line of `file` that begins with `prefix`.
fn number_after(file: impl AsRef<Path>, prefix: &str) -> Option<usize> {
    let text = fs::read_to_string(file).ok()?;
    let rest = text.lines().find_map(|line| line.strip_prefix(prefix))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_control_group_above_the_process_decides() {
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

        assert_eq!(left_in_groups(root.path(), "0::/user/job\n"), Some(8000));
        assert_eq!(left_in_groups(root.path(), "5:cpu:/other\n4:memory:/docker/1\n"), Some(700));
        assert_eq!(left_in_groups(root.path(), "0::/\n"), None);
    }
}
