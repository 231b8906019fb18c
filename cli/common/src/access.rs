//! The authentication and TLS flags that all tools share.
//!
//! Each flag can also be set by an environment variable, and `oarlock serve` reads variables of the same names. So a
//! tool that runs in a node's environment, as tools often do, uses that node's password and trusts its certificate.

mod any_node;
mod connector;
mod credentials;

use std::path::{Path, PathBuf};

use clap::builder::FalseyValueParser;
use oarlock_rpc::tcp::{Credentials, TlsFiles};

pub use self::any_node::AnyNode;
pub use self::connector::Connector;
use self::credentials::chosen_file;
pub use self::credentials::{USER_VARIABLE, credentials};

/// The variable for every tool's `--addr`: one address, or several with commas between them.
pub const ADDR_VARIABLE: &str = "OARLOCK_ADDR";

const PASSWORD_FILE_VARIABLE: &str = "OARLOCK_PASSWORD_FILE";

const HEADING: &str = "Access";

// The flags are global, so that they may stand before or after a tool's own subcommand.
#[derive(Clone, Default, clap::Args)]
pub struct Access {
    /// The user to authenticate as [default: default].
    #[arg(long, global = true, help_heading = HEADING, env = USER_VARIABLE, value_name = "NAME")]
    user: Option<String>,
    #[arg(long, global = true, help_heading = HEADING, env = PASSWORD_FILE_VARIABLE, value_name = "FILE",
          help = "A file whose first line is the password. Or put the password itself into OARLOCK_PASSWORD")]
    password_file: Option<PathBuf>,
    /// Use TLS, and trust the system's certificate authorities (CAs). The flags below also turn TLS
    /// on.
    #[arg(long, global = true, help_heading = HEADING, env = "OARLOCK_TLS",
          value_parser = FalseyValueParser::new())]
    tls: bool,
    /// The certificate of the CA that signed the nodes' certificates, in PEM format.
    #[arg(long, global = true, help_heading = HEADING, env = "OARLOCK_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// A client certificate, for nodes that ask for one.
    #[arg(long, global = true, help_heading = HEADING, env = "OARLOCK_TLS_CERT", value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// The private key of the client certificate.
    #[arg(long, global = true, help_heading = HEADING, env = "OARLOCK_TLS_KEY", value_name = "FILE")]
    tls_key: Option<PathBuf>,
}

impl Access {
    /// Reads the files that the flags name. Call it once, since a file may be a pipe.
    pub fn connector(&self) -> anyhow::Result<Connector> {
        Connector::new(self.credentials()?, self.tls_files())
    }

    /// The user and the password. Call it once, since the password's file may be a pipe.
    pub fn credentials(&self) -> anyhow::Result<Option<Credentials>> {
        credentials(self.user.as_deref(), self.own_password_file(), self.password_file.as_deref())
    }

    /// The file from which [`credentials`](Self::credentials) takes the password, if it takes it from a file.
    pub fn password_file_in_use(&self) -> Option<&Path> {
        chosen_file(self.own_password_file(), self.password_file.as_deref())
    }

    /// The password file, unless it was inherited from the environment.
    fn own_password_file(&self) -> Option<&Path> {
        let inherited = std::env::var_os(PASSWORD_FILE_VARIABLE);
        self.password_file.as_deref().filter(|file| inherited.as_deref() != Some(file.as_os_str()))
    }

    /// Like [`connector`](Self::connector), for a tool that needs no authentication.
    ///
    /// It ignores the password flags, so that a wrong password cannot prevent the user from seeing the cluster's state.
    pub fn anonymous_connector(&self) -> anyhow::Result<Connector> {
        Connector::new(None, self.tls_files())
    }

    /// The files for TLS, if it is turned on.
    pub fn tls_files(&self) -> Option<TlsFiles> {
        let files = TlsFiles::new(self.tls_cert.clone(), self.tls_key.clone(), self.tls_ca.clone());
        (self.tls || files != TlsFiles::default()).then_some(files)
    }
}
