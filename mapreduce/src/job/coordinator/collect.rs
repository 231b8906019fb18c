//! Collects the output of all reduce tasks in the folder of the leading coordinator.

use std::fs;
use std::io::ErrorKind;

use crate::job::folder::{FileName, Folder};
use crate::job::rules::{Event, Job, TaskId};
use crate::job::transfer::{FetchError, Fetcher, FileRange, Origin};

pub(super) struct Collector {
    pub(super) folder: Folder,
    pub(super) fetcher: Fetcher,
    /// The id of this coordinator.
    pub(super) node_id: u64,
}

impl Collector {
    /// Gives the output file of each reduce task its final name in this coordinator's folder, after fetching it if it
    /// is on another machine. Returns an event for the job's log that reports success or failure. All reduce tasks must
    /// be done.
    pub(super) fn run(&self, job: &Job) -> Event {
        for (reduce, task) in (0..).zip(job.reduces()) {
            let (attempt, process) = task.winner().expect("all reduce tasks are done");
            let address = job.address_of(process).filter(|_| process != self.node_id);

            match self.collect(reduce, attempt, address) {
                Ok(()) => {}
                Err(FetchError::Missing) => return Event::OutputMissed(process),
                Err(FetchError::Local(error)) => {
                    return Event::OutputFailed(TaskId::Reduce(reduce), error.to_string());
                }
            }
        }
        Event::Collected { by: self.node_id }
    }

    /// Renames the output of `attempt` of the reduce task `reduce` to its final name. If `address` is given, the file
    /// is first fetched from the process at that address.
    fn collect(&self, reduce: u32, attempt: u32, address: Option<&str>) -> Result<(), FetchError> {
        let name = FileName::Output { reduce, attempt };
        if let Some(address) = address {
            let copy = self.folder.create(name)?;
            self.fetcher.fetch(Origin::Remote(address), FileRange::whole(name), &copy.file)?;
            copy.file.sync_all()?;
            copy.publish()?;
        }

        let output = self.folder.output(reduce);
        match fs::rename(self.folder.file(name), &output) {
            // An earlier run of this coordinator has renamed the file, and was then killed.
            Err(error) if error.kind() == ErrorKind::NotFound && output.exists() => Ok(()),
            Err(error) if error.kind() == ErrorKind::NotFound => Err(FetchError::Missing),
            renamed => Ok(renamed?),
        }
    }
}
