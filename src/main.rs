//! The `oarlock` program: picks a subcommand, prints its error, sets the exit code.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

#[cfg(target_os = "linux")]
mod cmd;
#[cfg(not(target_os = "linux"))]
mod labs_only;

#[cfg(target_os = "linux")]
use std::process::ExitCode;

#[cfg(target_os = "linux")]
use clap::{CommandFactory as _, Parser, Subcommand};
#[cfg(target_os = "linux")]
use cmd::shared::process::{exit_code, logging, permissions};
#[cfg(not(target_os = "linux"))]
use labs_only::main;

/// Oarlock is a Raft library, a Redis-compatible store built on it, and the labs that test both.
#[cfg(target_os = "linux")]
#[derive(Parser)]
#[command(name = "oarlock", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[cfg(target_os = "linux")]
#[derive(Subcommand)]
enum Command {
    Cluster(cmd::cluster::Args),
    Init(cmd::init::Args),
    Bootstrap(cmd::bootstrap::Args),
    Serve(Box<cmd::serve::Args>),
    Gateway(cmd::gateway::Args),
    Status(cmd::status::Args),
    Health(cmd::health::Args),
    Verify(cmd::verify::Args),
    Member(cmd::member::change::Args),
    Group(cmd::group::Args),
    Get(cmd::kv::GetArgs),
    Put(cmd::kv::PutArgs),
    Append(cmd::kv::AppendArgs),
    Lock(cmd::lock::Args),
    Backup(cmd::backup::Args),
    Restore(cmd::restore::Args),
    Promote(cmd::restore::promote::Args),
    Import(oarlock_migrate::import::Args),
    Export(oarlock_migrate::export::Args),
    #[cfg(feature = "bench")]
    Bench(oarlock_bench::Args),
    #[cfg(feature = "lab")]
    Lab(oarlock_lab_cli::Args),
    Log(cmd::log::Args),
    #[cfg(feature = "mr")]
    Mr(oarlock_mapreduce_cli::Args),
    Snapshot(cmd::snapshot::Args),
    Completions(cmd::manual::CompletionsArgs),
    Man(cmd::manual::ManArgs),
}

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    let arguments = cmd::kv::escape_values(&Cli::command(), std::env::args_os().collect());
    let arguments = match cmd::shared::settings::complete(&Cli::command(), arguments) {
        Ok(arguments) => arguments,
        Err(error) => return fail(&error),
    };
    let result = match Cli::parse_from(arguments).command {
        Command::Cluster(args) => cmd::cluster::run(&args),
        Command::Init(args) => cmd::init::run(&args),
        Command::Bootstrap(args) => cmd::bootstrap::run(&args),
        Command::Serve(args) => cmd::serve::run(&args),
        Command::Gateway(args) => cmd::gateway::run(&args),
        Command::Status(args) => cmd::status::run(&args),
        Command::Health(args) => match cmd::health::run(&args) {
            Ok(code) => return code.into(),
            Err(error) => Err(error),
        },
        Command::Verify(args) => match cmd::verify::run(&args) {
            Ok(code) => return code.into(),
            Err(error) => Err(error),
        },
        Command::Member(args) => cmd::member::change::run(args),
        Command::Group(args) => cmd::group::run(args),
        Command::Get(args) => cmd::kv::get(&args),
        Command::Put(args) => cmd::kv::put(&args),
        Command::Append(args) => cmd::kv::append(&args),
        Command::Lock(args) => match cmd::lock::run(&args) {
            Ok(code) => return code,
            Err(error) => Err(error),
        },
        Command::Backup(args) => cmd::backup::run(&args),
        Command::Restore(args) => cmd::restore::run(&args),
        Command::Promote(args) => cmd::restore::promote::run(&args),
        Command::Import(args) => oarlock_migrate::import::run(&args),
        Command::Export(args) => oarlock_migrate::export::run(&args),
        #[cfg(feature = "bench")]
        Command::Bench(args) => oarlock_bench::run(&args),
        #[cfg(feature = "lab")]
        Command::Lab(args) => oarlock_lab_cli::run(&args),
        Command::Log(args) => cmd::log::run(&args),
        #[cfg(feature = "mr")]
        Command::Mr(args) => oarlock_mapreduce_cli::run(args),
        Command::Snapshot(args) => cmd::snapshot::run(&args),
        Command::Completions(args) => cmd::manual::completions(Cli::command(), &args),
        Command::Man(args) => cmd::manual::man(Cli::command(), &args),
    };
    result.map_or_else(|error| fail(&error), |()| ExitCode::SUCCESS)
}

#[cfg(target_os = "linux")]
fn fail(error: &anyhow::Error) -> ExitCode {
    logging::print_with_timeout(format!(
        "oarlock: {}",
        permissions::with_fix(format!("{error:#}"))
    ));
    ExitCode::from(exit_code::code_of(error))
}
