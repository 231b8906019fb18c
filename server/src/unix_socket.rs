//! Unix sockets: their settings, and the creation of their files.
//!
//! A process never removes its socket file when it exits. Another process may have taken the socket over, or may have
//! put a new one in its place, and a crash leaves the file behind in any case. So there is one rule: the next process
//! that needs the path replaces the file, if that is a socket to which no process is bound.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

use oarlock_rpc::tcp::Listener;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::error::Error;

/// Linux's `sun_path` has 108 bytes, and clients need one of them for the terminating zero.
const PATH_BYTES_MAX: usize = 107;

/// Only the file's owner may connect.
pub(crate) const PRIVATE_MODE: u32 = 0o600;

/// A Unix socket for Redis clients.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnixSocketConfig {
    /// The socket file. Its directory must exist.
    pub path: PathBuf,
    /// The permission bits of the file. A client needs write permission to connect. Default: `0o600`.
    pub mode: u32,
}

impl UnixSocketConfig {
    /// A socket at `path` that only the user of this process may use.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), mode: PRIVATE_MODE }
    }

    /// Validates the settings, and makes the path absolute.
    pub(crate) fn check(&mut self) -> Result<(), String> {
        if self.mode > 0o777 {
            return Err(format!("--unix-socket-mode is {:o}; give a mode up to 777", self.mode));
        }
        check_path("--unix-socket", &mut self.path)
    }
}

/// Makes the `path` of a socket absolute, and checks its length.
pub(crate) fn check_path(flag: &str, path: &mut PathBuf) -> Result<(), String> {
    *path = std::path::absolute(&*path).map_err(|error| format!("{flag}: {error}"))?;
    let bytes = path.as_os_str().len();
    if bytes > PATH_BYTES_MAX {
        return Err(format!(
            "{flag}: {} has {bytes} bytes, but the path of a Unix socket may have at most {PATH_BYTES_MAX}; choose a \
             shorter one",
            path.display()
        ));
    }
    Ok(())
}

/// Creates a socket file with the permission bits `mode`, and listens on it.
pub(crate) fn listen(path: &Path, mode: u32) -> Result<Listener, Error> {
    let listening = bind(path).and_then(|socket| {
        // Until `listen`, the kernel refuses every connection. So no client can make use of the mode that the umask
        // has given the file.
        set_mode(path, mode)?;
        // The kernel reduces the length of the accept queue to its own limit.
        socket.listen(i32::MAX)?;
        Listener::from_shared(vec![socket], Instant::now())
    });
    listening.map_err(|reason| Error::io(format!("cannot listen on {}", path.display()), reason))
}

pub(crate) fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Whether `path` itself, and not the target of a symbolic link, is a socket file.
pub(crate) fn is_socket(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| metadata.file_type().is_socket())
}

/// Whether a process is bound to the socket file at `path`. That process does not notice the check.
pub(crate) fn is_in_use(path: &Path) -> io::Result<bool> {
    // A stream socket is also refused by a process that is between `bind` and `listen`. A datagram socket gets
    // `EPROTOTYPE` from any bound stream socket, so it goes first. The second attempt is a safeguard for emulations of
    // Linux that report a mismatched type as a refusal.
    for kind in [Type::DGRAM, Type::STREAM] {
        let probe = Socket::new(Domain::UNIX, kind, None)?;
        probe.set_nonblocking(true)?;
        match probe.connect(&SockAddr::unix(path)?) {
            Err(error)
                if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound) => {}
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Err(error),
            _ => return Ok(true),
        }
    }
    Ok(false)
}

/// Binds a new socket to `path`, and replaces a stale socket file if necessary.
fn bind(path: &Path) -> io::Result<Socket> {
    let address = SockAddr::unix(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    match socket.bind(&address) {
        Err(error) if error.kind() == ErrorKind::AddrInUse => {}
        bound => return bound.map(|()| socket),
    }

    if !is_socket(path) {
        return Err(io::Error::other("the file exists and is not a socket; choose another path"));
    }
    // Without the lock, two processes could both find the file stale, and the second would remove the new socket of
    // the first.
    let lock = open_lock_file(path)?;
    if lock.try_lock().is_err() || is_in_use(path)? {
        let why = "another process is listening there; stop it, or choose another path";
        return Err(io::Error::new(ErrorKind::AddrInUse, why));
    }
    fs::remove_file(path)?;
    socket.bind(&address)?;
    Ok(socket)
}

/// Opens `PATH.lock`. That file is never removed, because two processes could then lock different files.
fn open_lock_file(socket_path: &Path) -> io::Result<File> {
    let mut path = socket_path.as_os_str().to_owned();
    path.push(".lock");
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false);
    options.mode(PRIVATE_MODE).custom_flags(libc::O_NOFOLLOW).open(path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn only_a_stale_socket_file_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let [live, starting, stale, file, link] =
            ["live", "starting", "stale", "file", "link"].map(|name| dir.path().join(name));
        let _listening = listen(&live, PRIVATE_MODE).unwrap();
        let _bound = bind(&starting).unwrap();
        drop(listen(&stale, PRIVATE_MODE).unwrap());
        fs::write(&file, "data").unwrap();
        std::os::unix::fs::symlink(&stale, &link).unwrap();

        for (path, expected) in [
            (&live, "another process"),
            (&starting, "another process"),
            (&file, "not a socket"),
            (&link, "not a socket"),
        ] {
            let error = listen(path, PRIVATE_MODE).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert_eq!(fs::read_to_string(&file).unwrap(), "data");

        let _replacement = listen(&stale, 0o660).unwrap();
        assert_eq!(stale.metadata().unwrap().permissions().mode() & 0o777, 0o660);
        UnixStream::connect(&stale).unwrap();
    }

    #[test]
    fn a_path_that_no_client_could_use_is_refused() {
        let check = |bytes| UnixSocketConfig::new(format!("/{}", "x".repeat(bytes))).check();
        check(PATH_BYTES_MAX - 1).unwrap();
        assert!(check(PATH_BYTES_MAX).unwrap_err().contains("at most 107"));
    }
}
