//! Groups that come and go beside the faults, so that these hit moves at every step.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use fastrand::Rng;

const GROUPS_MAX: usize = 4;
/// A command that waits for moves is ended after so many seconds; its change goes on.
const PATIENCE: &str = "30";

/// What `oarlock group` prints, if it succeeds.
fn group(binary: &Path, node: SocketAddr, what: &str) -> Option<String> {
    let mut command = Command::new("timeout");
    command
        .arg(PATIENCE)
        .arg(binary)
        .arg("group")
        .args(what.split(' '))
        .args(["--addr", &node.to_string()]);
    let output =
        command.stdin(Stdio::null()).output().ok().filter(|output| output.status.success())?;
    String::from_utf8(output.stdout).ok()
}

/// Adds and removes groups and moves slots until `stop`. Returns how many changes were seen to their end.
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
        let (any, first) = (groups[rng.usize(..groups.len())], rng.u16(..12_000));
        let what = match rng.u8(..3) {
            0 if groups.len() > 1 => format!("move {first}-{} {any}", first + 4000),
            _ if any == "1" && groups.len() < GROUPS_MAX => "add".to_owned(),
            _ => format!("remove {any}"),
        };
        changes += usize::from(group(&binary, node, &what).is_some());
    }
    changes
}

/// A complaint unless all moves finish, and a further one can be made.
pub(crate) fn stuck(binary: &Path, node: SocketAddr) -> Option<String> {
    let complaint =
        || format!("healed, but moves do not finish: {:?}", group(binary, node, "list"));
    group(binary, node, "move 0 1").is_none().then(complaint)
}
