//! `oarlock promote`, and the standby's side of it.
//!
//! The two processes communicate through a file in the standby's staging directory. Only the standby's user and root
//! can open that file, so a promotion needs no password and cannot be requested over the network.
//!
//! 1. The standby creates the file once it is following the log, and locks it. An unlocked file was therefore left
//!    behind by a standby that was killed.
//! 2. `oarlock promote` writes the first byte, which says whether this is a drill, and waits for the lock.
//! 3. The standby sees that the file is not empty, and writes the data directory. Meanwhile it stores a line with its
//!    current phase after the first byte, which the command shows.
//! 4. The standby replaces that line by the outcome, and releases the lock. By then the file has been deleted, but the
//!    command still has it open.

use std::fs::{File, TryLockError};
use std::io::{self, ErrorKind, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use oarlock_backup::incomplete::Incomplete;
use oarlock_backup::restore::Observer as _;
use oarlock_cli::output::{remark, say};
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::cmd::backup::observer::TerminalObserver;

const FILE_NAME: &str = "promotion";
const REQUEST: [u8; 1] = *b"p";
const DRILL_REQUEST: [u8; 1] = *b"d";

/// The phase of a standby that has not reported one yet.
const FIRST_PHASE: &str = "reading the rest of the log";
const PHASE_BYTES_MAX: usize = 128;

/// How often a standby checks for a request to promote it, and the command checks for the standby's progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The lines to print, the warnings, and the reason why writes may be missing.
type Outcome = (Vec<String>, Vec<String>, Option<String>);

/// Promote the standby on this machine, and wait until it has written its data directory. Stop the
/// old site first. A marker in the bucket makes its nodes refuse writes if they come back.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The --dir of the running `oarlock restore --follow`.
    #[arg(long)]
    dir: PathBuf,

    /// Write no marker, so that the old site keeps accepting writes. Use this to rehearse a
    /// failover.
    #[arg(long)]
    drill: bool,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let dir = args.dir.canonicalize().or_else(|_| std::path::absolute(&args.dir))?;
    let name = dir.file_name().context("--dir must be the standby's --dir")?;
    let path = dir.with_file_name(format!("{}.incomplete", name.display())).join(FILE_NAME);
    let no_standby = format!(
        "no standby is following with --dir {}, and nothing was changed. It may have been promoted already, or may \
         still be waiting for its source or loading a backup; see its log. A standby that is older than version 0.5.0 \
         is promoted with SIGTERM instead",
        dir.display()
    );

    let mut file = match File::options().read(true).write(true).open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => bail!(no_standby),
        opened => opened.with_context(|| format!("cannot open {}", path.display()))?,
    };
    match file.try_lock_shared() {
        Ok(()) => bail!(no_standby),
        Err(TryLockError::WouldBlock) => {}
        Err(TryLockError::Error(error)) => bail!("cannot lock {}: {error}", path.display()),
    }

    let request = if args.drill { DRILL_REQUEST } else { REQUEST };
    file.write_all_at(&request, 0).with_context(|| format!("cannot write {}", path.display()))?;
    remark("waiting for the standby to read the rest of the log and write the directory");
    let observer = TerminalObserver::new();
    wait_for_standby(&file, |phase| observer.progress(&|| format!("the standby is {phase}")))
        .with_context(|| format!("cannot lock {}", path.display()))?;
    drop(observer);

    let mut content = Vec::new();
    file.read_to_end(&mut content)?;
    let outcome = serde_json::from_slice(content.get(REQUEST.len()..).unwrap_or_default());
    let (lines, warnings, doubt): Outcome =
        outcome.ok().context("the standby exited without reporting a promotion; see its log")?;
    lines.iter().try_for_each(say)?;
    for warning in &warnings {
        remark(warning);
    }
    if let Some(why) = doubt {
        bail!("the directory can be started, but later writes may be missing, because {why}");
    }
    Ok(())
}

/// Waits until the standby has released its lock on `file`, and passes its current phase to `show` meanwhile.
fn wait_for_standby(file: &File, mut show: impl FnMut(&str)) -> io::Result<()> {
    loop {
        match file.try_lock_shared() {
            Ok(()) => return Ok(()),
            Err(TryLockError::WouldBlock) => {}
            Err(TryLockError::Error(error)) => return Err(error),
        }
        let mut bytes = [0; PHASE_BYTES_MAX];
        let length = file.read_at(&mut bytes, REQUEST.len() as u64).unwrap_or(0);
        // The outcome has no line break, so it is never taken for a phase.
        let text = String::from_utf8_lossy(&bytes[..length]);
        show(text.split_once('\n').map_or(FIRST_PHASE, |(phase, _)| phase));
        std::thread::sleep(CHECK_INTERVAL);
    }
}

/// Receives the requests to promote a standby: `oarlock promote`, Ctrl-C and SIGTERM. SIGHUP is not among them, because
/// a terminal may be closed by accident.
pub(super) struct Trigger {
    file: File,
    is_signalled: Arc<AtomicBool>,
}

impl Trigger {
    pub(super) fn listen(staging: &Incomplete) -> io::Result<Self> {
        let path = staging.join(FILE_NAME);
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path)?;
        file.lock()?;

        let is_signalled = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&is_signalled))?;
        }
        Ok(Self { file, is_signalled })
    }

    /// Waits for a request until `deadline`, and returns whether there is one.
    pub(super) fn wait_until(&self, deadline: Instant) -> bool {
        loop {
            let is_requested = self.is_signalled.load(Ordering::SeqCst)
                || self.file.metadata().is_ok_and(|it| it.len() > 0);
            let remaining = deadline.saturating_duration_since(Instant::now());
            if is_requested || remaining.is_zero() {
                return is_requested;
            }
            std::thread::sleep(remaining.min(CHECK_INTERVAL));
        }
    }

    /// Whether `oarlock promote` has asked for a real failover. A signal does not count, because operators use it for
    /// drills while the old site is in production.
    pub(super) fn wants_marker(&self) -> bool {
        let mut request = [0];
        self.file.read_exact_at(&mut request, 0).is_ok() && request == REQUEST
    }

    /// Tells `oarlock promote` what the standby is doing, if that command is waiting.
    pub(super) fn report(&self, phase: &str) {
        self.store(format!("{phase}\n").as_bytes());
    }

    /// Passes the outcome to `oarlock promote`, if that command is waiting.
    pub(super) fn reply(self, outcome: &Outcome) {
        if let Ok(bytes) = serde_json::to_vec(outcome) {
            self.store(&bytes);
        }
    }

    /// Replaces everything after the request by `bytes`. The promotion succeeds even if this fails. The command then
    /// refers the operator to the standby's log.
    fn store(&self, bytes: &[u8]) {
        _ = self.file.write_all_at(bytes, REQUEST.len() as u64);
        _ = self.file.set_len((REQUEST.len() + bytes.len()) as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_sees_each_phase_of_the_standby_and_then_only_the_outcome() {
        let named = tempfile::NamedTempFile::new().unwrap();
        let file = named.reopen().unwrap();
        file.lock().unwrap();
        let mut trigger = Some(Trigger { file, is_signalled: Arc::default() });
        named.as_file().write_all_at(&REQUEST, 0).unwrap();

        let mut phases = Vec::new();
        let show = |phase: &str| {
            phases.push(phase.to_owned());
            match phases.len() {
                1 => trigger.as_ref().unwrap().report("merging the groups"),
                _ => trigger.take().unwrap().reply(&Outcome::default()),
            }
        };
        wait_for_standby(named.as_file(), show).unwrap();
        assert_eq!(phases, [FIRST_PHASE, "merging the groups"]);
        assert_eq!(std::fs::read(named.path()).unwrap(), b"p[[],[],null]");
    }
}
