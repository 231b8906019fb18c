//! `oarlock gateway`: runs one [`oarlock_server::Gateway`] in this process.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use oarlock_cli::access::Access;
use oarlock_cli::address::check_address;
use oarlock_cli::duration;
use oarlock_cli::exit::{Failure, WRONG_USAGE};
use oarlock_cli::secret::read_password;
use oarlock_cli::{open_files, size};
use oarlock_server::{Error, Gateway, GatewayConfig, Handle};

use crate::cmd::shared::process::logging::{self, LogArgs};
use crate::cmd::shared::process::readiness;
use crate::cmd::shared::process::{activation, memory, stop};
use crate::cmd::shared::settings;
use crate::cmd::shared::unix_socket::{UnixSocketArgs, check_client_address};

const CLIENT_ADDR_DEFAULT: &str = "127.0.0.1:6379";

/// Run a gateway next to an application. It provides one plain Redis address, and its clients
/// notice a node failure only as a short pause.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The client addresses of one or more nodes. The gateway discovers the other nodes from them.
    #[arg(long, value_name = "HOST:PORT", required = true, value_delimiter = ',', value_parser = check_address)]
    join: Vec<String>,
    /// The address for Redis clients. An address other than loopback requires
    /// --client-password-file. With --unix-socket, the gateway serves clients over TCP only if you
    /// give this flag too [default: 127.0.0.1:6379].
    #[arg(long, value_name = "HOST:PORT", value_parser = check_client_address)]
    client_addr: Option<String>,
    #[command(flatten)]
    unix: UnixSocketArgs,
    /// Create a Unix socket at this path, through which a new gateway of the same user can replace
    /// this one without refusing a connection.
    #[arg(long, value_name = "PATH")]
    handover_socket: Option<PathBuf>,
    /// Replace the gateway that is running at --handover-socket, as soon as this one can serve. If
    /// none is running, start normally.
    #[arg(long, requires = "handover_socket")]
    take_over: bool,
    /// A file whose first line is the password that Redis clients must give.
    #[arg(long, value_name = "FILE")]
    client_password_file: Option<PathBuf>,
    /// Serve /metrics, /livez and /readyz at this address.
    #[arg(long, value_name = "HOST:PORT", value_parser = check_address)]
    http_addr: Option<String>,
    /// The name under which the nodes list this gateway [default: the host name].
    #[arg(long)]
    name: Option<String>,
    /// How long a command waits for a leader, from 1s to 300s. Keep it below your clients' timeout,
    /// or they may retry a command that is still waiting [default: 2s].
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    wait: Option<Duration>,
    /// With several groups, accept an MSET, or a transaction of simple cache commands, whose keys
    /// are in different hash slots. It is then not atomic.
    #[arg(long)]
    split_writes: bool,
    /// The memory limit of this gateway, such as 256M. A quarter of it is for clients' commands and
    /// replies. The default is the smallest of the machine's memory, the container's limit and
    /// `ulimit`.
    #[arg(long, value_name = "SIZE", value_parser = size::parse)]
    memory: Option<usize>,
    /// Stop when standard input closes.
    #[arg(long, hide = true)]
    stop_with_stdin: bool,
    #[command(flatten)]
    settings: settings::Flags,
    #[command(flatten)]
    log: LogArgs,
    #[command(flatten)]
    access: Access,
}

impl Args {
    fn config(&self) -> anyhow::Result<GatewayConfig> {
        let unix_socket = self.unix.config();
        let default_addr = if unix_socket.is_some() { "" } else { CLIENT_ADDR_DEFAULT };
        let client_addr = self.client_addr.as_deref().unwrap_or(default_addr);

        let mut config = GatewayConfig::new(&self.join, client_addr);
        config.unix_socket = unix_socket;
        config.handover_socket.clone_from(&self.handover_socket);
        config.takes_over = self.take_over;
        config.credentials = self.access.credentials()?;
        config.password_file = self.access.password_file_in_use().map(PathBuf::from);
        config.tls = self.access.tls_files();
        config.client_password =
            self.client_password_file.as_deref().map(read_password).transpose()?;
        config.name = self.name.clone().unwrap_or(config.name);
        config.http_addr.clone_from(&self.http_addr);
        config.wait = self.wait.unwrap_or(config.wait);
        config.split_writes = self.split_writes;
        Ok(config)
    }
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    let sockets = activation::take_sockets().context("cannot use the service manager's sockets")?;
    let _allocator = memory::settle(args.memory);

    // Enter the gateway's thread supervisor, which handles the failure of a thread, before starting any thread. The
    // logging and signal threads then belong to it too.
    let handle = Handle::default();
    let _entered = handle.thread_supervisor().enter();
    let _logging = logging::start(&args.log).context("cannot start the logging thread")?;
    let config = args.config()?;
    open_files::raise();
    memory::start_trimming();

    stop::at_requests(handle.clone(), args.stop_with_stdin, true)
        .context("cannot listen for signals")?;
    match Gateway::start_activated(config, handle, sockets) {
        Err(Error::Config(why)) => Err(Failure(WRONG_USAGE, why).into()),
        started => Ok(started.inspect(|_| readiness::announce())?.wait()?),
    }
}
