//! A user, and all users of a store.
//!
//! A user is stored and sent as a text *record*: the version of the settings that created it, its name, and its rules
//! as `ACL LIST` shows them, separated by spaces.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::password::PasswordHash;
use super::rule::{Rule, join_selectors};
use super::selector::Selector;

/// The user of a connection that has not logged in as another. It has all permissions and no password until it is
/// changed.
pub const DEFAULT_USER: &str = "default";

/// The name of the emergency login, which no stored user may have. A node can be configured to let its operator log in
/// with this name when all passwords are lost.
pub const RESCUE_USER: &str = "oarlock-rescue";

/// The maximum total size of all user records. They are repeated in the header of every snapshot section.
pub(crate) const USERS_BYTES_MAX: usize = 512 << 10;

/// The maximum size of one user's record, which bounds the work of a permission check.
pub(crate) const USER_BYTES_MAX: usize = 16 << 10;

/// One user. It displays as its rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    name: String,
    made_at: u64,
    is_on: bool,
    /// `None` if any password will do.
    passwords: Option<Vec<PasswordHash>>,
    /// Never empty.
    selectors: Vec<Selector>,
}

impl User {
    /// A disabled user without passwords or permissions.
    pub(crate) fn new(name: &str, made_at: u64) -> Self {
        let passwords = Some(Vec::new());
        let selectors = vec![Selector::default()];
        Self { name: name.to_owned(), made_at, is_on: false, passwords, selectors }
    }

    /// A user that has all permissions and needs no password.
    pub fn with_all_rights(name: &str) -> Self {
        Self::from_record(&format!("0 {name} on nopass ~* &* +@all")).expect("the rules are valid")
    }

    /// The same user, with `password` as its only one.
    #[must_use]
    pub fn with_password(self, password: PasswordHash) -> Self {
        self.with_passwords(Some(vec![password]))
    }

    /// The same user with these `passwords`, or with `None` for any.
    pub(crate) fn with_passwords(self, passwords: Option<Vec<PasswordHash>>) -> Self {
        Self { passwords, ..self }
    }

    /// The user's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether `other` is a version of the same user. A user that was deleted and then created again with the same name
    /// is a different one.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.name == other.name && self.made_at == other.made_at
    }

    /// The version of the settings that created this user.
    pub(super) fn made_at(&self) -> u64 {
        self.made_at
    }

    /// Whether new connections may authenticate as this user.
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// The hashes of the passwords, or `None` if any password will do.
    pub fn passwords(&self) -> Option<&[PasswordHash]> {
        self.passwords.as_deref()
    }

    /// Whether a connection may authenticate as this user with `password`, or without one.
    pub fn accepts(&self, password: Option<PasswordHash>) -> bool {
        let is_among = |hashes: &[PasswordHash]| password.is_some_and(|it| hashes.contains(&it));
        self.is_on && self.passwords().is_none_or(is_among)
    }

    /// The user's sets of permissions. Rules outside parentheses change the first one.
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// Whether the user may do everything.
    #[inline]
    pub fn is_unrestricted(&self) -> bool {
        self.selectors.iter().any(Selector::is_unrestricted)
    }

    /// Applies one rule. Errors use Redis's wording.
    pub(crate) fn apply(&mut self, rule: Rule) -> Result<(), &'static str> {
        match rule {
            Rule::On => self.is_on = true,
            Rule::Off => self.is_on = false,
            Rule::AddPassword(hash) => {
                let hashes = self.passwords.get_or_insert_default();
                if !hashes.contains(&hash) {
                    hashes.push(hash);
                }
            }
            Rule::RemovePassword(hash) => {
                let hashes = self.passwords.as_mut().filter(|hashes| hashes.contains(&hash));
                let missing = "The password you are trying to remove from the user does not exist";
                hashes.ok_or(missing)?.retain(|other| *other != hash);
            }
            Rule::AnyPassword => self.passwords = None,
            Rule::ResetPasswords => self.passwords = Some(Vec::new()),
            Rule::Reset => *self = Self::new(&self.name, self.made_at),
            Rule::Permission(permission) => self.selectors[0].apply(permission)?,
            Rule::AddSelector(permissions) => {
                let mut selector = Selector::default();
                permissions.into_iter().try_for_each(|permission| selector.apply(permission))?;
                self.selectors.push(selector);
            }
            Rule::ClearSelectors => self.selectors.truncate(1),
            Rule::Ignored => {}
        }
        Ok(())
    }

    pub(crate) fn record(&self) -> String {
        format!("{} {} {self}", self.made_at, self.name)
    }

    fn from_record(record: &str) -> Result<Self, String> {
        let invalid = |why| format!("the user `{record}` is not valid: {why}");
        let mut words = record.split(' ');
        let made_at = words.next().and_then(|number| number.parse().ok());
        let (made_at, name) = made_at.zip(words.next()).ok_or_else(|| invalid("it has no name"))?;

        let mut user = Self::new(name, made_at);
        for rule in join_selectors(words) {
            Rule::parse(&rule).and_then(|rule| user.apply(rule)).map_err(invalid)?;
        }
        Ok(user)
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_on { "on" } else { "off" })?;
        match &self.passwords {
            None => f.write_str(" nopass")?,
            Some(hashes) => hashes.iter().try_for_each(|hash| write!(f, " #{hash}"))?,
        }

        write!(f, " {}", self.selectors[0].rules())?;
        self.selectors[1..].iter().try_for_each(|selector| write!(f, " ({})", selector.rules()))
    }
}

/// The users that `ACL SETUSER` has created or changed. Clones share them, and copy on write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct Users {
    by_name: Arc<BTreeMap<String, Arc<User>>>,
    /// The length of all records.
    bytes: usize,
}

impl Users {
    /// The user of this name. The [default user](DEFAULT_USER) is missing until it is changed.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.by_name.get(str::from_utf8(name).ok()?)
    }

    /// All users, in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// Whether no user has been made or changed.
    pub fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds `user`, in place of any other of its name.
    pub(crate) fn insert(&mut self, user: User) {
        self.remove(&user.name);
        self.bytes += user.record().len();
        Arc::make_mut(&mut self.by_name).insert(user.name.clone(), Arc::new(user));
    }

    /// Builds the two users that a gateway offers its clients. Both are copies of the first user in `self`, which is
    /// the gateway's own user. One keeps that user's name and requires one of `passwords`. The other is the
    /// `default` user, and requires no password.
    pub(crate) fn as_default_user(&self, passwords: Vec<PasswordHash>) -> Self {
        let mut by_name = BTreeMap::new();
        if let Some(user) = self.iter().next() {
            let with = |passwords| Arc::new(User::clone(user).with_passwords(passwords));
            by_name.insert(user.name.clone(), with(Some(passwords)));
            by_name.insert(DEFAULT_USER.to_owned(), with(None));
        }
        Self { by_name: Arc::new(by_name), bytes: self.bytes }
    }

    /// Returns whether there was such a user.
    pub(crate) fn remove(&mut self, name: &str) -> bool {
        let removed = Arc::make_mut(&mut self.by_name).remove(name);
        self.bytes -= removed.as_ref().map_or(0, |user| user.record().len());
        removed.is_some()
    }
}

impl From<Users> for Vec<String> {
    fn from(users: Users) -> Self {
        users.iter().map(|user| user.record()).collect()
    }
}

impl TryFrom<Vec<String>> for Users {
    type Error = String;

    fn try_from(records: Vec<String>) -> Result<Self, String> {
        let mut users = Self::default();
        for record in records {
            users.insert(User::from_record(&record)?);
        }
        Ok(users)
    }
}
