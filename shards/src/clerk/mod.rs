//! The client of a sharded store: one call at a time, sent to the group that owns the key until one executes it.

pub(crate) mod lock;
pub(crate) mod routes;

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
use crate::remote::{Connect, Remote, Tries, new_identity, now_micros};
use crate::sessions::Numbering;

/// How long a clerk waits for the controller before it asks the groups again: they serve without it.
const DIRECTORY_TIMEOUT: Duration = Duration::from_secs(2);

/// Tells a clerk where the shards are: a controller of either form.
pub trait Directory: Send + 'static {
    /// Where the shards are now. Tries until `deadline`.
    fn placement(&mut self, deadline: Instant) -> Result<Placement, Error>;
}

/// A client of the store. Each call is linearizable, and tries until its deadline; while its shard changes owners, it
/// waits.
pub struct Clerk {
    groups: Groups,
    numbering: Numbering,
}

enum Groups {
    Standalone(Remote),
    Sharded(Box<Sharded>),
}

struct Sharded {
    directory: Box<dyn Directory>,
    connect: Connect,
    routes: Routes,
    /// With the addresses that they were made for.
    remotes: BTreeMap<GroupId, (Vec<String>, Remote)>,
}

impl Clerk {
    /// A clerk that learns the owners from `directory`, and reaches them by `connect`.
    pub fn new(directory: impl Directory, connect: Connect) -> Self {
        let (directory, routes, remotes) = (Box::new(directory), Routes::default(), [].into());
        Self::of(Groups::Sharded(Box::new(Sharded { directory, connect, routes, remotes })))
    }

    /// A clerk of the one [standalone](Group::standalone) group behind `ends`.
    pub fn standalone(ends: Vec<Arc<dyn End>>) -> Self {
        Self::of(Groups::Standalone(Remote::new(ends)))
    }

    fn of(groups: Groups) -> Self {
        Self { groups, numbering: Numbering::new(new_identity()) }
    }

    /// The value of `key`, if there is one.
    pub fn get(&mut self, key: &[u8], deadline: Instant) -> Result<Option<Vec<u8>>, Error> {
        value_in(&self.execute(vec![Op::Get { key: key.into() }], deadline)?)
    }

    /// Sets `key` to `value`.
    pub fn put(&mut self, key: &[u8], value: &[u8], deadline: Instant) -> Result<(), Error> {
        let put = Op::Put { key: key.into(), value: value.into() };
        value_in(&self.execute(vec![put], deadline)?).map(drop)
    }

    /// Appends `value` to the value of `key`, or sets it.
    pub fn append(&mut self, key: &[u8], value: &[u8], deadline: Instant) -> Result<(), Error> {
        let append = Op::Append { key: key.into(), value: value.into() };
        value_in(&self.execute(vec![append], deadline)?).map(drop)
    }

    /// Executes `ops` together, in order, and once. Their keys must be of one slot, as keys with the same `{tag}` are.
    pub fn execute(&mut self, ops: Vec<Op>, deadline: Instant) -> Result<Answers, Error> {
        let request = if ops.iter().all(Op::is_read) {
            Request::Read(ops)
        } else {
            Request::Write(self.numbering.next(now_micros()), ops)
        };
        self.send(request, deadline)
    }

    /// The value and the version of a key that [`put_versioned`](Self::put_versioned) wrote, if it exists.
    pub fn get_versioned(
        &mut self,
        key: &[u8],
        deadline: Instant,
    ) -> Result<Option<(Vec<u8>, u64)>, Error> {
        let Some(stored) = self.get(key, deadline)? else { return Ok(None) };
        versioned::split(&stored).map(|(value, version)| Some((value.to_vec(), version)))
    }

    /// Sets `key` to `value` if it has `version`, and raises the version by one; version 0 creates the key. Write such a
    /// key in no other way.
    ///
    /// The servers remember nothing of the client. So if a try got no reply, and the next finds another version, the
    /// error is [`Error::UnknownResult`] rather than [`Error::WrongVersion`].
    pub fn put_versioned(
        &mut self,
        key: &[u8],
        value: &[u8],
        version: u64,
        deadline: Instant,
    ) -> Result<(), Error> {
        let request = Request::PutVersioned { key: key.into(), value: value.into(), version };
        value_in(&self.send(request, deadline)?).map(drop)
    }

    fn send(&mut self, request: Request, deadline: Instant) -> Result<Answers, Error> {
        let slot = request.slot()?;
        let (mut command, mut tries) = (Command::Request(request), Tries::until(deadline));
        loop {
            match self.groups.ask(slot, &command, &mut tries)? {
                Some(Response::Answers(answers)) => return Ok(answers),
                Some(Response::Failed(Error::WrongVersion | Error::NoKey))
                    if tries.may_have_taken_effect =>
                {
                    return Err(Error::UnknownResult);
                }
                Some(Response::Failed(error)) => return Err(error),
                Some(Response::Refused(refusal)) => {
                    if let Command::Request(Request::Write(id, _)) = &mut command {
                        *id = self.numbering.renew(refusal, tries.may_have_taken_effect)?;
                    }
                }
                Some(Response::NotOwner) | None => {
                    if !self.groups.reroute(slot, &tries) {
                        tries.pause();
                    }
                }
            }
        }
    }
}

impl Groups {
    /// Asks the servers of the group that is believed to own `slot`, each at most once.
    fn ask(
        &mut self,
        slot: u16,
        command: &Command,
        tries: &mut Tries,
    ) -> Result<Option<Response>, Error> {
        let remote = match self {
            Self::Standalone(remote) => remote,
            Self::Sharded(sharded) => {
                let Sharded { connect, routes, remotes, .. } = &mut **sharded;
                let Some((group, servers)) = routes.owner(slot) else {
                    return tries.check().map(|()| None);
                };
                let connect = || (servers.to_vec(), Remote::of_group(connect, group, servers));
                &mut remotes.entry(group).or_insert_with(connect).1
            }
        };
        Ok(match remote.ask::<Group>(command, Lane::Urgent, tries)? {
            Some(Output::Response(response)) => Some(response),
            _ => None,
        })
    }

    /// That group did not serve `slot`. Returns whether there is a new guess, to be tried at once.
    fn reroute(&mut self, slot: u16, tries: &Tries) -> bool {
        let Self::Sharded(sharded) = self else { return false };
        let Sharded { directory, routes, remotes, .. } = &mut **sharded;
        if routes.try_another(slot) {
            return true;
        }
        let placement = directory.placement(tries.after(DIRECTORY_TIMEOUT));
        let is_news = placement.is_ok_and(|placement| routes.learn(placement));
        remotes.retain(|group, (servers, _)| routes.servers(*group) == *servers);
        is_news
    }
}

/// The value in the answer to one operation, or its error.
fn value_in(answers: &Answers) -> Result<Option<Vec<u8>>, Error> {
    match answers.first() {
        Some(Answer::Error(error)) => Err((*error).into()),
        Some(Answer::Bytes(value)) => Ok(Some(value.to_vec())),
        _ => Ok(None),
    }
}
