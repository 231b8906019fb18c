//! Tests the file permissions of backups. If the backup directory is readable by its Unix group,
//! then the backups in it are readable by that group too. Other users can never read them.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use oarlock_processes::{Addrs, Process, Program, Serve};
use redis::Commands as _;
use tempfile::TempDir;

use crate::support::processes::{program, redis_at, run_ok, wait_for};

/// Ids that only the tests which run as root use.
const NODE_USER: u32 = 61_001;
const JOB_GROUP: u32 = 61_002;

/// One node with a `--backup-dir`, under the umask of the systemd unit.
struct Site {
    node: Option<Process>,
    addrs: Addrs,
    dir: TempDir,
}

fn with_umask(program: &Program, umask: &str) -> Program {
    program.through(["sh", "-c", &format!("umask {umask} && exec \"$@\""), "sh"])
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

/// Lists `path` and everything below it. Each item has the path, its Unix group, and its permission
/// bits for the group and for other users.
fn permissions_in(path: &Path) -> Vec<(PathBuf, u32, u32)> {
    let Ok(metadata) = path.symlink_metadata() else { return Vec::new() };
    let below = fs::read_dir(path).into_iter().flatten().flatten();
    let mut permissions: Vec<_> = below.flat_map(|entry| permissions_in(&entry.path())).collect();
    permissions.push((path.to_owned(), metadata.gid(), metadata.mode() & 0o77));
    permissions
}

/// Whether `group` may read `path` and everything below it, and no additional permission is granted.
fn is_read_by(group: u32, path: &Path) -> bool {
    permissions_in(path).iter().all(|(path, found, permissions)| {
        *found == group && *permissions == if path.is_dir() { 0o50 } else { 0o40 }
    })
}

fn is_private(path: &Path) -> bool {
    permissions_in(path).iter().all(|(_, _, permissions)| *permissions == 0)
}

fn has_file(folder: &Path) -> bool {
    fs::read_dir(folder).unwrap().flatten().any(|entry| {
        let path = entry.path();
        path.is_file() || (path.is_dir() && has_file(&path))
    })
}

impl Site {
    fn new(mode: u32) -> Self {
        let site = Self { node: None, addrs: Addrs::free(), dir: tempfile::tempdir().unwrap() };
        fs::create_dir(site.backup_dir()).unwrap();
        set_mode(&site.backup_dir(), mode);
        site
    }

    /// A setup in which the node runs as a user who owns the backup directory, but is not a member
    /// of that directory's Unix group.
    fn for_other_user(mode: u32) -> Self {
        let site = Self::new(mode);
        chown(site.dir.path(), Some(NODE_USER), None).unwrap();
        chown(site.backup_dir(), Some(NODE_USER), Some(JOB_GROUP)).unwrap();
        set_mode(&site.backup_dir(), mode);
        site
    }

    fn backup_dir(&self) -> PathBuf {
        self.dir.path().join("backups")
    }

    fn group(&self) -> u32 {
        self.backup_dir().metadata().unwrap().gid()
    }

    fn start(&mut self, program: &Program, flags: &[&str]) {
        let serve = Serve::new(1, &self.dir.path().join("node"), self.addrs);
        let serve = serve.flag("--segment-bytes", 1 << 16).flags(flags);
        let serve = serve.flag("--backup-dir", self.backup_dir().display());
        let mut command = serve.command(with_umask(program, "077").command());
        self.node = Some(Process::start(&mut command, self.dir.path().join("log")).unwrap());
        wait_for("a write", || redis_at(self.addrs.client).set::<_, _, ()>("k", "v").ok());
    }

    /// Starts the node as [`NODE_USER`]. That user may be unable to access the executable in its
    /// build directory.
    fn start_as_other_user(&mut self, flags: &[&str]) {
        let copy = self.dir.path().join("oarlock");
        let mut copying = std::process::Command::new("install");
        assert!(copying.arg(env!("CARGO_BIN_EXE_oarlock")).arg(&copy).status().unwrap().success());

        let id = NODE_USER.to_string();
        let setpriv = ["setpriv", "--reuid", &id, "--regid", &id, "--clear-groups"];
        self.start(&Program::new(copy).through(setpriv), flags);
    }

    /// Waits for the given number of backups and for a file in the archive, stops the node, and returns
    /// their paths.
    fn stop_after(&mut self, backups: usize) -> Vec<PathBuf> {
        let mut node = self.node.take().unwrap();
        wait_for("the backups", || {
            (node.log().text().matches("made the backup").count() >= backups).then_some(())
        });
        wait_for("a file in the archive", || self.archive().filter(|it| has_file(it)));
        assert!(node.terminate().success());
        self.contents()
    }

    fn archive(&self) -> Option<PathBuf> {
        self.contents().into_iter().find(|path| path.to_str().unwrap().contains(".archive-"))
    }

    /// The paths in the backup directory, except for those that end in `.incomplete`. A node that
    /// stops while it verifies a backup may leave the backup under that temporary name.
    fn contents(&self) -> Vec<PathBuf> {
        let paths = fs::read_dir(self.backup_dir()).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.extension().is_none_or(|it| it != "incomplete")).collect()
    }
}

#[test]
fn the_group_of_the_directory_reads_scheduled_backups_and_the_archive_but_not_the_data() {
    for mode in [0o755, 0o2770] {
        let mut site = Site::new(mode);
        site.start(&program(), &["--backup-every", "1s"]);
        for path in site.stop_after(2) {
            assert!(is_read_by(site.group(), &path), "{mode:o}: {:?}", permissions_in(&path));
        }
        assert!(is_private(&site.dir.path().join("node")));
    }
}

#[test]
fn private_backups_open_to_the_group_once_the_directory_does() {
    let mut site = Site::new(0o715);
    site.start(&program(), &["--backup-every", "1s"]);
    let old = site.stop_after(1);
    assert!(old.iter().all(|path| is_private(path)), "{:?}", permissions_in(&site.backup_dir()));

    // The node must not change the permissions of an operator's own file or of the target of a link.
    let foreign = site.backup_dir().join("notes");
    fs::write(&foreign, "").unwrap();
    set_mode(&foreign, 0o600);
    symlink(&foreign, site.backup_dir().join("scheduled-2020-01-01T00-00-00Z")).unwrap();
    fs::hard_link(&foreign, site.backup_dir().join("scheduled-2020-01-02T00-00-00Z")).unwrap();

    site.start(&program(), &["--backup-every", "1s", "--backup-keep", "1000"]);
    set_mode(&site.backup_dir(), 0o750);
    wait_for("the group reads the old backups", || {
        old.iter().all(|path| is_read_by(site.group(), path)).then_some(())
    });
    // The node exits only after it has processed the whole directory.
    site.stop_after(1);
    assert!(is_private(&foreign));
}

#[test]
fn an_archive_that_is_linked_to_another_disk_goes_on() {
    let mut site = Site::new(0o2750);
    site.start(&program(), &["--backup-every", "1s"]);
    site.stop_after(1);

    let archive = site.archive().unwrap();
    let elsewhere = tempfile::tempdir_in("/dev/shm").unwrap();
    fs::remove_dir_all(&archive).unwrap();
    symlink(elsewhere.path(), &archive).unwrap();

    site.start(&program(), &[]);
    wait_for("a file on the other disk", || has_file(elsewhere.path()).then_some(()));
    site.stop_after(0);
}

#[test]
fn a_backup_by_hand_opens_to_the_group_only_if_the_directory_and_the_umask_allow_it() {
    let mut site = Site::new(0o700);
    site.start(&program(), &["--no-archive", "--backup-every", "365d"]);
    // A node serves one backup at a time, so wait for the only scheduled one.
    site.node.as_ref().unwrap().log().wait_for("made the backup");
    let addr = site.addrs.client.to_string();
    run_ok(&["group", "add", "--addr", &addr]);

    for (mode, umask, is_read) in
        [(0o755, "000", true), (0o755, "077", false), (0o700, "022", false)]
    {
        let dir = site.dir.path().join(format!("{mode:o}-{umask}"));
        fs::create_dir(&dir).unwrap();
        set_mode(&dir, mode);
        let backup = dir.join("backup");
        let args = ["backup", backup.to_str().unwrap()];
        with_umask(&program(), umask).ask(site.addrs.client, &args).unwrap();

        let is_right =
            if is_read { is_read_by(site.group(), &backup) } else { is_private(&backup) };
        assert!(is_right, "{:?}", permissions_in(&dir));
    }
}

mod as_root {
    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn backups_get_the_group_of_the_directory_in_place_of_the_nodes_own() {
        let mut site = Site::for_other_user(0o750);
        site.start(&program(), &["--backup-every", "1s"]);
        for path in site.stop_after(2) {
            assert!(is_read_by(JOB_GROUP, &path), "{:?}", permissions_in(&path));
        }
    }

    #[test]
    #[ignore = "needs root and setpriv"]
    fn a_node_outside_the_group_passes_it_on_from_a_directory_with_the_set_group_id_bit() {
        let mut site = Site::for_other_user(0o2750);
        site.start_as_other_user(&["--backup-every", "1s"]);
        for path in site.stop_after(2) {
            assert!(is_read_by(JOB_GROUP, &path), "{:?}", permissions_in(&path));
        }
    }

    #[test]
    #[ignore = "needs root and setpriv"]
    fn a_node_that_cannot_give_its_backups_the_group_keeps_them_private_and_warns() {
        let mut site = Site::for_other_user(0o755);
        site.start_as_other_user(&["--backup-every", "1s"]);
        site.node.as_ref().unwrap().log().wait_for("Add this user to that group");
        for path in site.stop_after(2) {
            assert!(is_private(&path), "{:?}", permissions_in(&path));
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn backups_that_another_group_reads_stay_with_that_group() {
        let mut site = Site::for_other_user(0o755);
        site.start(&program(), &["--backup-every", "1s"]);
        let old = site.stop_after(1);

        chown(site.backup_dir(), None, Some(JOB_GROUP + 1)).unwrap();
        site.start(&program(), &["--backup-every", "1s"]);
        let is_new_backup =
            |path: &PathBuf| path.to_str().unwrap().contains("scheduled-") && !old.contains(path);
        let new = wait_for("a new backup", || site.contents().into_iter().find(is_new_backup));
        site.stop_after(0);

        assert!(is_read_by(JOB_GROUP + 1, &new), "{:?}", permissions_in(&new));
        for path in old.iter().filter(|path| path.to_str().unwrap().contains("scheduled-")) {
            assert!(path.exists() && is_read_by(JOB_GROUP, path), "{:?}", permissions_in(path));
        }
    }
}
