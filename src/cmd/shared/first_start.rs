//! Says how the first node of a restored cluster is started.

use std::path::Path;

use oarlock::storage::Identity;
use oarlock_cli::output::program;

pub(crate) fn how_to_start(
    dir: &Path,
    Identity { cluster_id, node_id }: Identity,
    peer_addr: &str,
    client_addr: &str,
) -> String {
    let dir = dir.display();
    format!(
        "{dir} is node {node_id}'s now, the only one of cluster {cluster_id}.\n\nA node with --members starts as \
         usual, for example by `sudo systemctl start oarlock`. Start any other so:\n\n  {} serve --id {node_id} --dir {dir} \
         --client-addr {client_addr} --peer-addr {peer_addr} --join {client_addr}\n\nAdd the flags for backups, TLS, the secret and \
         --password-file, if the nodes had them. That password is not in the data: without the flag, clients \
         need none.\n\nDo this on one machine \
         only, because each run makes another cluster. Stop the nodes that are to join this one, empty their \
         directories, and then let them join.",
        program()
    )
}
