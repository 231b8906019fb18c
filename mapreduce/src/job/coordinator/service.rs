//! The `Job.…` methods of a coordinator. They pass the requests on to the scheduler's thread.

use std::io;
use std::sync::Once;

use crossbeam_channel::Sender;
use oarlock_rpc::{Completion, Service, UnknownMethod, codec};

use super::scheduler::Notice;
use crate::job::message::{AWAIT_END, DESCRIBE, Description, NEXT, Recipe};

pub(super) struct JobService {
    scheduler: Sender<Notice>,
    /// The job's description, encoded.
    description: Vec<u8>,
    /// The lowest protocol revision at which a worker can decode `description`.
    revision: u32,
    /// The description that is sent instead to a worker whose protocol revision is too old. Such a worker can decode
    /// it, but exits, because it names a program that the worker does not have.
    refusal: Vec<u8>,
    warn_of_old_worker: Once,
}

impl JobService {
    pub(super) fn new(scheduler: Sender<Notice>, description: &Description) -> io::Result<Self> {
        let refusal = Description { recipe: Recipe::Own, ..description.clone() };
        Ok(Self {
            scheduler,
            description: codec::encode(description).map_err(io::Error::other)?,
            revision: description.recipe.revision(),
            refusal: codec::encode(&refusal).map_err(io::Error::other)?,
            warn_of_old_worker: Once::new(),
        })
    }

    /// The description for the worker that has called with `args`.
    fn describe(&self, args: &[u8]) -> Vec<u8> {
        let worker_revision: u32 = codec::decode(args).unwrap_or(1);
        if worker_revision >= self.revision {
            return self.description.clone();
        }
        self.warn_of_old_worker.call_once(|| {
            log::warn!(target: "JOB", "a worker of an older release cannot help; update it");
        });
        self.refusal.clone()
    }

    fn notify(&self, notice: Notice) {
        // Once the scheduler has ended the notice is dropped, and its caller gets no reply.
        let _ = self.scheduler.send(notice);
    }
}

impl Service for JobService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == DESCRIBE.name {
            reply.reply(self.describe(args));
        } else if method == NEXT.name {
            match codec::decode(args) {
                Ok(request) => self.notify(Notice::Request(request, reply)),
                Err(error) => {
                    log::warn!(target: "JOB", "a worker's request cannot be read: {error}");
                }
            }
        } else if method == AWAIT_END.name {
            self.notify(Notice::AwaitEnd(reply));
        } else {
            return Err(UnknownMethod(method.to_owned()));
        }
        Ok(())
    }

    fn hung_up(&self, process: u64) {
        self.notify(Notice::Disconnected(process));
    }
}
