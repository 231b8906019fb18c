//! Detects changes of the password in a gateway's `--password-file`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use oarlock_rpc::tcp::Credentials;
use oarlock_sync::text_file;

pub(super) struct PasswordFile {
    path: PathBuf,
    /// The gateway's user, with its current password.
    credentials: Credentials,
    /// Whether the last read has failed, so that a lasting failure is logged only once.
    has_failed: bool,
}

impl PasswordFile {
    /// Returns `None` if `path` is a pipe or a device. Reading that again could block forever.
    pub(super) fn new(path: PathBuf, credentials: Option<Credentials>) -> Option<Self> {
        let is_special = fs::metadata(&path).is_ok_and(|it| !it.is_file());
        let credentials =
            credentials.unwrap_or_else(|| Credentials::new(Credentials::DEFAULT_USER, ""));
        (!is_special).then_some(Self { path, credentials, has_failed: false })
    }

    /// Reads the file, and returns the new credentials if the password has changed.
    pub(super) fn reload(&mut self) -> Option<Credentials> {
        let path = self.path.display();
        let result = read_password(&self.path);
        let had_failed = std::mem::replace(&mut self.has_failed, result.is_err());
        match result {
            Ok(password) if !self.credentials.has_password(password.as_bytes()) => {
                log::info!("read a new password from {path}");
                self.credentials = Credentials::new(self.credentials.user(), password);
                Some(self.credentials.clone())
            }
            Err(error) if !had_failed => {
                log::warn!("cannot read the password in {path}: {error}; keeping the current one");
                None
            }
            _ => None,
        }
    }
}

/// The file's first line. The command-line tools read a password file in the same way.
fn read_password(path: &Path) -> io::Result<String> {
    let text = text_file::read(path)?;
    let line = text.lines().next();
    let password = line.filter(|it| !it.is_empty()).map(str::to_owned);
    password.ok_or_else(|| io::Error::other("its first line is empty"))
}
