//! One member of the replicated controller. While the member is the Raft leader, it runs the migrator, which moves
//! shards between groups.

use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, bounded, select};
use oarlock_raft::{Cluster, OpenError, PeerId, Replicated, ReplicatedOptions, Term};
use oarlock_rpc::Router;
use oarlock_storage::Persister;
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use crate::controller::machine::{Controller, ControllerCommand};
use crate::migrator::Migrator;
use crate::remote::{Connect, Remote, Retries};
use crate::service::{Handler, Served};

/// A handle on a running member of the controller. Dropping the last handle kills the member.
#[derive(Clone)]
pub struct ControllerServer(Arc<Member>);

struct Member {
    handler: Arc<Handler<Controller>>,
    threads: Mutex<Vec<Thread>>,
}

impl ControllerServer {
    /// Starts the member `me` of `cluster`, and recovers its state from `persister`. The member's
    /// migrator reaches the groups through `connect`.
    pub fn open(
        me: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        controller: Controller,
        options: ReplicatedOptions,
        connect: Connect,
    ) -> Result<Self, OpenError> {
        let bootstrap = controller.founding();
        let replicated = Replicated::open_in(me, cluster, persister, controller, options)?;

        let (on_applied, applied) = bounded(1);
        let handler = Handler::new(replicated.clone(), bootstrap, Some(on_applied));
        let member = Member { handler, threads: Mutex::default() };

        let leadership = replicated.leadership();
        let (on_elected, elections) = bounded(0);
        member.spawn("oarlock-leads", move || watch_leadership(leadership, &on_elected))?;
        member.spawn("oarlock-settle", move || {
            for stop in elections {
                migrate_while_leading(&replicated, &connect, &applied, &stop);
            }
        })?;

        Ok(Self(Arc::new(member)))
    }

    /// The member's RPC services: `Raft.…` for its peers, and `Controller.…` for clerks.
    pub fn services(&self) -> Router {
        Router::new()
            .with("Raft", self.replicated().service())
            .with("Controller", self.0.handler.clone())
    }

    /// The replicated state machine, which also gives access to the Raft peer.
    pub fn replicated(&self) -> &Replicated<Controller> {
        &self.0.handler.replicated
    }

    /// Stops the member and waits for its threads. Must not be called from one of those threads.
    pub fn kill(&self) {
        self.0.kill();
    }
}

/// Watches this member's leadership. Each time the member becomes the leader, this sends a new channel receiver to
/// `on_elected`. That channel is closed when the member stops leading, so it serves as a stop signal.
fn watch_leadership(
    leadership: impl IntoIterator<Item = Option<Term>>,
    on_elected: &Sender<Receiver<()>>,
) {
    let mut stop_sender: Option<Sender<()>> = None;
    for leading_term in leadership {
        drop(stop_sender.take());
        if leading_term.is_some() {
            let (sender, stop) = bounded(0);
            stop_sender = Some(sender);
            _ = on_elected.send(stop);
        }
    }
}

/// Migrates the shards for each pending configuration in order, until `stop` is closed. When there is nothing to
/// migrate, the thread sleeps until `applied` signals that the controller has applied a new command.
fn migrate_while_leading(
    replicated: &Replicated<Controller>,
    connect: &Connect,
    applied: &Receiver<()>,
    stop: &Receiver<()>,
) {
    let retries = Retries::until_stopped(stop.clone());
    while retries.check().is_ok() {
        let Ok(placement) = replicated.read(Controller::placement) else {
            retries.pause();
            continue;
        };
        let Some(next) = &placement.next else {
            select! {
                recv(applied) -> _ => {}
                recv(stop) -> _ => {}
            }
            continue;
        };

        let is_outdated =
            || replicated.read(Controller::placement).is_ok_and(|current| current != placement);
        let migrator = Migrator {
            placement: &placement,
            remote_of: &|group| Remote::for_group(connect, group, placement.servers(group)),
            retries: retries.for_next_request(),
            is_outdated: &is_outdated,
            is_withdrawn: &|| false,
        };
        if migrator.run() && replicated.submit(&ControllerCommand::Settle(next.num())).is_ok() {
            log::info!(target: "MOVE", "the moves of configuration {} are done", next.num());
        } else {
            retries.pause();
        }
    }
}

impl Member {
    fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
        let _entered = self.handler.replicated.raft().thread_supervisor().enter();
        let thread = Thread::needed(name).spawn(body)?;
        self.threads.lock().push(thread);
        Ok(())
    }

    /// Kills the Raft peer, which ends both threads. A panic in either thread is raised again here.
    fn kill(&self) {
        self.handler.replicated.raft().kill();

        let threads = std::mem::take(&mut *self.threads.lock());
        threads.into_iter().for_each(Thread::finish_or_raise);
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}
