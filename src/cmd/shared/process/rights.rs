//! Says what to type when the files of the service may not be read or written.

/// The service's directories, each with the command that lets the node use it.
const DIRECTORIES: [(&str, &str); 3] = [
    ("/etc/oarlock", "sudo chgrp -R oarlock /etc/oarlock && sudo chmod -R g+rX /etc/oarlock"),
    ("/var/lib/oarlock", "sudo chown -R oarlock: /var/lib/oarlock"),
    ("/var/backups/oarlock", "sudo chown -R oarlock: /var/backups/oarlock"),
];

/// Adds the cure to the `message` of an error. Some layers pass errors on as text, so the cause is found by its words.
pub(crate) fn with_cure(message: String) -> String {
    let is_denied = message.contains(&format!("(os error {})", libc::EACCES));
    match DIRECTORIES.iter().find(|(dir, _)| is_denied && message.contains(dir)) {
        Some((_, cure)) => {
            format!(
                "{message}. Run a tool with sudo. For the service, type: {cure} && sudo systemctl start oarlock"
            )
        }
        None => message,
    }
}
