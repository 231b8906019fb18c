//! Writes the seeds (valid example inputs) of every fuzz target, and prints the targets' names. Each target gets a
//! folder with its name in the working directory.

use std::{fs, io};

fn main() -> io::Result<()> {
    for target in oarlock_parsers::TARGETS {
        fs::create_dir_all(target.name)?;
        for (nth, seed) in (target.seeds)().into_iter().enumerate() {
            fs::write(format!("{}/seed-{nth}", target.name), seed)?;
        }
        println!("{}", target.name);
    }
    Ok(())
}
