//! `oarlock gateway`, in front of a cluster.

mod application;
mod balancer;
mod failures;
mod fencing;
mod limits;
mod multi_key;
mod operating;
mod passwords;
mod permission_changes;
mod permissions;
mod retries;

use crate::support::commands::execute;
use crate::support::processes::Nodes;

/// Makes the user `app` with `rules`, and returns the flags with which a gateway acts as that user.
fn as_app(nodes: &Nodes, admin: &mut redis::Connection, rules: &str) -> String {
    execute(admin, &format!("ACL SETUSER app on >app-password {rules}"));
    let file = nodes.path().join("app.password");
    std::fs::write(&file, "app-password\n").unwrap();
    format!("--user app --password-file {}", file.display())
}
