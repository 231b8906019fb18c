//! Detects a backup directory whose disk or network share is not mounted. Backups would then be written to the file
//! system that contains the mount point.
//!
//! A mount is expected if `/etc/fstab` lists it, or if the node has seen it before. The latter covers mount units,
//! automounters and disks that were mounted by hand.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// A file in the node's data directory, with two lines: the backup directory, and the mount point on which it was last
/// seen. It exists only if the backups have been on a different file system than the data.
const RECORD: &str = "BACKUP_MOUNT";

/// Fails if the file system of the backup directory `dir` is not mounted. `data` is the node's data directory.
pub(super) fn check(dir: &Path, data: &Path) -> Result<(), String> {
    if let Some(point) = missing_above(dir) {
        return Err(format!("/etc/fstab names {}, and nothing is mounted there", point.display()));
    }
    // A directory that does not exist is reported by the archive and by the next backup.
    let Ok(dir) = dir.canonicalize() else { return Ok(()) };
    let Some(device) = device_of(&dir) else { return Ok(()) };
    let on_device = dir.ancestors().take_while(|it| device_of(it) == Some(device));
    let point = on_device.last().unwrap_or(&dir);

    let record = data.join(RECORD);
    let recorded = fs::read_to_string(&record).unwrap_or_default();
    if let Some(lost) = lost_mount(&recorded, &dir, point) {
        return Err(format!(
            "a file system was mounted at {lost} earlier, and is not mounted now; if that is intended, delete {}",
            record.display()
        ));
    }
    let current = format!("{}\n{}\n", dir.display(), point.display());
    if recorded != current && device_of(data) != Some(device) {
        // The next check tries again.
        _ = fs::write(&record, current);
    }
    Ok(())
}

fn device_of(path: &Path) -> Option<u64> {
    Some(path.metadata().ok()?.dev())
}

/// The `recorded` mount point of `dir`, if `dir` is now on a file system that is mounted further up, at `point`.
/// Device numbers are not compared, because they can change with every mount.
fn lost_mount<'a>(recorded: &'a str, dir: &Path, point: &Path) -> Option<&'a str> {
    let (recorded_dir, recorded_point) = recorded.strip_suffix('\n')?.split_once('\n')?;
    (Path::new(recorded_dir) == dir && !point.starts_with(recorded_point)).then_some(recorded_point)
}

/// The mount point above `dir` that `/etc/fstab` names, if nothing is mounted there.
fn missing_above(dir: &Path) -> Option<PathBuf> {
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
    fn a_mount_that_was_seen_before_is_missed_without_an_fstab_entry() {
        let lost = |dir: &str, point: &str| {
            lost_mount("/nas/backups\n/nas\n", Path::new(dir), Path::new(point))
        };
        assert_eq!(lost("/nas/backups", "/"), Some("/nas"));
        assert_eq!(lost("/nas/backups", "/nas"), None);
        assert_eq!(lost("/nas/backups", "/nas/backups"), None);
        assert_eq!(lost("/var/backups", "/"), None, "--backup-dir has changed");
    }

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
