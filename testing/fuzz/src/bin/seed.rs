//! Writes the seeds of each target into a folder of the target's name, below the working directory, and
//! prints the names.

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
