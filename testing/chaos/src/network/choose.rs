//! Chooses the kind of network, and restarts this program in new namespaces if necessary.
//!
//! To give each node a namespace, the campaign process must itself run in a new network namespace and a new mount
//! namespace. That network namespace holds the bridge that connects the nodes. The mount namespace holds the bind
//! mounts that keep the nodes' namespaces alive. Without root, both are created inside a new user namespace. The
//! machine's own network is not touched, and everything disappears when the last process exits.

use std::env;
use std::fs;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::tools::{Refused, find_program, run, search_path};
use super::{Network, NetworkChoice, self_test};

/// The environment variable that tells the restarted program which network namespace its parent
/// had.
const OUTSIDE: &str = "OARLOCK_CHAOS_OUTSIDE";

/// The programs needed, and the packages that have them.
const PROGRAMS: [(&str, &str); 7] = [
    ("ip", "iproute2"),
    ("tc", "iproute2"),
    ("ss", "iproute2"),
    ("unshare", "util-linux"),
    ("nsenter", "util-linux"),
    ("setpriv", "util-linux"),
    ("umount", "mount"),
];

/// Where a campaign must run.
#[derive(Debug)]
pub enum Start {
    /// In this process, on this network.
    Here(Network),
    /// The campaign must run in new namespaces. The command starts this program again inside them, and the caller adds
    /// the arguments. The new process calls [`choose`] again.
    Again(Command),
}

/// Chooses the network. Fails if [`NetworkChoice::Namespaces`] is asked for and not available, or
/// if namespaces are available but fail their self-test.
pub fn choose(wanted: NetworkChoice) -> anyhow::Result<Start> {
    if wanted == NetworkChoice::Proxies {
        return Ok(Start::Here(Network::Proxies { why: "as requested".to_owned() }));
    }
    let start = if is_inside()? {
        match self_test::run() {
            Err(error) if !error.is::<Refused>() => return Err(error),
            tried => tried.map(|()| Start::Here(Network::Namespaces)),
        }
    } else {
        enter().map(Start::Again)
    };
    match start {
        Err(error) if wanted == NetworkChoice::Auto => {
            let why = format!("because namespaces are unavailable: {error:#}");
            Ok(Start::Here(Network::Proxies { why }))
        }
        start => start.context("network namespaces are unavailable"),
    }
}

/// Whether this process was restarted in its own namespaces.
fn is_inside() -> anyhow::Result<bool> {
    let Some(outside) = env::var_os(OUTSIDE) else { return Ok(false) };
    ensure!(
        outside.to_string_lossy().starts_with("net:["),
        "{OUTSIDE} is reserved for this program's own use; unset it"
    );
    Ok(own_namespace()? != outside)
}

fn own_namespace() -> anyhow::Result<std::ffi::OsString> {
    let link = fs::read_link("/proc/self/ns/net");
    Ok(link.context("this system does not support network namespaces")?.into_os_string())
}

/// The command that runs this program in new namespaces.
fn enter() -> anyhow::Result<Command> {
    for (name, package) in PROGRAMS {
        ensure!(find_program(name).is_some(), "cannot find `{name}` (install {package})");
    }
    let outside = own_namespace()?;
    let this = env::current_exe()?;
    let mut refused = None;
    for &options in unshare_options() {
        let mut probe = Command::new("unshare");
        probe.args(options).arg("true");
        match run(probe) {
            Ok(()) => {
                let mut command = Command::new("unshare");
                command.args(options).arg("--").arg(this);
                command.env("PATH", search_path()).env(OUTSIDE, outside);
                return Ok(command);
            }
            Err(error) => refused = Some(error),
        }
    }
    Err(refused.context("there is a way to try")?).context("this machine does not allow them")
}

fn unshare_options() -> &'static [&'static [&'static str]] {
    const BY_ROOT: &[&str] = &["--net", "--mount"];
    const UNPRIVILEGED: &[&str] = &["--user", "--map-root-user", "--net", "--mount"];
    if rustix::process::geteuid().is_root() { &[BY_ROOT, UNPRIVILEGED] } else { &[UNPRIVILEGED] }
}
