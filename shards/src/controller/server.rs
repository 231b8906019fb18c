//! A member of the controller. While it leads, it runs the migrator.

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use crossbeam_channel::{Receiver, bounded, select};
use oarlock_raft::{Cluster, OpenError, PeerId, Replicated, ReplicatedOptions};
use oarlock_rpc::Router;
use oarlock_storage::Persister;
use parking_lot::Mutex;

use crate::controller::machine::{Controller, ControllerCommand};
use crate::migrator::Migrator;
use crate::remote::{Connect, Tries};
use crate::service::{Handler, Served};

/// A handle on a running member of the controller. The member is killed with its last handle.
#[derive(Clone)]
pub struct ControllerServer(Arc<Inner>);

struct Inner {
    handler: Arc<Handler<Controller>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl ControllerServer {
    /// Starts the member `me` of `cluster`, from what `persister` holds. Its migrator reaches the groups by `connect`.
    pub fn open(
        me: PeerId,
        cluster: Cluster,
        persister: Box<dyn Persister>,
        controller: Controller,
        options: ReplicatedOptions,
        connect: Connect,
    ) -> Result<Self, OpenError> {
        let founding = controller.founding();
        let replicated = Replicated::open_in(me, cluster, persister, controller, options)?;
        let (changed, notices) = bounded(1);
        let handler = Handler::new(replicated.clone(), founding, Some(changed));
        let inner = Inner { handler, threads: Mutex::default() };
        // For each term in which this member leads, a channel that is closed when it ceases to.
        let (elected, terms) = bounded(0);
        let leadership = replicated.leadership();
        inner.spawn("oarlock-leads", move || {
            let mut leading = None;
            for term in leadership {
                drop(leading.take());
                if term.is_some() {
                    let (sender, stop) = bounded(0);
                    leading = Some(sender);
                    _ = elected.send(stop);
                }
            }
        })?;
        inner.spawn("oarlock-settle", move || {
            terms.iter().for_each(|stop| settle(&replicated, &connect, &notices, &stop));
        })?;
        Ok(Self(Arc::new(inner)))
    }

    /// Everything this member answers: `Raft.…` for its peers, `Controller.…` for clerks.
    pub fn services(&self) -> Router {
        Router::new()
            .with("Raft", self.replicated().service())
            .with("Controller", self.0.handler.clone())
    }

    /// The state machine underneath, and through it the peer.
    pub fn replicated(&self) -> &Replicated<Controller> {
        &self.0.handler.replicated
    }

    /// Stops the member and waits for its threads. Must not be called from one of them.
    pub fn kill(&self) {
        self.0.kill();
    }
}

/// Carries out one configuration after the other, until `stop` is closed.
fn settle(
    replicated: &Replicated<Controller>,
    connect: &Connect,
    notices: &Receiver<()>,
    stop: &Receiver<()>,
) {
    let tries = Tries::new(None, stop.clone());
    while tries.check().is_ok() {
        let Ok(placement) = &replicated.read(Controller::placement) else {
            tries.pause();
            continue;
        };
        let Some(next) = &placement.next else {
            select! { recv(notices) -> _ => {}, recv(stop) -> _ => {} }
            continue;
        };
        let is_outdated =
            &|| replicated.read(Controller::placement).is_ok_and(|now| now != *placement);
        let migrator = Migrator { placement, connect, tries: tries.afresh(), is_outdated };
        if migrator.run() && replicated.submit(&ControllerCommand::Settle(next.num())).is_ok() {
            log::info!(target: "MOVE", "the moves of configuration {} are done", next.num());
        } else {
            tries.pause();
        }
    }
}

impl Inner {
    fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
        let thread = thread::Builder::new().name(name.to_owned()).spawn(body)?;
        self.threads.lock().push(thread);
        Ok(())
    }

    fn kill(&self) {
        self.handler.replicated.raft().kill();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
            if let Err(panic) = thread.join()
                && !thread::panicking()
            {
                std::panic::resume_unwind(panic);
            }
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.kill();
    }
}
