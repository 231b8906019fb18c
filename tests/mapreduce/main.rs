//! `oarlock mr` as its users run it: as processes, on real files.
//!
//! - `program`: starts the program; `folder`: input and scripts for jobs (no tests).
//! - `count`: `oarlock mr count`.
//! - `inputs`: encodings, skipped files and outputs among the input, for `count` and `index`.
//! - `records`: bad records, quotes, several columns and dotted names, for `count`.
//! - `commands`: jobs of commands on one machine, and what goes wrong with them.
//! - `streaming`: keys, counters, tables and small files; `failures`: jobs that fail or are stopped.
//! - `binary`: archives and compressed files as the input of commands.
//! - `killed`: a job whose coordinator is killed again and again.
//! - `machines`: workers that join, and several coordinators.

mod binary;
mod commands;
mod count;
mod failures;
mod folder;
mod inputs;
mod killed;
mod machines;
mod program;
mod records;
mod streaming;
