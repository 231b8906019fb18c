//! Access control for the RPC calls that arrive on the client address. They come from tools (the `oarlock` subcommands)
//! and from clerks (Rust clients of the key-value service).

use std::borrow::Cow;
use std::sync::Arc;

use oarlock_kvserver::resp::{AdminRight, Claim, FrontEnd, NotAllowed, Visitor};
use oarlock_kvserver::{KV_REQUEST, KV_STATUS, KvReply};
use oarlock_raft::{ChangeError, VerifyState};
use oarlock_rpc::tcp::{Admission, Caller};
use oarlock_rpc::{Completion, Denial, Method, Service, UnknownMethod, codec};
use oarlock_shards::node::{GROUPS_CALL, GROUPS_OVERVIEW, GroupChange, GroupsCall, GroupsReply};
use parking_lot::Mutex;

use crate::admin::admission::ADMIT;
use crate::admin::reach::{REACH, ReachReply, Unreachable};
use crate::admin::usage::CLUSTER_USAGE;
use crate::admin::writes::{CLOSE_CONNECTIONS, CLUSTER_WRITES, WriteCounter, is_clerk_write};
use crate::health::calls::HEALTH;
use crate::health::gateways::GATEWAYS;
use oarlock_backup as backup;
use oarlock_shards::admin::messages::{
    CHANGE, CLUSTER, CLUSTER_LEVELS, ChangeReply, ChangeRequest, GROUP, LEVELS,
};
use oarlock_shards::admin::verify::VERIFY;

/// The calls that need no login, because they only report the cluster's state. A node that is joining the cluster also
/// makes these calls, and it has no ACL user to log in as.
const OPEN_CALLS: [Method; 9] = [
    CLUSTER,
    CLUSTER_LEVELS,
    CLUSTER_WRITES,
    GATEWAYS,
    GROUP,
    GROUPS_OVERVIEW,
    HEALTH,
    LEVELS,
    KV_STATUS,
];

const ADMIN_CALLS: [(Method, AdminRight); 12] = [
    (CHANGE, AdminRight::Member),
    (ADMIT, AdminRight::Member),
    (REACH, AdminRight::Member),
    (GROUPS_CALL, AdminRight::Group),
    (CLUSTER_USAGE, AdminRight::Group),
    (backup::BEGIN, AdminRight::Backup),
    (backup::BEGIN_GROUP, AdminRight::Backup),
    (backup::BEGIN_PART, AdminRight::Backup),
    (backup::COMMITS, AdminRight::Backup),
    (backup::PIECE, AdminRight::Backup),
    (backup::RELAY, AdminRight::Backup),
    (VERIFY, AdminRight::Verify),
];

const FENCED: &str = "a standby has replaced this cluster, which therefore refuses writes; use the address of the new \
                      cluster, or run `oarlock health`";

/// Authenticates a new connection, and returns a service that passes on to `all` only the calls that `caller` may make.
pub(crate) fn admit(
    caller: &Caller,
    front: &Arc<FrontEnd>,
    all: Arc<dyn Service>,
    writes: Arc<WriteCounter>,
) -> Result<Admission, Denial> {
    let visitor = Visitor::new(Arc::clone(front), claim_of(caller), caller.address.to_string());
    let login = visitor.check_login();

    let is_trusted_without_users = caller.is_local && caller.credentials.is_none();
    let guarded = Arc::new(Guarded {
        all,
        writes,
        visitor,
        front: Arc::clone(front),
        is_trusted_without_users,
        last_change: Mutex::default(),
    });
    match login {
        Err(wrong @ NotAllowed::WrongPassword) => Err(explain(&wrong)),
        Err(NotAllowed::NeedsPassword) if !guarded.is_trusted() => {
            Ok(Admission::as_guest_to(guarded))
        }
        Err(NotAllowed::UsersUnknown) if front.needs_password() && !caller.is_local => {
            Ok(Admission::as_guest_to(guarded))
        }
        _ => Ok(Admission::to(guarded)),
    }
}

pub(super) fn claim_of(caller: &Caller) -> Claim<'_> {
    match (&caller.credentials, &caller.certificate_name) {
        (Some(given), _) => Claim::Password(given.user(), given.password()),
        (None, Some(name)) => Claim::Certificate(name),
        (None, None) => Claim::None,
    }
}

/// Checks each call of one connection against its user's permissions, and passes on those that are allowed.
struct Guarded {
    all: Arc<dyn Service>,
    writes: Arc<WriteCounter>,
    visitor: Visitor,
    front: Arc<FrontEnd>,
    /// Whether the caller is on this machine and gave no credentials. As long as the cluster has no ACL users, such a
    /// caller needs no password, even with `--password-file`.
    is_trusted_without_users: bool,
    /// The arguments of the last administrative change that this connection wrote to the audit log. A tool repeats its
    /// request until the change is done, and this field keeps the repetitions out of the log.
    last_change: Mutex<Vec<u8>>,
}

impl Service for Guarded {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        match self.check(method, args) {
            Ok(args) => return self.pass_on(method, &args, reply),
            Err(NotAllowed::NeedsPassword) if self.is_trusted() => {
                return self.pass_on(method, args, reply);
            }
            Err(NotAllowed::UsersUnknown) => reply.complete(reply_without_leader(method)),
            Err(refusal) => reply.deny(explain(&refusal)),
        }
        Ok(())
    }
}

impl Guarded {
    fn pass_on(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if self.front.is_replaced() && is_clerk_write(method, args) {
            // If this is a retry, the clerk still knows that an earlier attempt may have been executed.
            reply.deny(Denial::new(FENCED));
            return Ok(());
        }
        if let Some(change) = change_in(method, args)
            && std::mem::replace(&mut *self.last_change.lock(), args.to_vec()) != args
        {
            self.visitor.log_action(&format!("has asked to {change}"));
        }
        self.writes.note_call(method, args);
        self.all.handle(method, args, reply)
    }

    fn is_trusted(&self) -> bool {
        self.is_trusted_without_users && !self.front.has_users()
    }

    /// Checks that the user may make this call, and returns the arguments to pass on.
    fn check<'a>(&self, method: &str, args: &'a [u8]) -> Result<Cow<'a, [u8]>, NotAllowed> {
        let lists_groups =
            method == GROUPS_CALL.name && matches!(codec::decode(args), Ok(GroupsCall(None)));
        let is_import_closing = method == CLOSE_CONNECTIONS.name;
        if lists_groups || is_import_closing || OPEN_CALLS.iter().any(|open| open.name == method) {
            return Ok(args.into());
        }
        match ADMIN_CALLS.iter().find(|(admin, _)| admin.name == method) {
            Some((_, right)) => self.visitor.check(*right).map(|()| args.into()),
            None => self.visitor.check_call(method, args),
        }
    }
}

/// Describes a call for the audit log, if it changes the membership or the groups, or copies all data.
fn change_in(method: &str, args: &[u8]) -> Option<String> {
    if method == CHANGE.name {
        let ChangeRequest { change, .. } = codec::decode(args).ok()?;
        let added = change
            .add
            .iter()
            .map(|(id, address)| format!("add node {id} at {}", address.escape_debug()));
        let removed = change.remove.iter().map(|id| format!("remove node {id}"));
        let moved = change
            .relocate
            .iter()
            .map(|(id, address)| format!("move node {id} to {}", address.escape_debug()));
        return added.chain(removed).chain(moved).reduce(|all, next| format!("{all}, and {next}"));
    }
    if method != GROUPS_CALL.name {
        return (method == backup::BEGIN.name).then(|| "make a backup".to_owned());
    }
    Some(match codec::decode::<GroupsCall>(args).ok()?.0?.1 {
        GroupChange::Add(1) => "add a group".to_owned(),
        GroupChange::Add(count) => format!("add {count} groups"),
        GroupChange::Remove(group) => format!("remove {group}"),
        GroupChange::Move(slots, group) => {
            format!("move the slots {}-{} to {group}", slots.start, slots.end.saturating_sub(1))
        }
        GroupChange::Replicas(Some(count)) => format!("give each group {count} replicas"),
        GroupChange::Replicas(None) => "give each group a replica on every node".to_owned(),
        GroupChange::Cancel => "cancel the change of groups".to_owned(),
        _ => "change the groups".to_owned(),
    })
}

/// The reply that tells the caller that nothing was done, and that it may try again.
fn reply_without_leader(method: &str) -> Option<Vec<u8>> {
    let reply = if method == KV_REQUEST.name {
        codec::encode(&KvReply::NotLeader { leader: None })
    } else if method == CHANGE.name {
        codec::encode(&ChangeReply(Err(ChangeError::NotLeader { leader: None })))
    } else if method == REACH.name {
        codec::encode(&ReachReply(Some(Unreachable::without_leader())))
    } else if method == GROUPS_CALL.name {
        codec::encode(&GroupsReply(Err(oarlock_shards::Error::NotExecuted)))
    } else if method == VERIFY.name {
        codec::encode(&VerifyState::NotLeader)
    } else {
        return None;
    };
    reply.ok()
}

/// Converts a refusal into a denial whose message also tells the user how to fix it.
pub(super) fn explain(refusal: &NotAllowed) -> Denial {
    let fix = match refusal {
        NotAllowed::NeedsPassword => {
            "give them with --user and --password-file, or in OARLOCK_USER and OARLOCK_PASSWORD"
        }
        NotAllowed::WrongPassword => "check --user, --password-file and OARLOCK_PASSWORD",
        _ => "name another with --user, or add the right with ACL SETUSER",
    };
    Denial::new(format!("{refusal}; {fix}"))
}
