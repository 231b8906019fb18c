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
const METADATA_BYTES_MAX: usize = 1024;

/// The ACL state of an RPC connection from a command-line tool or a clerk (the Rust client), as opposed to a Redis
/// client. Its methods may block while the node reads the current ACL from the leader.
pub struct Visitor(Guest);

impl Visitor {
    /// A visitor of `front` from `address`. Its credentials (`claim`) are checked at its first call.
    pub fn new(front: Arc<FrontEnd>, claim: Claim<'_>, address: String) -> Self {
        Self(Guest::new(front, claim, address))
    }

    /// Fails unless this connection is authenticated as a user. It also fails if the node needs to read the ACL from
    /// the leader, and the leader does not reply in time.
    pub fn check_login(&self) -> Result<(), NotAllowed> {
        self.0.check_login()
    }

    /// Fails unless the visitor's user has the permission `right`.
    pub fn check(&self, right: AdminRight) -> Result<(), NotAllowed> {
        self.0.check(right)
    }

    /// Logs `action` for auditing, with the visitor's user and address.
    #[doc(hidden)]
    pub fn log_action(&self, action: &str) {
        self.0.log_action(action);
    }

    /// Checks an RPC from a clerk against the ACL, and returns the arguments to pass on to the service. A user with
    /// restricted permissions may call only the two methods that a clerk needs, `Kv.Request` and `Kv.Wait`.
    pub fn check_call<'a>(
        &self,
        method: &str,
        args: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, NotAllowed> {
        // Normally the request names its caller, and the state machine rechecks the permissions if this node's ACL was
        // stale. That does not cover the password, nor a request that is too large to have its caller added. So read
        // the current ACL from the leader for such a request, and if this connection has not read it yet.
        let has_room = args.len() + METADATA_BYTES_MAX <= REQUEST_BYTES_MAX;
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
                    self.log_action(&format!("has sent `{change}`"));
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
