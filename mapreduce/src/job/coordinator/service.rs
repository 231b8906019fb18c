//! The `Job.…` methods of a coordinator. They pass the requests on to the scheduler's thread.

use std::io;

use crossbeam_channel::Sender;
use oarlock_rpc::{Completion, Service, UnknownMethod, codec};

use super::scheduler::Notice;
use crate::job::message::{AWAIT_END, DESCRIBE, Description, NEXT};

pub(super) struct JobService {
    scheduler: Sender<Notice>,
    /// The job's description, encoded.
    description: Vec<u8>,
}

impl JobService {
    pub(super) fn new(scheduler: Sender<Notice>, description: &Description) -> io::Result<Self> {
        Ok(Self { scheduler, description: codec::encode(description).map_err(io::Error::other)? })
    }

    fn notify(&self, notice: Notice) {
        // Once the scheduler has ended the notice is dropped, and its caller gets no reply.
        let _ = self.scheduler.send(notice);
    }
}

impl Service for JobService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method == DESCRIBE.name {
            reply.reply(self.description.clone());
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
