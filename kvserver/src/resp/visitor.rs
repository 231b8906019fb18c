//! Checks the calls of tools and clerks against the ACL.

use std::borrow::Cow;
use std::sync::Arc;

use oarlock_front_end::resp::{AdminRight, Claim, FrontEnd, Guest, NotAllowed};
use oarlock_keyspace::commands::DATA_COMMANDS;
use oarlock_keyspace::shown::ShownCommand;
use oarlock_keyspace::users::Denial;
use oarlock_keyspace::{Callers, Op};
use oarlock_rpc::codec;

use crate::service::messages::{KV_LONG_REQUEST, KV_REQUEST, KvCall, REQUEST_BYTES_MAX};
use crate::service::waits::messages::{KV_WAIT, WaitCall, WaitStep};

/// An upper bound for the bytes that the caller's identity and the leader's timestamp add to a request.
const NOTES_BYTES_MAX: usize = 1024;

/// The connection of a tool or a clerk, as opposed to a Redis client. Its methods may block while the node asks its
/// leader.
pub struct Visitor(Guest);

impl Visitor {
    /// A visitor of `front` from `address`. Its credentials (`claim`) are checked at its first call.
    pub fn new(front: Arc<FrontEnd>, claim: Claim<'_>, address: String) -> Self {
        Self(Guest::new(front, claim, address))
    }

    /// Fails unless the visitor is authenticated as a user. It also fails if the ACL is unknown, because the leader
    /// does not reply soon.
    pub fn check_login(&self) -> Result<(), NotAllowed> {
        self.0.check_login()
    }

    /// Fails unless the visitor's user has the permission `right`.
    pub fn check(&self, right: AdminRight) -> Result<(), NotAllowed> {
        self.0.check(right)
    }

    /// Logs the action `deed` for auditing, with the visitor's user and address.
    #[doc(hidden)]
    pub fn log_deed(&self, deed: &str) {
        self.0.log_deed(deed);
    }

    /// Checks a call of a clerk, and returns the arguments to pass on. Only a user with all permissions may call
    /// methods other than those of a clerk.
    pub fn check_call<'a>(
        &self,
        method: &str,
        args: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, NotAllowed> {
        // The store cannot check a password, nor a request that has no room to name its caller.
        let has_room = args.len() + NOTES_BYTES_MAX <= REQUEST_BYTES_MAX;
        let needs_read = !has_room || !self.0.has_read_users();
        if method == KV_REQUEST.name && needs_read {
            self.0.require_users()?;
        }

        self.0.authorize(|user, caller| {
            let unknown = || Denial::of_command(method);
            if method == KV_REQUEST.name {
                let mut call: KvCall = match codec::decode(args) {
                    Ok(call) => call,
                    Err(_) if user.is_unrestricted() => return Ok(args.into()),
                    Err(_) => return Err(unknown()),
                };
                call.request.ops.iter_mut().try_for_each(|op| user.authorize(op))?;
                for change in call.request.ops.iter().filter_map(ShownCommand::from_admin_op) {
                    self.log_deed(&format!("has sent `{change}`"));
                }
                let callers = Callers::of(call.request.ops.len(), caller);
                if has_room && !call.request.ops.is_empty() && !callers.is_empty() {
                    call.request.ops.push(Op::Callers(callers));
                }
                codec::encode(&call).map(Cow::from).map_err(|_| unknown())
            } else if user.is_unrestricted() && method != KV_LONG_REQUEST.name {
                Ok(args.into())
            } else if method == KV_WAIT.name {
                let call: WaitCall = codec::decode(args).map_err(|_| unknown())?;
                if let WaitStep::Join(words) = &call.step {
                    user.check(DATA_COMMANDS.resolve(words).map_err(|_| unknown())?, words)?;
                }
                Ok(args.into())
            } else {
                Err(unknown())
            }
        })
    }
}
