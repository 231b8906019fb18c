//! The password and TLS settings of `oarlock cluster`. The command passes them to the nodes that it starts, and also
//! uses them to connect to those nodes.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use oarlock_cli::access::{Connector, USER_VARIABLE, credentials};
use oarlock_rpc::tcp::TlsFiles;
use oarlock_server::TlsConfig;

use super::node_tls::NodeTls;

#[derive(Clone, clap::Args)]
pub(crate) struct ClusterAccess {
    /// A file whose first line is the password that clients must give (`AUTH`).
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    tls: NodeTls,
    /// A TLS port for node 1, in addition to its client port, which then accepts plaintext too. The
    /// other nodes use consecutive ports.
    #[arg(long, value_name = "PORT", requires = "tls_cert", help_heading = "TLS")]
    pub(crate) tls_port: Option<u16>,
}

impl ClusterAccess {
    /// Checks the files, and returns how `oarlock cluster` reaches its nodes.
    pub(crate) fn connector(&self) -> anyhow::Result<Connector> {
        let server = self.tls.config().as_ref().map(TlsConfig::load).transpose()?;
        let files = self.files_for_client_ports();
        ensure!(
            files.is_none()
                || !self.requires_certificates()
                || server.is_some_and(|server| server.is_also_for_clients()),
            "this command connects to the nodes with their own certificate, which is not valid \
             for client authentication; sign it again with \
             extendedKeyUsage=serverAuth,clientAuth, or give --tls-auth-clients optional"
        );

        let user = std::env::var(USER_VARIABLE).ok();
        Connector::new(credentials(user.as_deref(), None, self.password_file.as_deref())?, files)
    }

    pub(crate) fn has_certificate(&self) -> bool {
        self.tls.config().is_some()
    }

    /// The TLS files that a client needs for the nodes' client ports. `None` if those ports accept plaintext.
    fn files_for_client_ports(&self) -> Option<TlsFiles> {
        self.tls.config().filter(|_| self.tls_port.is_none()).as_ref().map(TlsConfig::files)
    }

    fn requires_certificates(&self) -> bool {
        self.tls.config().as_ref().is_some_and(TlsConfig::requires_certificates)
    }

    /// The flags for the node with the `nth` client port, from 0.
    pub(crate) fn node_flags(&self, nth: usize) -> anyhow::Result<Vec<String>> {
        let mut flags = self.tls.to_flags();
        if let Some(file) = &self.password_file {
            flags.extend(["--password-file".to_owned(), file.display().to_string()]);
        }
        if let Some(first) = self.tls_port {
            let port = first.checked_add(nth as u16).context("choose a lower --tls-port")?;
            flags.extend(["--tls-addr".to_owned(), format!("127.0.0.1:{port}")]);
        }
        Ok(flags)
    }

    /// The access flags for the example commands that are printed at startup: first for `redis-cli`, then for the
    /// `oarlock` tools. Each flag is preceded by a space.
    pub(crate) fn example_flags(&self) -> [String; 2] {
        let [mut redis_cli, mut tools] = [String::new(), String::new()];
        if let Some(files) = self.files_for_client_ports() {
            let own = [("cert", "cert", files.certificate), ("key", "key", files.key)];
            let own = own.into_iter().filter(|_| self.requires_certificates());
            let given = [("cacert", "ca", files.authorities)].into_iter().chain(own);
            redis_cli += " --tls";
            tools += " --tls";
            for (theirs, ours, path) in given.filter_map(|(a, b, path)| Some((a, b, path?))) {
                redis_cli = format!("{redis_cli} --{theirs} {}", path.display());
                tools = format!("{tools} --tls-{ours} {}", path.display());
            }
        }
        if let Some(file) = &self.password_file {
            redis_cli += " --askpass";
            tools = format!("{tools} --password-file {}", file.display());
        }
        [redis_cli, tools]
    }
}
