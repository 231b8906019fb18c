//! The flags with which every tool says who it is, and how it encrypts its connections.
//!
//! A tool often runs in a node's own environment, and `oarlock serve` reads variables of the same
//! names. The tool then gives the node's password, and trusts the node's certificate.

mod connector;

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};

use clap::builder::FalseyValueParser;
use oarlock_rpc::tcp::{Credentials, TlsFiles};

pub(crate) use self::connector::Connector;
use super::member::check_address;
use super::secret::read_password;

/// The variable for every tool's `--addr`: one address, or several with commas between them.
pub(crate) const ADDR_VARIABLE: &str = "OARLOCK_ADDR";

/// The password has no flag, because every user of a machine can read a command line.
const PASSWORD_VARIABLE: &str = "OARLOCK_PASSWORD";
const PASSWORD_FILE_VARIABLE: &str = "OARLOCK_PASSWORD_FILE";

const HEADING: &str = "Access";

// The flags are global, so that they may stand before or after a tool's own subcommand.
#[derive(Clone, Default, clap::Args)]
pub(crate) struct Access {
    /// The user to act as [default: default].
    #[arg(long, global = true, help_heading = HEADING, env = "OARLOCK_USER", value_name = "NAME")]
    user: Option<String>,
    #[arg(long, global = true, help_heading = HEADING, env = PASSWORD_FILE_VARIABLE, value_name = "FILE",
          help = "A file whose first line is the password. Or put the password itself into OARLOCK_PASSWORD")]
    password_file: Option<PathBuf>,
    /// Use TLS, and trust the system's authorities. The flags below turn TLS on too.
    #[arg(long, global = true, help_heading = HEADING, env = "OARLOCK_TLS",
          value_parser = FalseyValueParser::new())]
    tls: bool,
    /// The certificate of the authority that has signed the nodes' certificates, in PEM format.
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
    pub(crate) fn connector(&self) -> anyhow::Result<Connector> {
        let files = TlsFiles::new(self.tls_cert.clone(), self.tls_key.clone(), self.tls_ca.clone());
        let uses_tls = self.tls || files != TlsFiles::default();
        Connector::new(self.credentials()?, uses_tls.then_some(files))
    }

    fn credentials(&self) -> anyhow::Result<Option<Credentials>> {
        let password = self.password()?;
        if self.user.is_none() && password.is_none() {
            return Ok(None);
        }
        let user = self.user.as_deref().unwrap_or(Credentials::DEFAULT_USER);
        Ok(Some(Credentials::new(user, password.unwrap_or_default())))
    }

    /// The flag counts first, then the variable with the password, and last the one with the file,
    /// which may be the node's.
    fn password(&self) -> anyhow::Result<Option<Vec<u8>>> {
        let given = std::env::var_os(PASSWORD_VARIABLE).filter(|password| !password.is_empty());
        let is_inherited =
            |file: &Path| std::env::var_os(PASSWORD_FILE_VARIABLE).is_some_and(|it| it == file);
        match &self.password_file {
            Some(file) if given.is_none() || !is_inherited(file) => {
                Ok(Some(read_password(file)?.into_bytes()))
            }
            _ => Ok(given.map(OsString::into_vec)),
        }
    }
}

/// Parses the `--addr` of a tool that asks one node. Of a list in [`ADDR_VARIABLE`] it takes the first.
pub(crate) fn one_address(text: &str) -> Result<String, String> {
    let is_inherited = std::env::var_os(ADDR_VARIABLE).is_some_and(|list| list == text);
    match text.split_once(',') {
        Some((first, _)) if is_inherited => check_address(first),
        _ => check_address(text),
    }
}
