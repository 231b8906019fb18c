//! This node's copy of the ACL, and the login state of one connection.
//!
//! A node that has just started, or whose replica is not keeping up, may lack the entries that
//! define the users. So it trusts its own copy only after it has caught up with a leader, and only
//! while its replica keeps up with the cluster. Otherwise it reads the ACL from a leader, and
//! trusts that result for one second.
//!
//! These rules are sufficient for commands about the node itself. They are not sufficient for
//! commands that read or write data, because any node may lag briefly. For those commands, the
//! store checks each request's [`Caller`].
//!
//! A login may have been accepted under a stale ACL. So its credential is checked again after each
//! change of the ACL, until the login is *confirmed*. A login with a password is confirmed by an
//! ACL that was read from a leader after the login began. A login without a password is confirmed
//! in the same way, or by a request that passes the store's check.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak, mpsc};
use std::time::{Duration, Instant};

use oarlock_keyspace::users::{DEFAULT_USER, PasswordHash, RESCUE_USER, User, Users};
use oarlock_keyspace::{Answer, Answers, Bytes, Caller, Callers, LoginCheck, Op, Protocol};
use parking_lot::Mutex;

use crate::error::ExecuteError;
use crate::resp::Store;
use crate::resp::parse::{ParseLimits, Parser};

/// How long an ACL that was read from the leader counts as current.
const READ_LIFETIME: Duration = Duration::from_secs(1);

/// The maximum number of catch-ups in progress. It bounds their memory while the local replica is stalled.
const CATCH_UPS_MAX: usize = 16;

/// The command that reads the ACL.
const READ_COMMAND: [&str; 2] = ["acl", "since"];

/// The users of the store, and this node's own passwords.
pub(in crate::resp) struct KnownUsers {
    store: Arc<dyn Store>,
    /// The password of the default user, unless the store has one for it.
    own_password: Option<PasswordHash>,
    /// The default user until it is changed.
    unchanged_default: Arc<User>,
    rescuer: Mutex<Option<Arc<User>>>,
    /// How often this node has had reason to suspect that its ACL is stale. Startup counts as the
    /// first time.
    doubts: AtomicU64,
    /// The value of `doubts` when the last successful catch-up with the leader began. If `doubts`
    /// has grown since then, the local replica's ACL is not trusted.
    caught_up_after: AtomicU64,
    /// The version (number of changes) of the ACL in `read.users`.
    read_changes: AtomicU64,
    read: Mutex<ReadUsers>,
    /// Whether an empty ACL in the store means that the initial users are not known yet.
    awaits_first: AtomicBool,
}

/// The ACL as it was read from the leader.
#[derive(Default)]
struct ReadUsers {
    users: Users,
    /// The last completed read, and when it completed.
    last: Option<(Read, Instant)>,
    /// For each catch-up in progress, the value of `doubts` at its start.
    catch_ups: Vec<u64>,
    is_refreshing: bool,
}

/// An ACL read in progress, with the value of `doubts` at its start.
#[derive(Clone, Copy)]
pub(in crate::resp) struct Read {
    doubts: u64,
}

/// The credential with which a connection authenticated.
#[derive(Clone, Copy, Debug)]
pub(in crate::resp) enum Proof {
    None,
    Password(PasswordHash),
    /// A client certificate with the user's name.
    Certificate,
}

/// A gateway's call that asks a node whether a password is valid for the gateway's user.
///
/// It serves a single `AUTH` or `HELLO`. The result is not cached, because the gateway learns of a password's removal
/// only with its next heartbeat.
pub(in crate::resp) struct PasswordCheck {
    pub(in crate::resp) password: PasswordHash,
    /// Set when the call ends: whether the password is valid, or `None` if no node has decided that.
    pub(in crate::resp) result: OnceLock<Option<bool>>,
}

impl PasswordCheck {
    /// Whether `password` is valid, if this check is about it and a node has decided.
    pub(in crate::resp) fn verdict_on(&self, password: PasswordHash) -> Option<bool> {
        self.result.get().copied().flatten().filter(|_| self.password == password)
    }
}

/// The user that a connection acts as.
#[derive(Clone, Debug)]
pub(in crate::resp) struct Login {
    pub(in crate::resp) user: Arc<User>,
    /// Whether the connection has logged in as the default user. The name of `user` does not tell: a gateway's default
    /// user has the name of the gateway's own user, and that name leads to an entry which requires a password.
    is_default: bool,
    /// The ACL version (the change count of the settings) at which `user` was current.
    changes: u64,
    /// The credential, kept until it has been checked against a current ACL.
    unconfirmed: Option<Proof>,
    /// Whether the local replica was healthy and keeping up when the login was last checked. If
    /// not, the store must check the user's commands itself. For example, a replica that is
    /// quarantined because its data differs from the majority's may have a wrong ACL with the right
    /// version number.
    is_keeping_up: bool,
}

impl Login {
    /// Whether the login is anonymous, and was granted by an ACL that may have been stale.
    pub(in crate::resp) fn is_provisional(&self) -> bool {
        matches!(self.unconfirmed, Some(Proof::None))
    }

    pub(in crate::resp) fn is_confirmed(&self) -> bool {
        self.unconfirmed.is_none()
    }

    /// Whether the login used a password that may have been removed. The store cannot check that,
    /// so the ACL must be read from the leader.
    pub(in crate::resp) fn awaits_read(&self) -> bool {
        matches!(self.unconfirmed, Some(Proof::Password(_)))
    }

    /// Records that the credential was valid at some time after the client presented it.
    pub(in crate::resp) fn confirm(&mut self) {
        self.unconfirmed = None;
    }

    /// What the store needs in order to check the commands that are admitted now.
    pub(in crate::resp) fn caller(&self) -> Option<Caller> {
        let check = match self.unconfirmed {
            Some(Proof::None) => LoginCheck::Anonymous,
            Some(Proof::Certificate) => LoginCheck::Certificate,
            Some(Proof::Password(_)) | None => LoginCheck::None,
        };
        self.user.as_caller(if self.is_keeping_up { self.changes } else { 0 }, check)
    }

    /// Like [`caller`](Self::caller), for a gateway's operation. The store also checks that the
    /// gateway's user is still enabled.
    ///
    /// `has_admitted` says whether the operation has passed this node's permission check. If it has
    /// not, the store checks the permissions even if its ACL has the same version.
    pub(in crate::resp) fn caller_of_gateway(&self, has_admitted: bool) -> Option<Caller> {
        let is_anonymous = matches!(self.unconfirmed, Some(Proof::None));
        let check = if is_anonymous { LoginCheck::Anonymous } else { LoginCheck::Certificate };
        self.user
            .as_caller(if has_admitted && self.is_keeping_up { self.changes } else { 0 }, check)
    }

    /// The ACL version at which the user was current.
    pub(in crate::resp) fn changes(&self) -> u64 {
        self.changes
    }
}

/// The result of checking a login against the latest known ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::resp) enum Review {
    Unchanged,
    PermissionsChanged,
    /// The unconfirmed credential has turned out to be invalid.
    Lapsed,
    Deleted,
}

impl KnownUsers {
    pub(super) fn new(store: Arc<dyn Store>, own_password: Option<&str>) -> Arc<Self> {
        let this = Arc::new(Self {
            store,
            own_password: own_password.map(|password| PasswordHash::of(password.as_bytes())),
            unchanged_default: Arc::new(User::with_all_rights(DEFAULT_USER)),
            rescuer: Mutex::default(),
            doubts: AtomicU64::new(1),
            caught_up_after: AtomicU64::new(0),
            read_changes: AtomicU64::new(0),
            read: Mutex::default(),
            awaits_first: false.into(),
        });
        this.catch_up();
        this
    }

    pub(in crate::resp) fn set_rescue_password(&self, password: &str) {
        let user =
            User::with_all_rights(RESCUE_USER).with_password(PasswordHash::of(password.as_bytes()));
        *self.rescuer.lock() = Some(Arc::new(user));
    }

    pub(in crate::resp) fn own_password(&self) -> Option<PasswordHash> {
        self.own_password
    }

    pub(in crate::resp) fn await_first(&self) {
        self.awaits_first.store(true, Ordering::Release);
    }

    /// Whether the node was configured with initial users, and knows of no users in the store yet.
    pub(in crate::resp) fn lacks_first(&self) -> bool {
        if self.awaits_first.load(Ordering::Acquire) && !self.stored().is_empty() {
            self.awaits_first.store(false, Ordering::Release);
        }
        self.awaits_first.load(Ordering::Acquire)
    }

    /// The store's ACL: the local replica's copy, or the one read from the leader if that is newer.
    pub(in crate::resp) fn stored(&self) -> Users {
        let own = self.store.settings();
        let read = self.read.lock();
        let is_behind = own.changes() < self.read_changes.load(Ordering::Acquire);
        if is_behind { read.users.clone() } else { own.users().clone() }
    }

    /// The user of this name, with this node's own passwords.
    pub(in crate::resp) fn get(&self, name: &[u8]) -> Option<Arc<User>> {
        if name == RESCUE_USER.as_bytes() {
            return self.rescuer.lock().clone();
        }
        if self.own_password.is_none() && self.lacks_first() {
            return None;
        }
        let stored = self.stored().get(name).cloned();
        if name != DEFAULT_USER.as_bytes() {
            return stored;
        }

        let user = stored.unwrap_or_else(|| Arc::clone(&self.unchanged_default));
        Some(match self.own_password.filter(|_| user.passwords().is_none()) {
            Some(password) => Arc::new(User::clone(&user).with_password(password)),
            None => user,
        })
    }

    /// Logs in as the user `name`, if `proof` is a valid credential for that user.
    pub(in crate::resp) fn log_in(&self, name: &[u8], proof: Proof) -> Option<Login> {
        // Both values are read before the user, so that a concurrent ACL change causes a later
        // review instead of being missed.
        let unconfirmed = (!self.can_confirm()).then_some(proof);
        let changes = self.changes();
        let user = self.get(name).filter(|user| proof.is_good_for(user))?;
        let is_default = name == DEFAULT_USER.as_bytes();
        let is_keeping_up = self.store.is_keeping_up();
        Some(Login { user, is_default, changes, unconfirmed, is_keeping_up })
    }

    /// Logs in as the user `name`, whose password a node has accepted in a [`PasswordCheck`].
    pub(in crate::resp) fn log_in_verified(&self, name: &[u8]) -> Option<Login> {
        // As with a certificate, the credential has been verified elsewhere, so the user only has to be enabled.
        let mut login = self.log_in(name, Proof::Certificate)?;
        login.confirm();
        Some(login)
    }

    /// The login of a connection that has not named a user, if it gets one.
    pub(in crate::resp) fn log_in_anonymously(&self) -> Option<Login> {
        self.log_in(DEFAULT_USER.as_bytes(), Proof::None)
    }

    /// The login of a connection that has given no password: as the user that its certificate names,
    /// or else anonymously.
    pub(in crate::resp) fn log_in_without_password(
        &self,
        certificate_name: Option<&str>,
    ) -> Option<Login> {
        let named =
            certificate_name.and_then(|name| self.log_in(name.as_bytes(), Proof::Certificate));
        named.or_else(|| self.log_in_anonymously())
    }

    /// Updates `login` from the latest known ACL. As in Redis, a confirmed login stays valid after
    /// its password is removed.
    pub(in crate::resp) fn review(&self, login: &mut Login) -> Review {
        login.is_keeping_up = self.store.is_keeping_up();
        let proof = login.unconfirmed;
        let is_confirmed_now = login.unconfirmed.take_if(|_| self.can_confirm()).is_some();
        let changes = self.changes();
        if changes == login.changes && !is_confirmed_now {
            return Review::Unchanged;
        }

        let name = if login.is_default { DEFAULT_USER } else { login.user.name() };
        let user = match self.get(name.as_bytes()) {
            Some(user)
                if proof.map_or(user.is_same_as(&login.user), |it| it.is_good_for(&user)) =>
            {
                user
            }
            _ if proof.is_some() => return Review::Lapsed,
            _ => return Review::Deleted,
        };
        let has_same_permissions = user.selectors() == login.user.selectors();
        login.user = user;
        login.changes = changes;
        if has_same_permissions { Review::Unchanged } else { Review::PermissionsChanged }
    }

    /// Updates `login`, and returns whether its user still exists and is enabled.
    pub(in crate::resp) fn is_still_valid(&self, login: &mut Login) -> bool {
        !matches!(self.review(login), Review::Lapsed | Review::Deleted) && login.user.is_on()
    }

    /// Whether this node's ACL is reliable enough to confirm a login.
    fn can_confirm(&self) -> bool {
        !self.store.may_lag() && self.are_current()
    }

    /// Whether this node has no reason to suspect that its ACL is stale.
    pub(in crate::resp) fn are_current(&self) -> bool {
        if self.lacks_first() {
            return false;
        }
        let doubts = self.doubts.load(Ordering::Acquire);
        let is_recent =
            |(read, at): (Read, Instant)| read.doubts == doubts && at.elapsed() < READ_LIFETIME;
        (self.caught_up_after.load(Ordering::Acquire) == doubts && self.store.is_keeping_up())
            || self.read.lock().last.is_some_and(is_recent)
    }

    /// Whether the local replica has caught up with a leader since this node started, and keeps
    /// up. Unlike [`are_current`](Self::are_current), this stays true after a
    /// [`doubt`](Self::doubt), so the replica may lack a change that this node has acknowledged.
    pub(in crate::resp) fn is_replica_usable(&self) -> bool {
        !self.lacks_first()
            && self.caught_up_after.load(Ordering::Acquire) > 0
            && self.store.is_keeping_up()
    }

    /// Records that the store may have an ACL change that this node has not applied.
    ///
    /// The node catches up at once. If it waited for the next command, a slow command might have
    /// begun in group 1 by then, and would delay the clients of all groups.
    pub(in crate::resp) fn doubt(self: &Arc<Self>) {
        self.doubts.fetch_add(1, Ordering::AcqRel);
        self.catch_up();
    }

    /// The operation that reads the ACL from the leader. Its answer goes to
    /// [`end_read`](Self::end_read).
    pub(in crate::resp) fn begin_read(self: &Arc<Self>) -> (Op, Read) {
        let read = Read { doubts: self.doubts.load(Ordering::Acquire) };
        if self.caught_up_after.load(Ordering::Acquire) != read.doubts {
            self.catch_up();
        }
        let words =
            [READ_COMMAND[0], READ_COMMAND[1], &self.changes().to_string()].map(Bytes::from).into();
        (Op::Command { db: 0, protocol: Protocol::Resp2, writes: false, words }, read)
    }

    /// Handles the leader's reply to a read of the ACL. Returns false if the reply does not provide
    /// the ACL, or if the node was configured with initial users that do not exist yet.
    pub(in crate::resp) fn end_read(&self, read: Read, answer: &Answer) -> bool {
        self.take_answer(read, answer) && !self.lacks_first()
    }

    /// Like [`end_read`](Self::end_read), but also returns true while the initial users are
    /// missing.
    pub(in crate::resp) fn take_answer(&self, read: Read, answer: &Answer) -> bool {
        let Answer::Reply(reply) = answer else { return false };
        let newer = parse_users(reply);
        if newer.is_none() && **reply != *b"$-1\r\n" {
            return false;
        }

        let mut state = self.read.lock();
        if let Some((changes, users)) = newer.filter(|(changes, _)| *changes > self.changes()) {
            state.users = users;
            self.read_changes.store(changes, Ordering::Release);
        }
        if state.last.is_none_or(|(last, _)| last.doubts <= read.doubts) {
            state.last = Some((read, Instant::now()));
        }
        true
    }

    /// Reads the ACL from the leader, and blocks meanwhile, until `deadline` at the latest.
    pub(in crate::resp) fn read_now(
        self: &Arc<Self>,
        deadline: Option<Instant>,
    ) -> Result<(), ExecuteError> {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.read_with(move |result| drop(sender.send(result)));

        let left =
            deadline.map_or(Duration::MAX, |it| it.saturating_duration_since(Instant::now()));
        receiver.recv_timeout(left).unwrap_or(Err(ExecuteError::Busy))
    }

    /// Reads the ACL from the leader, and then calls `done`, which must not block.
    pub(in crate::resp) fn read_with(
        self: &Arc<Self>,
        done: impl FnOnce(Result<(), ExecuteError>) + Send + 'static,
    ) {
        let (op, read) = self.begin_read();
        let this = Arc::downgrade(self);
        let take = move |answers: Answers| {
            let has_users = this.upgrade().is_some_and(|this| this.end_read(read, &answers[0]));
            if has_users { Ok(()) } else { Err(ExecuteError::Busy) }
        };
        self.store.execute_with(vec![op], Box::new(move |result| done(result.and_then(take))));
    }

    /// Begins to read the ACL from the leader, unless such a read is under way.
    pub(in crate::resp) fn refresh(self: &Arc<Self>) {
        if std::mem::replace(&mut self.read.lock().is_refreshing, true) {
            return;
        }
        let this = Arc::downgrade(self);
        self.read_with(move |_| {
            this.upgrade().iter().for_each(|it| it.read.lock().is_refreshing = false);
        });
    }

    fn changes(&self) -> u64 {
        self.store.settings_changes().max(self.read_changes.load(Ordering::Acquire))
    }

    /// Starts an asynchronous wait for this replica to catch up with the leader, unless one has
    /// started since the latest doubt and is still in progress.
    ///
    /// The callback must not start another catch-up, because a store may call it under its own lock.
    fn catch_up(self: &Arc<Self>) {
        let doubts = self.doubts.load(Ordering::Acquire);
        let mut state = self.read.lock();
        if state.catch_ups.contains(&doubts) || state.catch_ups.len() >= CATCH_UPS_MAX {
            return;
        }
        state.catch_ups.push(doubts);
        drop(state);

        let catch_up = CatchUp { users: Arc::downgrade(self), doubts };
        self.store.catch_up(Box::new(move |result| catch_up.end(result.is_ok())));
    }
}

/// An entry of `ReadUsers::catch_ups`. Dropping it removes the entry, because a replica that stops may drop a callback
/// without calling it.
struct CatchUp {
    users: Weak<KnownUsers>,
    doubts: u64,
}

impl CatchUp {
    fn end(self, has_succeeded: bool) {
        if has_succeeded && let Some(users) = self.users.upgrade() {
            users.caught_up_after.fetch_max(self.doubts, Ordering::AcqRel);
        }
    }
}

impl Drop for CatchUp {
    fn drop(&mut self) {
        if let Some(users) = self.users.upgrade() {
            users.read.lock().catch_ups.retain(|it| *it != self.doubts);
        }
    }
}

impl Proof {
    fn is_good_for(self, user: &User) -> bool {
        match self {
            Self::None => user.accepts(None),
            Self::Password(password) => user.accepts(Some(password)),
            Self::Certificate => user.is_on() && user.name() != RESCUE_USER,
        }
    }
}

/// Whether a request with these `ops` and `callers` is the front end's own read of the ACL.
///
/// A nil reply to that read means that the store's [settings](Store::settings) contain the current
/// ACL.
pub fn is_read_of_users(ops: &[Op], callers: &Callers) -> bool {
    let is_read =
        |words: &[Bytes]| words.iter().map(|it| &**it).take(2).eq(READ_COMMAND.map(str::as_bytes));
    callers.is_empty() && matches!(ops, [op] if op.words().is_some_and(is_read))
}

/// Parses a reply to `ACL SINCE` into the ACL's version and its users. The reply is an array of
/// bulk strings, so the command parser can read it.
fn parse_users(reply: &[u8]) -> Option<(u64, Users)> {
    if !reply.starts_with(b"*") {
        return None;
    }
    let mut parser = Parser::new(ParseLimits::NORMAL);
    parser.feed(reply);
    let words = parser.next_command().ok()??;

    let mut texts = words.iter().map(|word| String::from_utf8_lossy(word).into_owned());
    let changes = texts.next()?.parse().ok()?;
    Some((changes, texts.collect::<Vec<_>>().try_into().ok()?))
}
