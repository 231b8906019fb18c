//! Suggests a fix when a file of the installed service cannot be accessed because of its permissions.

/// The service's directories, each with the command that lets the node use it.
const DIRECTORIES: [(&str, &str); 3] = [
    ("/etc/oarlock", "sudo chgrp -R oarlock /etc/oarlock && sudo chmod -R g+rX /etc/oarlock"),
    ("/var/lib/oarlock", "sudo chown -R oarlock: /var/lib/oarlock"),
    ("/var/backups/oarlock", "sudo chown -R oarlock: /var/backups/oarlock"),
];

/// If `message` reports a permission error in one of the service's directories, appends the command that fixes it. The
/// error is recognised by its text, because some layers pass errors on as strings.
pub(crate) fn with_fix(message: String) -> String {
    let is_denied = message.contains(&format!("(os error {})", libc::EACCES));
    match DIRECTORIES.iter().find(|(dir, _)| is_denied && message.contains(dir)) {
        Some((_, fix)) => {
            format!(
                "{message}. If you ran a command-line tool, run it with sudo. For the service, \
                 type: {fix} && sudo systemctl start oarlock"
            )
        }
        None => message,
    }
}
