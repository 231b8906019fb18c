//! The process that holds the lock, starts the command, and ends the command before the lock can
//! expire.
//!
//! The main thread never waits for the network or for standard error while the command runs, so
//! nothing can delay the signals that end the command.

use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::ExitStatus;

use anyhow::Context as _;
use crossbeam_channel::{Receiver, unbounded};
use oarlock_cli::{exit, signals};
use oarlock_sync::threads::Thread;
use rustix::process::{Pid, Signal, WaitOptions, getpgid, getppid, setpgid, setsid, wait};
use signal_hook::consts::{SIGALRM, SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
use signal_hook::iterator::Signals;

use super::args::{self, Args};
use super::clock::{Alarm, BootTime};
use super::descendants;
use super::holder::{self, Event};

/// The signal that the front process (the parent that the user started) sends to the watchdog to report a Ctrl-C. The
/// watchdog does not forward it to the command, which has already received the terminal's signal.
pub(super) const INTERRUPTED: Signal = Signal::ALARM;

/// The command gets SIGTERM when the lock has this many tenths of its time to live left.
const TERM_AT_TENTHS_LEFT: u32 = 3;
/// The command gets SIGKILL when the lock has this many tenths left.
const KILL_AT_TENTHS_LEFT: u32 = 1;

/// The signals to install handlers for: SIGCHLD, and the signals that are forwarded to the command. A signal that this
/// process ignores, such as SIGHUP under `nohup`, is left out, so that the command ignores it too.
pub(super) fn signals() -> impl Iterator<Item = i32> {
    let passed_on = [SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2].into_iter();
    passed_on.filter(|signal| !signals::ignores(*signal)).chain([SIGCHLD])
}

/// Takes the lock, runs the command, releases the lock, and returns the exit code.
pub(super) fn run(args: &Args, parent: i32) -> anyhow::Result<u8> {
    let mut signals = Signals::new(signals().chain([INTERRUPTED.as_raw()]))?;
    let parent = args::signal_on_parent_death(parent, Signal::CHILD)?;
    descendants::adopt_orphans()?;

    let alarm = Alarm::start()?;
    let (sender, events) = unbounded();
    let (release, released) = unbounded();
    let holder_args = args.clone();
    let holder_sender = sender.clone();
    Thread::optional("signals").spawn_detached(move || {
        // Sending fails once the watchdog has ended.
        _ = signals.forever().try_for_each(|signal| sender.send(Event::Signal(signal)));
    })?;
    let holder = Thread::optional("holder").spawn(move || {
        if let Err(error) = holder::hold(&holder_args, &holder_sender, &released) {
            let _ = holder_sender.send(Event::Failed(error));
        }
    });
    let holder = holder?.detached_on_drop();

    let code = match events.recv()? {
        Event::Taken { fencing_number, valid_until } => {
            start(parent, fencing_number).and_then(|command| {
                Running { args, events: &events, alarm, parent, command, valid_until, status: None }
                    .supervise()
            })
        }
        Event::Signal(SIGALRM) => return Ok(exit::code_of_signal(SIGINT)),
        Event::Signal(signal) => return Ok(exit::code_of_signal(signal)),
        Event::Failed(error) => return Err(error),
        Event::Renewed { .. } => unreachable!("a lock is taken first"),
    };

    drop(release);
    holder.join().expect("the holder does not panic");

    // The release may have found that the lock was lost.
    let code = code?;
    for event in events.try_iter() {
        if let Event::Failed(error) = event {
            return Err(error);
        }
    }
    Ok(code)
}

/// Starts the command in the process group of `parent`, the front process.
fn start(parent: Pid, fencing_number: u64) -> anyhow::Result<Pid> {
    let mut command = args::child_with("--command-of");
    command.env("OARLOCK_FENCING_NUMBER", fencing_number.to_string());
    let group = getpgid(Some(parent))?;
    command.process_group(group.as_raw_pid());
    let command = command.spawn().context("cannot start the command")?;
    leave_session(group);
    Ok(Pid::from_child(&command))
}

/// Moves the watchdog out of the session that contains the process group `group`.
///
/// This prevents a spurious SIGHUP. A process group becomes *orphaned* when none of its members has a parent in another
/// group of the same session. If a member is stopped at that moment, the kernel sends SIGHUP to the whole group. Under
/// cron or `setsid`, the command would be the only member of `group` with such a parent (the watchdog), so the
/// command's exit would orphan the group.
fn leave_session(group: Pid) {
    // `setsid` fails for the leader of a process group, so join `group` first.
    if setpgid(None, Some(group)).is_ok() && setsid().is_err() {
        _ = setpgid(None, None);
    }
}

/// A command that runs while the lock is held.
struct Running<'a> {
    args: &'a Args,
    events: &'a Receiver<Event>,
    alarm: Alarm,
    parent: Pid,
    command: Pid,
    valid_until: BootTime,
    /// The command's exit status, once it has ended.
    status: Option<ExitStatus>,
}

impl Running<'_> {
    /// Waits for the command, and returns its exit code.
    ///
    /// If the command exited normally, without having been asked to stop, its descendants are left running. In all
    /// other cases, including the command's death by a signal, they are terminated.
    fn supervise(mut self) -> anyhow::Result<u8> {
        let mut was_told_to_end = false;
        let result = loop {
            self.reap();
            match self.status {
                Some(status) if was_told_to_end || status.signal().is_some() => {
                    break Ok(exit::code_of_child(status));
                }
                Some(status) => return Ok(exit::code_of_child(status)),
                None if getppid() != Some(self.parent) => {
                    break Err(holder::lost(self.args, "`oarlock lock` was killed"));
                }
                None => {}
            }

            match self.alarm.recv_until(self.events, self.tenths_before_expiry(TERM_AT_TENTHS_LEFT))
            {
                Ok(Event::Taken { valid_until, .. } | Event::Renewed { valid_until }) => {
                    self.valid_until = valid_until;
                }
                Ok(Event::Signal(SIGCHLD)) => {}
                Ok(Event::Signal(signal)) => {
                    was_told_to_end |= !matches!(signal, SIGUSR1 | SIGUSR2);
                    if let Some(signal) =
                        Signal::from_named_raw(signal).filter(|signal| *signal != INTERRUPTED)
                    {
                        descendants::signal_one(self.command, signal);
                    }
                }
                Ok(Event::Failed(error)) => {
                    descendants::kill_all();
                    return Err(error);
                }
                Err(_) => {
                    break Err(holder::lost(self.args, "the cluster did not renew it in time"));
                }
            }
        };
        self.end_descendants();
        result
    }

    /// The time at which the lock has `tenths` tenths of its time to live left.
    fn tenths_before_expiry(&self, tenths: u32) -> BootTime {
        self.valid_until - self.args.ttl / 10 * tenths
    }

    /// Reaps the children that have ended. Returns whether any child is left.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if pid == self.command => {
                    self.status = Some(ExitStatus::from_raw(status.as_raw()));
                }
                Ok(Some(_)) => {}
                other => return other.is_ok(),
            }
        }
    }

    /// Sends SIGTERM to all descendants, and SIGKILL to those that outlast a grace period.
    fn end_descendants(&mut self) {
        descendants::signal_all(Signal::TERM);

        let grace = self.args.ttl / 10 * (TERM_AT_TENTHS_LEFT - KILL_AT_TENTHS_LEFT);
        let deadline = self.tenths_before_expiry(KILL_AT_TENTHS_LEFT).min(BootTime::now() + grace);
        while self.reap() {
            if let Err(_) | Ok(Event::Failed(_)) = self.alarm.recv_until(self.events, deadline) {
                break;
            }
        }

        descendants::kill_all();
    }
}
