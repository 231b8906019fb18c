//! Finds a tool's password in its flags and its environment.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;

use oarlock_rpc::tcp::Credentials;

use crate::secret::read_password;

pub const USER_VARIABLE: &str = "OARLOCK_USER";

/// The password has no flag, because every user of a machine can read a command line.
const PASSWORD_VARIABLE: &str = "OARLOCK_PASSWORD";

/// The credentials of `user`. The password comes from `own_file`, or else from `OARLOCK_PASSWORD`, or
/// else from `node_file`, which may be meant for a node.
pub fn credentials(
    user: Option<&str>,
    own_file: Option<&Path>,
    node_file: Option<&Path>,
) -> anyhow::Result<Option<Credentials>> {
    let given = std::env::var_os(PASSWORD_VARIABLE).filter(|password| !password.is_empty());
    let password = match own_file.or(node_file.filter(|_| given.is_none())) {
        Some(file) => Some(read_password(file)?.into_bytes()),
        None => given.map(OsString::into_vec),
    };

    let user = user.filter(|user| !user.is_empty());
    let is_given = user.is_some() || password.is_some();
    let user = user.unwrap_or(Credentials::DEFAULT_USER);
    Ok(is_given.then(|| Credentials::new(user, password.unwrap_or_default())))
}
