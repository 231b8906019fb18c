//! Checks a request's permissions again if the node that admitted it had an outdated copy of the ACL.
//!
//! A node's copy of the ACL may be stale. So each request names its *callers*: the users on whose behalf its commands
//! run, and the version of the ACL that the node used. A store that has a newer version repeats the check.
//!
//! A change of the ACL is acknowledged only when every group has it. So a command that begins after that
//! acknowledgement is executed by a store that has the change, even if the node that first checked the command lags far
//! behind. A revoked permission is therefore gone at all nodes at once, without relying on any clock.

use std::ops::Range;

use super::user::{DEFAULT_USER, RESCUE_USER, User};
use crate::keyspace::Keyspace;
use crate::operation::{Batch, Caller, Callers, LoginCheck, Op, OpError};

impl User {
    /// This user as the caller of a request. Returns `None` for `RESCUE_USER`, the emergency login that is configured
    /// on a node, because the store's ACL does not contain that user.
    ///
    /// `settings_changes` is the version of the settings from which the node took the user.
    pub fn as_caller(&self, settings_changes: u64, login: LoginCheck) -> Option<Caller> {
        let caller = || Caller {
            name: self.name().into(),
            tracking_id: None,
            made_at: self.made_at(),
            settings_changes,
            login,
        };
        (self.name() != RESCUE_USER).then(caller)
    }
}

impl Caller {
    /// A caller that is not logged in as any user. Every store that has users refuses it.
    pub fn without_login() -> Self {
        Self {
            name: "".into(),
            made_at: u64::MAX,
            settings_changes: 0,
            login: LoginCheck::None,
            tracking_id: None,
        }
    }
}

impl Keyspace {
    /// Replaces each of `ops` that its caller is no longer permitted to send with an [`Op::Denied`]. A transaction is
    /// denied as a whole.
    ///
    /// `batch` says which operations are transactions. Any operations after those that it lists count as one
    /// transaction, and so do all operations if there is no batch.
    pub fn check_callers<'a>(
        &self,
        callers: &Callers,
        ops: impl Iterator<Item = &'a mut Op>,
        batch: Option<&Batch>,
    ) {
        if !callers.are_older_than(self.settings().changes()) {
            return;
        }

        let mut ops: Vec<&mut Op> = ops.collect();
        for (op, caller) in ops.iter_mut().zip(callers.per_operation()) {
            if let Some(Err(error)) = caller.map(|caller| self.check_caller(caller, op)) {
                **op = Op::Denied(error);
            }
        }

        for positions in transactions_of(batch, ops.len()) {
            let Some(transaction) = ops.get_mut(positions) else { break };
            let denial = transaction.iter().find(|op| matches!(op, Op::Denied(_)));
            if let Some(denial) = denial.map(|op| Op::clone(op)) {
                for op in transaction {
                    op.clone_from(&denial);
                }
            }
        }
    }

    fn check_caller(&self, caller: &Caller, op: &mut Op) -> Result<(), OpError> {
        // A client that has received a popped element must be able to acknowledge it, even if the client has since lost
        // its permissions. Otherwise the element would be redelivered.
        let is_trusted =
            matches!(op, Op::UpdateLease { .. }) && caller.login != LoginCheck::LeaseUpdate;
        if caller.settings_changes >= self.settings().changes() || is_trusted {
            return Ok(());
        }

        let Some(user) = self.settings().users().get(&caller.name) else {
            let is_unchanged_default = *caller.name == *DEFAULT_USER.as_bytes();
            return if is_unchanged_default { Ok(()) } else { Err(OpError::LoginIsGone) };
        };
        let accepts_login = match caller.login {
            LoginCheck::None => true,
            LoginCheck::Anonymous => user.accepts(None),
            LoginCheck::Certificate | LoginCheck::LeaseUpdate => user.is_on(),
        };
        if user.made_at() != caller.made_at || !accepts_login {
            return Err(OpError::LoginIsGone);
        }

        if let Op::UpdateLease { receipt, .. } = op {
            let has_key = self.delivered_keys(*receipt).all(|key| user.may_change(key));
            return if has_key { Ok(()) } else { Err(OpError::RightIsGone) };
        }

        // `WATCH` cannot be checked here, because it is not in the store's command table. Allowing it is safe, because
        // the transaction that follows is checked.
        if matches!(op, Op::Watch { .. }) {
            return Ok(());
        }
        user.authorize_at(self.level(), op).map_err(|_| OpError::RightIsGone)
    }
}

/// The positions of each transaction among `len` operations, followed by those that `batch` does not describe.
fn transactions_of(batch: Option<&Batch>, len: usize) -> impl Iterator<Item = Range<usize>> {
    let described = batch.and_then(|batch| batch.parts().last()).map_or(0, |(part, _)| part.end);
    let rest = described.min(len)..len;
    batch.into_iter().flat_map(Batch::transactions).chain([rest])
}
