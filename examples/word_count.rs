//! A MapReduce job that counts the words in files. It runs on this machine, and the same program can join it as a
//! worker from other machines:
//!
//! ```sh
//! cargo run --example word_count FILE…              # prints where workers can join
//! cargo run --example word_count join HOST:PORT  # helps
//! ```

use std::error::Error;
use std::io::{self, BufRead as _};

use oarlock_mapreduce::engine::input;
use oarlock_mapreduce::job::{
    Application, Emit, Files, Input, JobLog, JobOptions, Recipe, RunningJob, Values, WorkerOptions,
    program, work,
};

struct WordCount;

impl Application for WordCount {
    fn map(&self, input: &mut Input<'_>, emit: &mut Emit<'_>) -> io::Result<()> {
        for line in input.lines() {
            for word in line?.split(|c: char| !c.is_alphabetic()).filter(|word| !word.is_empty()) {
                emit.pair(word, "1");
            }
        }
        Ok(())
    }

    fn reduce(&self, word: &[u8], counts: &mut Values<'_>, emit: &mut Emit<'_>) {
        let count = |text: Vec<u8>| String::from_utf8_lossy(&text).parse().unwrap_or(0);
        emit.pair(word, counts.map(count).sum::<u64>().to_string());
    }

    fn combines(&self) -> bool {
        true
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if let [join, address] = &args[..]
        && join == "join"
    {
        let files = Files::Served { folder: "word-count-worker".into(), listen: None };
        println!("{:?}", work(&WorkerOptions::new(address, files), |_| Ok(program(WordCount)))?);
        return Ok(());
    }
    let files = input::expand(&args.iter().map(Into::into).collect::<Vec<_>>())?;
    let (splits, options) = (input::plan(&files, 16 << 20)?, JobOptions::new("word-count"));
    let mut job =
        RunningJob::start(JobLog::alone(None)?, splits, Recipe::Own, program(WordCount), &options)?;
    println!("join {}", job.listen("127.0.0.1:0")?);
    println!("{:?}", job.wait()?);
    Ok(())
}
