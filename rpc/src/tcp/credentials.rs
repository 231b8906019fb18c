//! The user and the password with which a client identifies itself.

use std::fmt;

/// A user's name and password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    user: String,
    password: Vec<u8>,
}

impl Credentials {
    /// The user of a client that gives only a password, as in Redis.
    pub const DEFAULT_USER: &str = "default";
    /// The longest name that a hello carries, in bytes.
    pub const USER_BYTES_MAX: usize = 255;
    /// The longest password that a hello carries, in bytes.
    pub const PASSWORD_BYTES_MAX: usize = 512;

    /// The credentials of `user`. If the name or the password is longer than `USER_BYTES_MAX` or `PASSWORD_BYTES_MAX`,
    /// every call of a `TcpEnd` that uses them fails with a `Denial`.
    pub fn new(user: impl Into<String>, password: impl Into<Vec<u8>>) -> Self {
        Self { user: user.into(), password: password.into() }
    }

    /// The user's name.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The password.
    pub fn password(&self) -> &[u8] {
        &self.password
    }

    /// Whether the password is `expected`. The time taken does not reveal where the two differ.
    pub fn has_password(&self, expected: &[u8]) -> bool {
        let differing = self.password.iter().zip(expected).fold(0, |all, (a, b)| all | (a ^ b));
        differing == 0 && self.password.len() == expected.len()
    }

    /// Returns an error message if the credentials are too long for the handshake.
    pub(crate) fn check_lengths(&self) -> Result<(), String> {
        let parts = [
            ("user's name", self.user.len(), Self::USER_BYTES_MAX),
            ("password", self.password.len(), Self::PASSWORD_BYTES_MAX),
        ];
        match parts.into_iter().find(|(_, len, max)| len > max) {
            Some((part, len, max)) => {
                Err(format!("the {part} has {len} bytes; use one of at most {max}"))
            }
            None => Ok(()),
        }
    }

    /// Appends the credentials to a hello. Their lengths have been checked.
    pub(crate) fn encode(&self, body: &mut Vec<u8>) {
        body.push(self.user.len() as u8);
        body.extend(self.user.as_bytes());
        body.extend((self.password.len() as u16).to_le_bytes());
        body.extend(&self.password);
    }

    /// Reads the credentials with which `bytes` begin.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (user_len, rest) = bytes.split_first()?;
        let (user, rest) = rest.split_at_checked((*user_len).into())?;
        let (password_len, rest) = rest.split_first_chunk()?;
        let password = rest.get(..u16::from_le_bytes(*password_len).into())?;
        Some(Self::new(str::from_utf8(user).ok()?, password))
    }
}

impl fmt::Debug for Credentials {
    /// Does not show the password, which might end up in a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}
