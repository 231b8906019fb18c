//! What is imported: an RDB file or a running server, and the flags that reach that server.

use std::fs::File;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::FileTypeExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use oarlock_cli::access::Connector;
use oarlock_cli::progress::ProgressReporter;
use oarlock_cli::secret::read_password;
use oarlock_rpc::tcp::{Credentials, TlsFiles};

use super::server::Server;
use super::state::StateDir;
use super::time::UnixClock;
use super::url::Url;

const HEADING: &str = "A running source";
const PASSWORD_VARIABLE: &str = "OARLOCK_SOURCE_PASSWORD";

#[derive(clap::Args)]
pub(super) struct SourceArgs {
    #[arg(
        help = "An RDB file; or redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], with rediss:// for TLS"
    )]
    source: PathBuf,
    #[arg(long, value_name = "FILE", help_heading = HEADING,
          help = "A file whose first line is the source's password. Or put the password itself into OARLOCK_SOURCE_PASSWORD")]
    source_password_file: Option<PathBuf>,
    /// The certificate authority (CA) that signed the source's certificate; or that certificate
    /// itself, in which case its host name is not checked [default: the system's].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    source_tls_ca: Option<PathBuf>,
    /// A client certificate, for a source that asks for one.
    #[arg(long, value_name = "FILE", help_heading = HEADING, requires = "source_tls_key")]
    source_tls_cert: Option<PathBuf>,
    /// The private key of that certificate.
    #[arg(long, value_name = "FILE", help_heading = HEADING, requires = "source_tls_cert")]
    source_tls_key: Option<PathBuf>,
    /// Treat the URL as a Sentinel's, and import from the master with this name. --follow then
    /// continues across a failover.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    source_master: Option<String>,
    /// Read the source key by key instead of requesting a snapshot, which would make it fork.
    #[arg(long, help_heading = HEADING)]
    scan: bool,
}

pub(super) enum Source {
    File(PathBuf),
    Running {
        url: Url,
        connector: Connector,
        tries_sync: bool,
        /// The name of the master, if the URL is that of a Sentinel.
        master: Option<String>,
        /// A hint on what may be missing from the credentials, shown if the source refuses them.
        hint: Option<&'static str>,
    },
}

/// For each master, its count of unsaved writes when it was copied.
#[derive(Default)]
pub(super) struct WriteCounts(Vec<Option<u64>>);

impl SourceArgs {
    pub(super) fn source(&self) -> anyhow::Result<Source> {
        let Some(url) = self.source.to_str().map(Url::parse).transpose()?.flatten() else {
            ensure!(
                !self.source.metadata().is_ok_and(|it| it.file_type().is_fifo()),
                "{} is a pipe; write it to a file first, since an import reads its source several times",
                self.source.display()
            );
            let path = self.source.canonicalize().with_context(|| {
                format!(
                    "cannot read {}; name an RDB file, or redis://HOST:PORT",
                    self.source.display()
                )
            });
            return path.map(Source::File);
        };

        let [cert, key, ca] = [&self.source_tls_cert, &self.source_tls_key, &self.source_tls_ca];
        let files = TlsFiles::new(cert.clone(), key.clone(), ca.clone());
        ensure!(
            url.uses_tls || files == TlsFiles::default(),
            "the flags --source-tls-… need rediss://"
        );
        let apart = self.password()?;
        let hint = hint_for(&url).filter(|_| apart.is_none());
        let connector = Connector::new(credentials(&url, apart), url.uses_tls.then_some(files))?;
        Ok(Source::Running {
            url,
            connector,
            tries_sync: !self.scan,
            master: self.source_master.clone(),
            hint,
        })
    }

    /// The source's password from `--source-password-file` or from `OARLOCK_SOURCE_PASSWORD`, as opposed to a password
    /// in the URL. An empty variable counts as unset.
    fn password(&self) -> anyhow::Result<Option<Vec<u8>>> {
        if let Some(file) = &self.source_password_file {
            return Ok(Some(read_password(file)?.into_bytes()));
        }
        let given = std::env::var_os(PASSWORD_VARIABLE).filter(|password| !password.is_empty());
        Ok(given.map(std::ffi::OsString::into_vec))
    }
}

/// The hint to show if the source refuses the credentials in `url`. It never quotes them, because they may contain a
/// password.
fn hint_for(url: &Url) -> Option<&'static str> {
    match url.password {
        Some(_) if url.is_one_word => Some(
            "the word before the @ was taken as the password of the default user; if it names a user, \
             give that user's password with --source-password-file or in OARLOCK_SOURCE_PASSWORD",
        ),
        Some(_) => None,
        None => Some(
            "the source's user needs a password; give it with --source-password-file or in \
             OARLOCK_SOURCE_PASSWORD",
        ),
    }
}

fn credentials(url: &Url, apart: Option<Vec<u8>>) -> Option<Credentials> {
    let (user, password) = match (url.user.clone(), url.password.clone(), apart) {
        // A single word before the URL's `@` is normally the password. If the password was given separately, that word
        // is the user name instead.
        (None, Some(word), Some(apart)) if url.is_one_word => {
            (Some(String::from_utf8_lossy(&word).into_owned()), Some(apart))
        }
        (user, password, apart) => (user, password.or(apart)),
    };
    if user.is_none() && password.is_none() {
        return None;
    }
    let user = user.as_deref().unwrap_or(Credentials::DEFAULT_USER);
    Some(Credentials::new(user, password.unwrap_or_default()))
}

impl Source {
    /// The name by which a resumed import recognises the same source. It contains no password.
    pub(super) fn name(&self) -> String {
        match self {
            Self::File(path) => path.display().to_string(),
            Self::Running { url, master: None, .. } => url.name(),
            Self::Running { url, master: Some(name), .. } => format!("{name} at {}", url.name()),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Running { .. })
    }

    /// If set, only this database is imported.
    pub(super) fn only_db(&self) -> Option<u64> {
        if let Self::Running { url, .. } = self { url.db } else { None }
    }

    /// The paths of the RDB files to import. A running source is copied into one file for each of its masters, and
    /// `count` is the number of those files.
    pub(super) fn paths(&self, state: &StateDir, count: usize) -> Vec<PathBuf> {
        match self {
            Self::File(path) => vec![path.clone()],
            Self::Running { .. } => (0..count).map(|nth| state.copy_path(nth)).collect(),
        }
    }

    /// The servers of a running source.
    pub(super) fn masters(&self) -> anyhow::Result<Vec<Server<'_>>> {
        let Self::Running { url, connector, master, hint, .. } = self else {
            return Ok(Vec::new());
        };
        let found = match master {
            Some(name) => Server::from_sentinel(connector, &url.addr, name)
                .and_then(|it| Server::masters(connector, &it.addr)),
            None => Server::masters(connector, &url.addr),
        };
        found.map_err(|error| explain(error, *hint))
    }

    /// Whether a Sentinel names the master, which may therefore change.
    pub(super) fn has_sentinel(&self) -> bool {
        matches!(self, Self::Running { master: Some(_), .. })
    }

    /// Copies a running source into `state`, and returns the files to import.
    pub(super) fn fetch(
        &self,
        state: &StateDir,
        unix_clock: UnixClock,
        progress: &ProgressReporter,
    ) -> anyhow::Result<(Vec<PathBuf>, WriteCounts)> {
        let Self::Running { url, tries_sync, .. } = self else {
            return Ok((self.paths(state, 1), WriteCounts::default()));
        };

        let masters = self.masters()?;
        let counts = WriteCounts(masters.iter().map(Server::unsaved_writes).collect());
        let paths = self.paths(state, masters.len());
        for (master, path) in masters.iter().zip(&paths) {
            let copy = || -> anyhow::Result<()> {
                let file = File::create(path)?;
                master.copy(&file, (*tries_sync, url.db), unix_clock, progress)?;
                Ok(file.sync_all()?)
            };
            copy().with_context(|| format!("cannot copy {} to {}", master.addr, path.display()))?;
        }
        Ok((paths, counts))
    }

    /// Whether the source has definitely accepted writes since `before` was read. `before` holds each master's
    /// `rdb_changes_since_last_save`.
    ///
    /// A server resets its count when it saves, so some writes go unnoticed.
    pub(super) fn was_written(&self, before: &WriteCounts) -> bool {
        if before.0.is_empty() {
            return false;
        }
        let masters = self.masters().unwrap_or_default();
        masters.iter().zip(&before.0).any(|(master, before)| {
            master
                .unsaved_writes()
                .zip(*before)
                .is_some_and(|(now, before)| now != 0 && now != before)
        })
    }
}

/// Rewords a connection `error` so that it refers to the source's options. An authentication failure is reported with
/// `hint`. In a TLS error, each `--tls-` flag is replaced by the corresponding `--source-tls-` flag.
fn explain(error: anyhow::Error, hint: Option<&str>) -> anyhow::Error {
    let text = format!("{error:#}");
    if let Some(hint) = hint.filter(|_| text.contains("WRONGPASS")) {
        anyhow::anyhow!("the source refuses the login: {hint}")
    } else if text.contains(" --tls-") {
        anyhow::anyhow!(text.replace(" --tls-", " --source-tls-"))
    } else {
        error
    }
}
