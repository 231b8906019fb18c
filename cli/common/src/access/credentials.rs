//! Finds a tool's password in its flags and its environment.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;

use oarlock_rpc::tcp::Credentials;

use crate::secret::read_password;

pub const USER_VARIABLE: &str = "OARLOCK_USER";

/// The environment variable that holds the password. There is no flag for the password itself, because every user of a
/// machine can read a process's command line.
const PASSWORD_VARIABLE: &str = "OARLOCK_PASSWORD";

/// Returns the credentials of `user`. The password is taken from the first of these that is set: `own_file`, the
/// variable `OARLOCK_PASSWORD`, and `node_file`. `own_file` is a password file that was named for this tool.
/// `node_file` comes last because it may have been inherited from a node's environment.
pub fn credentials(
    user: Option<&str>,
    own_file: Option<&Path>,
    node_file: Option<&Path>,
) -> anyhow::Result<Option<Credentials>> {
    let password = match chosen_file(own_file, node_file) {
        Some(file) => Some(read_password(file)?.into_bytes()),
        None => password_in_environment().map(OsString::into_vec),
    };

    let user = user.filter(|user| !user.is_empty());
    let is_given = user.is_some() || password.is_some();
    let user = user.unwrap_or(Credentials::DEFAULT_USER);
    Ok(is_given.then(|| Credentials::new(user, password.unwrap_or_default())))
}

/// The file from which [`credentials`] takes the password, if it takes it from a file.
pub(super) fn chosen_file<'a>(
    own_file: Option<&'a Path>,
    node_file: Option<&'a Path>,
) -> Option<&'a Path> {
    own_file.or(node_file.filter(|_| password_in_environment().is_none()))
}

fn password_in_environment() -> Option<OsString> {
    std::env::var_os(PASSWORD_VARIABLE).filter(|password| !password.is_empty())
}
