//! Detects a backup directory whose disk or network share is not mounted. Backups would then be written to the file
//! system that contains the mount point.

use std::fs;
use std::path::{Path, PathBuf};

/// The mount point above `dir` that `/etc/fstab` names, if nothing is mounted there.
pub(super) fn missing_above(dir: &Path) -> Option<PathBuf> {
    let wanted = fs::read_to_string("/etc/fstab").ok()?;
    let mounted = fs::read_to_string("/proc/self/mounts").ok()?;
    missing_in(&wanted, &mounted, &dir.canonicalize().ok()?)
}

/// Like `missing_above`, given the text of the `wanted` and the `mounted` file system tables.
fn missing_in(wanted: &str, mounted: &str, dir: &Path) -> Option<PathBuf> {
    let point = mount_points(wanted).filter(|point| dir.starts_with(point)).max()?;
    // A container or a service may see the directory through a mount of its own.
    let is_mounted = mount_points(mounted).any(|it| it.starts_with(&point) && dir.starts_with(it));
    (!is_mounted && point.parent().is_some()).then_some(point)
}

/// The second field of each line in a table of the form that fstab(5) describes.
fn mount_points(table: &str) -> impl Iterator<Item = PathBuf> {
    let lines = table.lines().filter(|line| !line.trim_start().starts_with('#'));
    let points = lines.filter_map(|line| line.split_whitespace().nth(1));
    let points =
        points.map(|point| PathBuf::from(point.replace("\\040", " ").replace("\\011", "\t")));
    points.map(|point| resolved(&point))
}

/// Resolves symbolic links in the parent of the mount point `point`. The mount point itself is not accessed, because
/// that would block if it is a network share that hangs.
fn resolved(point: &Path) -> PathBuf {
    let parent = point.parent().and_then(|parent| parent.canonicalize().ok());
    parent
        .zip(point.file_name())
        .map_or_else(|| point.to_owned(), |(parent, name)| parent.join(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_fstab_mount_is_missing_unless_it_or_a_deeper_folder_of_the_path_is_mounted() {
        let wanted = "/dev/a / ext4\n# nas:/ /nas/old nfs\nnas:/ /nas/our\\040share nfs\n";
        let missing = |mounted, dir| missing_in(wanted, mounted, Path::new(dir));
        let dir = "/nas/our share/backups";

        assert_eq!(missing("/dev/a / ext4", dir), Some("/nas/our share".into()));
        assert_eq!(missing("nas:/ /nas/our\\040share nfs", dir), None);
        assert_eq!(missing("nas:/ /nas/our\\040share/backups nfs", dir), None);
        assert_eq!(
            missing("nas:/ /nas/our\\040share/other nfs", dir),
            Some("/nas/our share".into())
        );
        assert_eq!(missing("", "/nas/old/backups"), None);
    }
}
