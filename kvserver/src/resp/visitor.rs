//! Applies the users to programs that are no Redis clients: tools, clerks, and browsers at the console.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_keyspace::commands::DATA_COMMANDS;
use oarlock_keyspace::users::{DEFAULT_USER, Denial, PasswordHash, User};
use oarlock_rpc::codec;
use parking_lot::Mutex;

use super::server_state::FrontEnd;
use super::server_state::admin_right::AdminRight;
use super::server_state::denials::Refusal;
use super::server_state::users::{Login, Proof, Review};
use crate::service::messages::{KV_REQUEST, KvCall};
use crate::service::waits::messages::{KV_WAIT, Step, WaitCall};

/// How long a login waits for the leader. A tool gives up a handshake after two seconds, and a leader
/// that has just lost its majority answers later than that.
const LOGIN_WAIT_MAX: Duration = Duration::from_millis(750);

/// Who a visitor says it is.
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

/// Why a visitor may not do something.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotAllowed {
    /// The node has not learnt the users from a leader yet. A later try may succeed.
    #[error("this node cannot tell who may do that before it has found a leader")]
    UsersUnknown,
    /// The visitor has given no password, and needs one.
    #[error("this needs a user and its password")]
    NeedsPassword,
    /// The password is wrong, or the user is switched off or deleted.
    #[error("the user or the password is wrong")]
    WrongPassword,
    /// The visitor's user lacks a right.
    #[error("{0}")]
    NoRight(String),
}

/// One connection that is no Redis client. Its methods may block while the node asks its leader.
pub struct Visitor {
    front: Arc<FrontEnd>,
    name: String,
    proof: Proof,
    /// Describes the visitor in `ACL LOG`.
    address: String,
    login: Mutex<Option<Login>>,
}

impl Visitor {
    /// A visitor of `front` from `address`. Its `claim` is checked when it first does something.
    pub fn new(front: Arc<FrontEnd>, claim: Claim<'_>, address: String) -> Self {
        let (name, proof) = match claim {
            Claim::None => (DEFAULT_USER, Proof::None),
            Claim::Password(name, password) => (name, Proof::Password(PasswordHash::of(password))),
            Claim::Certificate(name) => (name, Proof::Certificate),
        };
        Self { front, name: name.to_owned(), proof, address, login: Mutex::default() }
    }

    /// Fails unless the visitor is a user. If the leader does not answer soon, the users are unknown.
    pub fn check_login(&self) -> Result<(), NotAllowed> {
        self.user(Some(Instant::now() + LOGIN_WAIT_MAX)).map(drop)
    }

    /// Fails unless the visitor's user has `right`.
    pub fn check(&self, right: AdminRight) -> Result<(), NotAllowed> {
        self.decide(|user| user.check(&right.row(), &[]))
    }

    /// Checks a call of a clerk, and returns the arguments to pass on. Only a user with all rights may make
    /// a call that clerks do not make.
    pub fn check_call<'a>(
        &self,
        method: &str,
        args: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, NotAllowed> {
        self.decide(|user| {
            let unknown = || Denial::of_command(method);
            if user.is_unrestricted() {
                Ok(args.into())
            } else if method == KV_REQUEST.name {
                let mut call: KvCall = codec::decode(args).map_err(|_| unknown())?;
                call.request.ops.iter_mut().try_for_each(|op| user.authorize(op))?;
                codec::encode(&call).map(Cow::from).map_err(|_| unknown())
            } else if method == KV_WAIT.name {
                let call: WaitCall = codec::decode(args).map_err(|_| unknown())?;
                if let Step::Join(words) = &call.step {
                    user.check(DATA_COMMANDS.resolve(words).map_err(|_| unknown())?, words)?;
                }
                Ok(args.into())
            } else {
                Err(unknown())
            }
        })
    }

    /// As for a Redis client, a refusal stands only once the users have been read from the leader.
    fn decide<T>(&self, check: impl Fn(&User) -> Result<T, Denial>) -> Result<T, NotAllowed> {
        if let Ok(allowed) = check(&*self.user(None)?) {
            return Ok(allowed);
        }
        self.read_users(None);

        let user = self.user(None)?;
        check(&user).map_err(|denial| {
            self.record(Refusal::of_command(user.name(), &denial, false));
            NotAllowed::NoRight(denial.describe(&user))
        })
    }

    fn user(&self, deadline: Option<Instant>) -> Result<Arc<User>, NotAllowed> {
        if !self.front.users.are_current() && !self.read_users(deadline) {
            return Err(NotAllowed::UsersUnknown);
        }
        if let Some(user) = self.log_in() {
            return Ok(user);
        }
        if !matches!(self.proof, Proof::None)
            && self.read_users(deadline)
            && let Some(user) = self.log_in()
        {
            return Ok(user);
        }

        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(NotAllowed::UsersUnknown);
        }
        if !matches!(self.proof, Proof::Password(_)) {
            return Err(NotAllowed::NeedsPassword);
        }
        self.record(Refusal::of_login(self.name.as_bytes()));
        Err(NotAllowed::WrongPassword)
    }

    /// The user by what this node knows now.
    fn log_in(&self) -> Option<Arc<User>> {
        let users = &self.front.users;
        let mut login = self.login.lock();
        login.take_if(|login| matches!(users.review(login), Review::Lapsed | Review::Deleted));
        if login.is_none() {
            *login = users.log_in(self.name.as_bytes(), self.proof);
        }

        // A visitor without a login of its own gets one for each call, and so loses it with its right.
        let anonymous =
            || users.log_in_anonymously().filter(|_| matches!(self.proof, Proof::Certificate));
        login.clone().or_else(anonymous).map(|login| login.user)
    }

    /// Returns whether the leader has answered.
    fn read_users(&self, deadline: Option<Instant>) -> bool {
        self.front.store.status().leader.is_some() && self.front.users.read_now(deadline).is_ok()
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
        !self.users.stored().is_empty()
    }

    /// Lets the user `oarlock-rescue` in at this node with `password`, and gives it all rights.
    pub fn set_rescue_password(&self, password: &str) {
        self.users.set_rescue_password(password);
    }
}
