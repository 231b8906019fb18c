//! Decides what a tool or a clerk may call on the client address.

use std::sync::Arc;

use oarlock_rpc::tcp::{Admission, Caller, Credentials};
use oarlock_rpc::{Denial, ReplySlot, Service, UnknownMethod};

use crate::cmd::shared::node_messages::{CLUSTER, CLUSTER_LEVELS};

/// Decides what `caller` gets of `all` calls, at a node that has this `password`.
pub(super) fn admit(
    caller: &Caller,
    password: Option<&str>,
    all: Arc<dyn Service>,
) -> Result<Admission, Denial> {
    let Some(password) = password else { return Ok(Admission::to(all)) };
    let is_right = |given: &Credentials| {
        given.user() == Credentials::DEFAULT_USER && given.has_password(password.as_bytes())
    };
    match &caller.credentials {
        Some(given) if is_right(given) => Ok(Admission::to(all)),
        Some(_) => Err(Denial::new(
            "the user or the password is wrong; check --user, --password-file and OARLOCK_PASSWORD",
        )),
        None if caller.is_local => Ok(Admission::to(all)),
        None => Ok(Admission::as_guest_to(Arc::new(StatusOnly(all)))),
    }
}

/// Passes on the calls of `oarlock status`, which a joining node makes too, and denies all others.
struct StatusOnly(Arc<dyn Service>);

impl Service for StatusOnly {
    fn handle(&self, method: &str, args: &[u8], reply: ReplySlot) -> Result<(), UnknownMethod> {
        if method == CLUSTER.name || method == CLUSTER_LEVELS.name {
            return self.0.handle(method, args, reply);
        }
        reply.deny(Denial::new(
            "this needs the password; give it with --password-file, or in OARLOCK_PASSWORD",
        ));
        Ok(())
    }
}
