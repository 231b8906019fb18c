//! Adds and removes groups during the faults, so that faults hit migrations at every step.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use fastrand::Rng;

const GROUPS_MAX: usize = 4;
/// A command that waits for migrations is killed after this time. Its change continues.
const TIMEOUT_SECONDS: &str = "30";

/// Runs `oarlock group` with the arguments in `what`, and returns its output if it succeeds.
fn group(binary: &Path, node: SocketAddr, what: &str) -> Option<String> {
    let mut command = Command::new("timeout");
    command
        .arg(TIMEOUT_SECONDS)
        .arg(binary)
        .arg("group")
        .args(what.split(' '))
        .args(["--addr", &node.to_string()]);
    let output =
        command.stdin(Stdio::null()).output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()
}

/// Adds and removes groups and moves slots until `stop` is set. Returns how many changes completed.
pub(crate) fn churn(
    binary: PathBuf,
    nodes: Vec<SocketAddr>,
    mut rng: Rng,
    stop: &AtomicBool,
) -> usize {
    let mut changes = 0;
    while !stop.load(Ordering::Relaxed) {
        thread::sleep(Duration::from_millis(rng.u64(..200)));
        let node = nodes[rng.usize(..nodes.len())];
        let Some(list) = group(&binary, node, "list") else { continue };
        let rows = list.lines().skip(1).filter(|line| !line.ends_with("moved"));
        let groups: Vec<_> = rows.filter_map(|line| line.split(' ').next()).collect();
        let any = groups[rng.usize(..groups.len())];
        let first = rng.u16(..12_000);
        let what = match rng.u8(..3) {
            0 if groups.len() > 1 => format!("move {first}-{} {any}", first + 4000),
            _ if any == "1" && groups.len() < GROUPS_MAX => "add".to_owned(),
            _ => format!("remove {any}"),
        };
        changes += usize::from(group(&binary, node, &what).is_some());
    }
    changes
}

/// Returns a message unless all migrations finish and one more move succeeds.
pub(crate) fn stuck(binary: &Path, node: SocketAddr) -> Option<String> {
    let complaint =
        || format!("healed, but moves do not finish: {:?}", group(binary, node, "list"));
    group(binary, node, "move 0 1").is_none().then(complaint)
}
