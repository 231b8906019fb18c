//! The client of a sharded store. It makes one call at a time, and retries the call at the key's
//! owner until a group executes it.

pub(crate) mod lock;
mod routes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use oarlock_kvserver::{Answer, Answers, Op};
use oarlock_rpc::{End, Lane};

use crate::clerk::routes::Routes;
use crate::config::GroupId;
use crate::error::Error;
use crate::group::machine::Group;
use crate::group::messages::{Command, Output, Request, Response};
use crate::group::versioned;
use crate::placement::Placement;
use crate::remote::{Connect, Remote, Retries, new_identity, now_micros};
use crate::sessions::Numbering;

/// How long a clerk waits for the controller before it tries the groups again. Groups keep serving
/// while the controller is down.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(2);

/// Tells a clerk where the shards are. [`ControllerClerk`](crate::ControllerClerk) and
/// [`StoredController`](crate::StoredController) implement it.
pub trait Directory: Send + 'static {
    /// The current placement of the shards. Retries until `deadline`.
    fn placement(&mut self, deadline: Instant) -> Result<Placement, Error>;
}

/// A client of the store.
///
/// Every call is linearizable, and retries until its deadline. A call waits while the shard of its
/// key is between two owners.
pub struct Clerk {
    groups: Groups,
    numbering: Numbering,
}

/// The groups that a clerk talks to.
enum Groups {
    Standalone(Remote),
    Sharded(Box<ShardedGroups>),
}

/// The groups of a controller.
struct ShardedGroups {
    directory: Box<dyn Directory>,
    connect: Connect,
    routes: Routes,
    /// The groups that the clerk has called so far.
    connections: BTreeMap<GroupId, GroupConnection>,
}

struct GroupConnection {
    /// The addresses that `remote` was opened with.
    servers: Vec<String>,
    remote: Remote,
}

impl Clerk {
    /// A clerk that looks up owners in `directory`, and reaches their servers through `connect`.
    pub fn new(directory: impl Directory, connect: Connect) -> Self {
        Self::of(Groups::Sharded(Box::new(ShardedGroups {
            directory: Box::new(directory),
            connect,
            routes: Routes::default(),
            connections: BTreeMap::new(),
        })))
    }

    /// A clerk of a single [standalone](Group::standalone) group, whose servers are behind `ends`.
    pub fn standalone(ends: Vec<Arc<dyn End>>) -> Self {
        Self::of(Groups::Standalone(Remote::new(ends)))
    }

    fn of(groups: Groups) -> Self {
        Self { groups, numbering: Numbering::new(new_identity()) }
    }

    /// The value of `key`; `None` if the key does not exist.
    pub fn get(&mut self, key: &[u8], deadline: Instant) -> Result<Option<Vec<u8>>, Error> {
        let get = Op::Get { key: key.into() };
        first_value(&self.execute(vec![get], deadline)?)
    }

    /// Sets `key` to `value`.
    pub fn put(&mut self, key: &[u8], value: &[u8], deadline: Instant) -> Result<(), Error> {
        let put = Op::Put { key: key.into(), value: value.into() };
        first_value(&self.execute(vec![put], deadline)?).map(drop)
    }

    /// Appends `value` to the value of `key`. Creates the key if it does not exist.
    pub fn append(&mut self, key: &[u8], value: &[u8], deadline: Instant) -> Result<(), Error> {
        let append = Op::Append { key: key.into(), value: value.into() };
        first_value(&self.execute(vec![append], deadline)?).map(drop)
    }

    /// Executes `ops` atomically, in order, and exactly once. Their keys must be in one slot, as
    /// keys with the same `{tag}` are.
    pub fn execute(&mut self, ops: Vec<Op>, deadline: Instant) -> Result<Answers, Error> {
        let request = if ops.iter().all(Op::is_read) {
            Request::Read(ops)
        } else {
            Request::Write(self.numbering.next(now_micros()), ops)
        };
        self.send(request, deadline)
    }

    /// The value and the version of a key that [`put_versioned`](Self::put_versioned) wrote; `None`
    /// if the key does not exist.
    pub fn get_versioned(
        &mut self,
        key: &[u8],
        deadline: Instant,
    ) -> Result<Option<(Vec<u8>, u64)>, Error> {
        let Some(stored) = self.get(key, deadline)? else { return Ok(None) };
        let (value, version) = versioned::split(&stored)?;
        Ok(Some((value.to_vec(), version)))
    }

    /// Sets `key` to `value` if the key has `version`, and raises the version by one. Version 0
    /// creates the key. Do not write a versioned key with any other method.
    ///
    /// The servers keep no session for this call. If one attempt gets no reply and the next finds
    /// another version, the clerk cannot tell who changed the key. The error is then
    /// [`Error::UnknownResult`] rather than [`Error::WrongVersion`].
    pub fn put_versioned(
        &mut self,
        key: &[u8],
        value: &[u8],
        version: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let request = Request::PutVersioned { key: key.into(), value: value.into(), version };
        first_value(&self.send(request, deadline)?).map(drop)
    }

    /// Retries `request` until the owner of its slot answers, or until `deadline`.
    fn send(&mut self, request: Request, deadline: Instant) -> Result<Answers, Error> {
        let slot = request.slot()?;
        let mut command = Command::Request(request);
        let mut retries = Retries::until(deadline);
        loop {
            match self.groups.ask_owner(slot, &command, &mut retries)? {
                Some(Response::Answers(answers)) => return Ok(answers),
                // An earlier attempt of this very put may have changed the version.
                Some(Response::Failed(Error::WrongVersion | Error::NoKey))
                    if retries.may_have_taken_effect =>
                {
                    return Err(Error::UnknownResult);
                }
                Some(Response::Failed(error)) => return Err(error),
                Some(Response::Refused(refusal)) => {
                    if let Command::Request(Request::Write(id, _)) = &mut command {
                        *id = self.numbering.renew(refusal, retries.may_have_taken_effect)?;
                    }
                }
                Some(Response::NotOwner) | None => {
                    let has_new_route = self.groups.reroute(slot, &retries);
                    if !has_new_route {
                        retries.pause();
                    }
                }
            }
        }
    }
}

impl Groups {
    /// Makes one round of attempts at the presumed owner of `slot`. Returns `None` if no owner is
    /// known, or if none of its servers answered.
    fn ask_owner(
        &mut self,
        slot: u16,
        command: &Command,
        retries: &mut Retries,
    ) -> Result<Option<Response>, Error> {
        let owner = match self {
            Self::Standalone(remote) => Some(remote),
            Self::Sharded(groups) => groups.connect_to_owner(slot),
        };
        let Some(owner) = owner else {
            retries.check()?;
            return Ok(None);
        };

        match owner.ask::<Group>(command, Lane::Urgent, retries)? {
            Some(Output::Response(response)) => Ok(Some(response)),
            _ => Ok(None),
        }
    }

    /// Looks for another owner, after the presumed one did not serve `slot`. Returns whether there
    /// is a new route that is worth trying at once.
    fn reroute(&mut self, slot: u16, retries: &Retries) -> bool {
        match self {
            Self::Standalone(_) => false,
            Self::Sharded(groups) => groups.routes.try_another(slot) || groups.refresh(retries),
        }
    }
}

impl ShardedGroups {
    /// The servers of the presumed owner of `slot`. Connects to them on first use.
    fn connect_to_owner(&mut self, slot: u16) -> Option<&mut Remote> {
        let (group, servers) = self.routes.owner(slot)?;
        let connection = self.connections.entry(group).or_insert_with(|| GroupConnection {
            servers: servers.to_vec(),
            remote: Remote::for_group(&self.connect, group, servers),
        });
        Some(&mut connection.remote)
    }

    /// Fetches the placement from the directory. Returns whether it has changed.
    fn refresh(&mut self, retries: &Retries) -> bool {
        let placement = self.directory.placement(retries.deadline_within(DIRECTORY_TIMEOUT));
        let has_changed = placement.is_ok_and(|placement| self.routes.learn(placement));

        // Close the connections to groups that have left, or have new addresses.
        self.connections
            .retain(|group, connection| self.routes.servers(*group) == connection.servers);
        has_changed
    }
}

/// The value in the first of `answers`, if it has one; or the error of that operation.
fn first_value(answers: &Answers) -> Result<Option<Vec<u8>>, Error> {
    match answers.first() {
        Some(Answer::Error(error)) => Err((*error).into()),
        Some(Answer::Bytes(value)) => Ok(Some(value.to_vec())),
        _ => Ok(None),
    }
}
