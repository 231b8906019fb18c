//! Makes backups readable for a Unix group. An operator enables this by assigning the backup directory to that group
//! and giving the group read permission on the directory.
//!
//! Files are created with permissions for their owner only. Group permissions are added only once a file is known to
//! belong to that group, so no other group ever gains access. This module never grants access to all users, never
//! grants write permission, and never removes a permission.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::Path;

use rustix::fs::{CWD, Dir, Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::path::Arg;

const GROUP_READS_FILE: u32 = 0o040;
const GROUP_READS_DIR: u32 = 0o050;
const GROUP: u32 = 0o070;
const ALL_USERS: u32 = 0o777;
const SET_GROUP_ID: u32 = 0o2000;

/// The group that may read a directory of backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Readers {
    pub(super) group: u32,
    /// Whether new files in the directory inherit this group (set-group-ID), even if their creator is not a member of
    /// it.
    pub(super) is_inherited: bool,
}

impl Readers {
    /// The readers of the backups in `dir`; `None` if its group may not list and enter it.
    pub fn of(dir: &Path) -> Option<Self> {
        let metadata = dir.metadata().ok()?;
        let is_inherited = metadata.mode() & SET_GROUP_ID != 0;
        let may_read = metadata.mode() & GROUP_READS_DIR == GROUP_READS_DIR;
        may_read.then_some(Self { group: metadata.gid(), is_inherited })
    }

    /// Grants the group read access to `path` and everything below it. Continues after errors, and returns the first
    /// one, with advice on fixing it.
    pub fn admit(self, path: &Path) -> Result<(), String> {
        self.admit_at(CWD, path).map_err(|error| {
            format!(
                "the group {} may read the directory of the backups, but not {}: {error}. Add this user to that \
                 group, or run `chgrp -R {0}` and `chmod -R g+rX` on the backups, and `chmod g+s` on their \
                 directory; or run `chmod g=` on the directory if the group should not read them",
                self.group,
                path.display()
            )
        })
    }

    /// Grants the group read access to `name` in the directory `parent`, and to everything below it. Symbolic links are
    /// not followed, because other users may be able to create them in the directory.
    fn admit_at(self, parent: BorrowedFd<'_>, name: impl Arg) -> io::Result<()> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = match openat(parent, name, flags, Mode::empty()) {
            // A symbolic link, or a file that was removed meanwhile.
            Err(Errno::LOOP | Errno::NOENT) => return Ok(()),
            opened => File::from(opened?),
        };
        if !file.metadata()?.is_dir() {
            return self.grant(&file, GROUP_READS_FILE);
        }

        let mut outcome = Ok(());
        for entry in Dir::read_from(&file)? {
            let entry = entry?;
            if ![c".", c".."].contains(&entry.file_name()) {
                outcome = outcome.and(self.admit_at(file.as_fd(), entry.file_name()));
            }
        }
        outcome.and(self.grant(&file, GROUP_READS_DIR))
    }

    fn grant(self, file: &File, permissions: u32) -> io::Result<()> {
        let before = file.metadata()?;
        let is_of_group = before.gid() == self.group;
        if is_of_group && before.mode() & permissions == permissions {
            return Ok(());
        }
        // A file has only one group. Changing it would take access away from the current group, on which some job may
        // depend.
        if !is_of_group && before.mode() & GROUP != 0 {
            return Err(io::Error::other(format!("the group {} reads it", before.gid())));
        }
        // The file's other hard link could be anywhere, and need not belong to a backup.
        if !before.is_dir() && before.nlink() > 1 {
            return Err(io::Error::other("a file has a further hard link"));
        }

        if !is_of_group {
            fchown(file, None, Some(self.group))?;
        }
        // Some file systems ignore the change, and report success.
        if file.metadata()?.gid() != self.group {
            return Err(ErrorKind::Unsupported.into());
        }
        // The new mode omits the set-group-ID bit, because systemd's `RestrictSUIDSGID` makes `chmod` fail for any mode
        // that includes it.
        file.set_permissions(Permissions::from_mode((before.mode() & ALL_USERS) | permissions))
    }
}

/// Grants the directory's group read access to a manual backup, unless the user's umask denies that group access to new
/// files.
///
/// The backup is in `built`, and will be renamed to `destination`.
pub fn admit_within_umask(built: &Path, destination: &Path) -> Result<(), String> {
    const OTHERS_WRITE: u32 = 0o002;

    let dir = destination.parent().filter(|parent| !parent.as_os_str().is_empty());
    let dir = dir.unwrap_or(Path::new("."));
    // Create a file and inspect its mode, to learn the effect of the umask or of a default ACL that overrides it. The
    // `umask` system call is no alternative, because it cannot read the mask without changing it.
    let probe = File::create_new(built.with_file_name("umask")).and_then(|file| file.metadata());
    let is_allowed = probe.is_ok_and(|probe| probe.mode() & GROUP_READS_FILE != 0);
    let Some(readers) = Readers::of(dir).filter(|_| is_allowed) else { return Ok(()) };

    // Do not report a failure in a world-writable directory such as /tmp. The group of such a directory was not
    // chosen to give its members access to backups.
    let is_public = fs::metadata(dir).is_ok_and(|dir| dir.mode() & OTHERS_WRITE != 0);
    readers.admit(built).or_else(|warning| if is_public { Ok(()) } else { Err(warning) })
}
