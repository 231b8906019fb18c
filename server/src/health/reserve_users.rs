//! Reports a name in the setting `reserve-users` that is not a user. `CONFIG SET` accepts any name, because the user
//! may be created later, so a typo would otherwise go unnoticed until the store is full.

use oarlock_keyspace::Settings;
use oarlock_keyspace::users::DEFAULT_USER;

/// The advice does not include the name, because the health can be read without a password.
pub(super) fn advice(settings: &Settings) -> Option<String> {
    let (_, names) = settings.pairs().find(|(setting, _)| *setting == "reserve-users")?;
    let is_user =
        |name: &str| name == DEFAULT_USER || settings.users().get(name.as_bytes()).is_some();
    if names.split_whitespace().all(is_user) {
        return None;
    }
    let advice = "A name in reserve-users is not a user. Compare `CONFIG GET reserve-users` with `ACL USERS`.";
    Some(advice.to_owned())
}
