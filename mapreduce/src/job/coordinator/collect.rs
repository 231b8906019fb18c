//! Collects the output of all reduce tasks in the folder of the coordinator that leads.

use std::fs;
use std::io;

use crate::job::folder::{FileName, Folder};
use crate::job::rules::{Job, TaskId};
use crate::job::transfer::{FetchError, Links, fetch};

pub(super) struct Collector {
    pub(super) folder: Folder,
    pub(super) links: Links,
    /// The number of this coordinator.
    pub(super) node_id: u64,
}

/// What came of it.
pub(super) enum Collected {
    All,
    /// The process does not answer, or has lost a file.
    Missed(u64),
    /// A file cannot be written here.
    Failed(TaskId, String),
}

impl Collector {
    /// Gives the output of each reduce task its final name. What has it already stays.
    pub(super) fn run(&self, job: &Job) -> Collected {
        for (reduce, task) in (0..).zip(job.reduces()) {
            let attempt = task.done().expect("all tasks are done");
            let process = task.attempts[attempt as usize].worker.process;
            let address = job.processes().get(&process).and_then(|known| known.address.as_deref());
            let address = address.filter(|_| process != self.node_id);
            let name = FileName::Output { reduce, attempt };
            match self.take(address, name, reduce) {
                Ok(()) => {}
                Err(FetchError::Missing) => return Collected::Missed(process),
                Err(FetchError::Here(error)) => {
                    return Collected::Failed(TaskId::Reduce(reduce), error.to_string());
                }
            }
        }
        Collected::All
    }

    fn take(&self, address: Option<&str>, name: FileName, reduce: u32) -> Result<(), FetchError> {
        let output = self.folder.output(reduce);
        if let Some(address) = address {
            let copy = self.folder.begin(name)?;
            fetch(&*self.links.to(address)?, name, (0, None), &copy.file)?;
            copy.file.sync_all()?;
            copy.publish()?;
        }
        match fs::rename(self.folder.file(name), &output) {
            // This coordinator was killed after it had renamed it.
            Err(error) if error.kind() == io::ErrorKind::NotFound && output.exists() => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(FetchError::Missing),
            renamed => Ok(renamed?),
        }
    }
}
