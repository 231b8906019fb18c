//! Oarlock's MapReduce as the two programs of lab 1.

use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use oarlock_lab::{LabApplication, LabMapReduce};
use oarlock_mapreduce::engine::input::{self, Split};
use oarlock_mapreduce::job::{
    Application, Emit, Files, Input, Intermediate, JobLog, JobOptions, Recipe, RunningJob, Values,
    WorkerOptions, program, work,
};

/// How long a worker whose coordinator is gone waits for another one.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct OarlockMapReduce;

impl LabMapReduce for OarlockMapReduce {
    fn coordinate(socket: &Path, files: &[String], n_reduce: usize) {
        let files: Vec<_> = files.iter().map(Into::into).collect();
        let files = input::expand(&files).expect("the input is there");
        // A task for each file, however short it is.
        let splits = files.iter().map(|file| Split {
            pieces: input::plan(std::slice::from_ref(file), u64::MAX)
                .expect("it can be read")
                .remove(0)
                .pieces,
        });
        let options = JobOptions {
            reduces: n_reduce as u32,
            intermediate: Intermediate::JsonLines,
            workers: 0,
            ..JobOptions::new(".")
        };
        let log = JobLog::alone(Some(Path::new("job-log"))).expect("a new log");
        // This process has no workers, so the program is never used.
        let idle = program(Plugin(LabApplication {
            name: "idle",
            map: |_, _| Vec::new(),
            reduce: |_, _| String::new(),
        }));
        let job = RunningJob::start(log, splits.collect(), Recipe::Own, idle, &options);
        let mut job = job.expect("the job begins");
        let address = job.listen("127.0.0.1:0").expect("there is a free port");
        let partial = socket.with_extension("partial");
        fs::write(&partial, address).expect("the folder can be written");
        fs::rename(&partial, socket).expect("it is there");
        job.wait().expect("the job is done");
        fs::remove_file(socket).expect("it is there");
    }

    fn work(socket: &Path, application: LabApplication) {
        // The coordinator removes this file when the job is done.
        let Ok(address) = fs::read_to_string(socket) else { return };
        let files = Files::Shared(".".into());
        let options = WorkerOptions {
            workers: 1,
            patience: COORDINATOR_TIMEOUT,
            ..WorkerOptions::new(address, files)
        };
        if let Err(error) = work(&options, |_| Ok(program(Plugin(application)))) {
            println!("{error}");
        }
    }
}

/// A plug-in of the labs as an application.
struct Plugin(LabApplication);

impl Application for Plugin {
    fn map(&self, input: &mut Input<'_>, emit: &mut Emit<'_>) -> io::Result<()> {
        let content = input.text()?;
        for (key, value) in (self.0.map)(&input.name().to_string_lossy(), &content) {
            emit.pair(key, value);
        }
        Ok(())
    }

    fn reduce(&self, key: &[u8], values: &mut Values<'_>, emit: &mut Emit<'_>) {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("it was text");
        emit.pair(key, (self.0.reduce)(&text(key.to_vec()), values.map(text).collect()));
    }
}
