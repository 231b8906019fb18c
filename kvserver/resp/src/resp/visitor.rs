//! Applies the ACL to *visitors*, which are programs other than Redis clients: Oarlock's tools,
//! clerks (Rust clients), and browsers that use the console.
//!
//! A visitor's login, and each call that needs an admin permission, are checked against an ACL that
//! was just read from a leader. A clerk's request is handled differently: it carries the user's
//! identity, and the store checks the permissions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use oarlock_keyspace::Caller;
use oarlock_keyspace::users::{DEFAULT_USER, Denial, PasswordHash, User};
use parking_lot::Mutex;

use super::server_state::FrontEnd;
use super::server_state::admin_right::AdminRight;
use super::server_state::denials::Refusal;
use super::server_state::users::{Login, Proof, Review};

/// How long a login waits for the leader to provide the ACL. A leader that has just lost its
/// majority takes more than two seconds to reply, and by then a tool has abandoned its handshake.
/// So this limit is well below that time.
const LOGIN_WAIT_MAX: Duration = Duration::from_millis(750);

/// The credentials that a visitor presents.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Claim<'a> {
    /// It names no user, and so is the default user if that needs no password.
    None,
    /// A user and its password.
    Password(&'a str, &'a [u8]),
    /// The name in a verified client certificate. If no user has it, this is like `None`.
    Certificate(&'a str),
}

impl<'a> Claim<'a> {
    pub(super) fn name_and_proof(self) -> (&'a str, Proof) {
        match self {
            Self::None => (DEFAULT_USER, Proof::None),
            Self::Password(name, password) => (name, Proof::Password(PasswordHash::of(password))),
            Self::Certificate(name) => (name, Proof::Certificate),
        }
    }
}

/// Why a visitor may not do something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotAllowed {
    /// The node has not read the ACL from a leader yet. A retry may succeed.
    #[error("this node cannot tell who may do that before it has found a leader")]
    UsersUnknown,
    /// The visitor has given no password, and needs one.
    #[error("this needs a user and its password")]
    NeedsPassword,
    /// The password is wrong, or the user is switched off or deleted.
    #[error("the user or the password is wrong")]
    WrongPassword,
    /// The visitor's user lacks a permission.
    #[error("{0}")]
    NoRight(String),
}

/// The login of one connection that is not a Redis client. Its methods may block while the node asks its leader.
#[doc(hidden)]
pub struct Guest {
    front: Arc<FrontEnd>,
    name: String,
    proof: Proof,
    /// Describes the visitor in `ACL LOG`.
    address: String,
    login: Mutex<Option<Login>>,
    /// Whether the ACL has been read from a leader since the visitor connected.
    has_read_users: AtomicBool,
}

impl Guest {
    /// A visitor of `front` from `address`. Its `claim` is checked when it first does something.
    pub fn new(front: Arc<FrontEnd>, claim: Claim<'_>, address: String) -> Self {
        let (name, proof) = claim.name_and_proof();
        let has_read_users = AtomicBool::new(!front.store.may_lag());
        Self {
            front,
            name: name.to_owned(),
            proof,
            address,
            login: Mutex::default(),
            has_read_users,
        }
    }

    /// Fails unless the visitor's credentials are valid. If the leader does not reply in time, the
    /// error says that the users are unknown.
    pub fn check_login(&self) -> Result<(), NotAllowed> {
        self.login(Some(Instant::now() + LOGIN_WAIT_MAX)).map(drop)
    }

    /// Fails unless the visitor's user has the admin permission `right`.
    pub fn check(&self, right: AdminRight) -> Result<(), NotAllowed> {
        if self.front.store.may_lag() {
            self.read_users(Some(Instant::now() + LOGIN_WAIT_MAX));
        }
        self.decide(|login| login.user.check(&right.row(), &[]))
    }

    /// Records `action` in the audit log, with the visitor's user and address.
    #[doc(hidden)]
    pub fn log_action(&self, action: &str) {
        self.front.audit.record(&self.name, &self.address, action);
    }

    /// Whether the ACL has been read from a leader since the visitor connected.
    pub fn has_read_users(&self) -> bool {
        self.has_read_users.load(Ordering::Acquire)
    }

    /// Reads the ACL from a leader.
    pub fn require_users(&self) -> Result<(), NotAllowed> {
        if self.read_users(None) { Ok(()) } else { Err(NotAllowed::UsersUnknown) }
    }

    /// Runs `check` with the visitor's user, and with the `Caller` metadata that identifies this
    /// user in a request to the store.
    pub fn authorize<T>(
        &self,
        check: impl Fn(&User, Option<Caller>) -> Result<T, Denial>,
    ) -> Result<T, NotAllowed> {
        self.decide(|login| check(&login.user, login.caller()))
    }

    /// Runs `check`. As for a Redis client, a denial is final only after an attempt to read the ACL
    /// from the leader.
    fn decide<T>(&self, check: impl Fn(&Login) -> Result<T, Denial>) -> Result<T, NotAllowed> {
        if let Ok(allowed) = check(&self.login(None)?) {
            return Ok(allowed);
        }
        self.read_users(None);

        let login = self.login(None)?;
        check(&login).map_err(|denial| {
            self.record(Refusal::denied_command(login.user.name(), &denial, false));
            NotAllowed::NoRight(denial.describe(&login.user))
        })
    }

    fn login(&self, deadline: Option<Instant>) -> Result<Login, NotAllowed> {
        if !self.front.users.are_current() && !self.read_users(deadline) {
            return Err(NotAllowed::UsersUnknown);
        }
        if let Some(login) = self.log_in() {
            return Ok(login);
        }
        if !matches!(self.proof, Proof::None)
            && self.read_users(deadline)
            && let Some(login) = self.log_in()
        {
            return Ok(login);
        }

        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(NotAllowed::UsersUnknown);
        }
        if !matches!(self.proof, Proof::Password(_)) {
            return Err(NotAllowed::NeedsPassword);
        }
        self.record(Refusal::failed_login(self.name.as_bytes()));
        Err(NotAllowed::WrongPassword)
    }

    /// Logs in against the ACL that this node knows now. The login is cached only once the ACL has
    /// been read from a leader.
    fn log_in(&self) -> Option<Login> {
        let is_lasting = self.has_read_users.load(Ordering::Acquire);
        let users = &self.front.users;
        let mut login = self.login.lock();
        login.take_if(|login| matches!(users.review(login), Review::Lapsed | Review::Deleted));
        let mut present = login.take().or_else(|| users.log_in(self.name.as_bytes(), self.proof));
        if is_lasting {
            present.iter_mut().for_each(Login::confirm);
            login.clone_from(&present);
        }

        // If no user has the certificate's name, fall back to an anonymous login. That login is not
        // cached but repeated for each call, so the visitor loses access as soon as anonymous
        // access is revoked.
        let anonymous =
            || users.log_in_anonymously().filter(|_| matches!(self.proof, Proof::Certificate));
        present.or_else(anonymous)
    }

    /// Returns whether the leader has answered.
    fn read_users(&self, deadline: Option<Instant>) -> bool {
        let has_read = self.front.store.has_leader() && self.front.users.read_now(deadline).is_ok();
        self.has_read_users.fetch_or(has_read, Ordering::AcqRel);
        has_read
    }

    fn record(&self, refusal: Refusal) {
        self.front
            .denials
            .record(refusal, format!("addr={} user={}", self.address, self.name.escape_debug()));
    }
}

impl FrontEnd {
    /// Whether `ACL SETUSER` has made or changed a user, as far as this node knows.
    pub fn has_users(&self) -> bool {
        self.users.lacks_first() || !self.users.stored().is_empty()
    }

    /// Whether this node's ACL is current and gives all permissions to clients without a password.
    #[doc(hidden)]
    pub fn is_open(&self) -> bool {
        self.users.are_current()
            && self.users.log_in_anonymously().is_some_and(|login| login.user.is_unrestricted())
    }

    /// The latest changes by admins at this node, the newest first.
    #[doc(hidden)]
    pub fn recent_changes(&self) -> Vec<(Instant, String)> {
        self.audit.recent()
    }

    /// Allows the user `oarlock-rescue` to log in at this node with `password`, with all
    /// permissions.
    pub fn set_rescue_password(&self, password: &str) {
        self.users.set_rescue_password(password);
    }
}
