//! The calls on sockets. The module `tcp` never blocks; where it returns `EAGAIN` for a blocking socket, these calls
//! wait.

use std::ffi::{c_int, c_ulong, c_void};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use libc::{EAGAIN, IPPROTO_TCP, SOL_SOCKET, sockaddr_in, socklen_t};

use super::{pipes, replace};
use crate::descriptors::is_simulated;
use crate::kernel::Kernel;
use crate::scheduler::{ObjectId, Signal};
use crate::tcp::{Errno, Options};
use crate::turn::Call;

/// Calls `attempt`. If it fails with `EAGAIN` and the socket is in blocking mode, waits until the socket's state
/// changes, and then tries again.
fn block_on<T>(
    call: &Call,
    descriptor: c_int,
    flags: c_int,
    timeout_of: fn(Options) -> Option<Duration>,
    mut attempt: impl FnMut(&mut Kernel, ObjectId) -> Result<T, Errno>,
) -> Result<T, Errno> {
    let socket = call.kernel().socket_id(descriptor)?;
    let options = call.kernel().network.socket(socket).options;
    let blocks = !options.is_nonblocking && flags & libc::MSG_DONTWAIT == 0;
    let deadline = call.deadline_in(timeout_of(options));

    let mut has_time = true;
    loop {
        let result = attempt(&mut call.kernel(), socket);
        if !blocks || !has_time || !matches!(result, Err(EAGAIN)) {
            return result;
        }
        has_time = call.wait(Signal::Object(socket), deadline);
    }
}

pub(super) fn send_bytes(
    call: &Call,
    descriptor: c_int,
    bytes: &[u8],
    flags: c_int,
) -> Result<isize, Errno> {
    let send =
        |kernel: &mut Kernel, socket| kernel.network.send(socket, bytes, &mut kernel.scheduler);
    let count = block_on(call, descriptor, flags, |options| options.write_timeout, send)?;
    call.maybe_preempt();
    Ok(count.cast_signed())
}

unsafe fn address_at(pointer: *const sockaddr_in) -> SocketAddrV4 {
    // SAFETY: the caller's pointer is valid. No socket of another family can be opened.
    let address = unsafe { pointer.read_unaligned() };
    let ip = Ipv4Addr::from_bits(u32::from_be(address.sin_addr.s_addr));
    SocketAddrV4::new(ip, u16::from_be(address.sin_port))
}

/// Writes a result and its length, unless `pointer` is null.
unsafe fn put<T>(value: T, pointer: *mut T, len: *mut socklen_t) {
    if !pointer.is_null() {
        // SAFETY: the caller's pointers are valid, and `len` says how much room there is.
        unsafe {
            assert!(*len as usize >= size_of::<T>(), "no room for the result");
            pointer.write_unaligned(value);
            len.write(size_of::<T>() as socklen_t);
        }
    }
}

fn in_c(address: SocketAddrV4) -> sockaddr_in {
    sockaddr_in {
        sin_family: libc::AF_INET.unsigned_abs() as libc::sa_family_t,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr { s_addr: address.ip().to_bits().to_be() },
        sin_zero: [0; 8],
    }
}

/// Options that have no effect here, such as `TCP_NODELAY`, are accepted.
unsafe fn set_option(options: &mut Options, level: c_int, name: c_int, value: *const c_void) {
    // SAFETY: in each of these three closures, the caller's pointer refers to a value of the type that the socket
    // option requires.
    let number = || unsafe { value.cast::<u32>().read_unaligned() };
    // SAFETY: as above.
    let linger = || unsafe { value.cast::<libc::linger>().read_unaligned() };
    let timeout = || {
        // SAFETY: as above.
        let time = unsafe { value.cast::<libc::timeval>().read_unaligned() };
        let micros = Duration::from_micros(time.tv_usec.unsigned_abs());
        Some(Duration::from_secs(time.tv_sec.unsigned_abs()) + micros).filter(|it| !it.is_zero())
    };
    let seconds = || Duration::from_secs(number().into());

    match (level, name) {
        (SOL_SOCKET, libc::SO_RCVTIMEO) => options.read_timeout = timeout(),
        (SOL_SOCKET, libc::SO_SNDTIMEO) => options.write_timeout = timeout(),
        (SOL_SOCKET, libc::SO_KEEPALIVE) => options.keeps_alive = number() != 0,
        (SOL_SOCKET, libc::SO_LINGER) => {
            options.resets_on_close = linger().l_onoff != 0 && linger().l_linger == 0;
        }
        (IPPROTO_TCP, libc::TCP_KEEPIDLE) => options.idle_before_probe = seconds(),
        (IPPROTO_TCP, libc::TCP_KEEPINTVL) => options.probe_interval = seconds(),
        (IPPROTO_TCP, libc::TCP_KEEPCNT) => options.probes_max = number(),
        (IPPROTO_TCP, libc::TCP_USER_TIMEOUT) => {
            options.user_timeout = (number() > 0).then(|| Duration::from_millis(number().into()));
        }
        _ => {}
    }
}

replace! {
    fn socket(family: c_int, kind: c_int, protocol: c_int) -> c_int,
    |call, _| {
        if family != libc::AF_INET {
            return Err(libc::EAFNOSUPPORT);
        }
        let is_datagram = kind & !(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK) == libc::SOCK_DGRAM;

        let mut kernel = call.kernel();
        let socket = kernel.scheduler.new_number();
        kernel.network.open(socket, call.host, is_datagram);
        kernel.network.socket(socket).options.is_nonblocking = kind & libc::SOCK_NONBLOCK != 0;
        Ok(kernel.descriptors.add(call.owner(), socket))
    }

    fn bind(descriptor: c_int, address: *const sockaddr_in, len: socklen_t) -> c_int
        where is_simulated(descriptor),
    |call, _| {
        let socket = call.kernel().socket_id(descriptor)?;
        // SAFETY: see the parent module.
        call.kernel().network.bind(socket, unsafe { address_at(address) }).map(|()| 0)
    }

    fn listen(descriptor: c_int, backlog: c_int) -> c_int where is_simulated(descriptor),
    |call, _| {
        let socket = call.kernel().socket_id(descriptor)?;
        call.kernel().network.listen(socket).map(|()| 0)
    }

    fn accept4(descriptor: c_int, address: *mut sockaddr_in, len: *mut socklen_t, flags: c_int) -> c_int
        where is_simulated(descriptor),
    |call, _| {
        let accept = |kernel: &mut Kernel, listener| kernel.network.accept(listener);
        let (socket, peer) = block_on(call, descriptor, 0, |options| options.read_timeout, accept)?;
        // SAFETY: see the parent module.
        unsafe { put(in_c(peer), address, len) };

        let mut kernel = call.kernel();
        kernel.network.socket(socket).options.is_nonblocking = flags & libc::SOCK_NONBLOCK != 0;
        Ok(kernel.descriptors.add(call.owner(), socket))
    }

    fn connect(descriptor: c_int, address: *const sockaddr_in, len: socklen_t) -> c_int
        where is_simulated(descriptor),
    |call, _| {
        {
            let kernel = &mut *call.kernel();
            let socket = kernel.socket_id(descriptor)?;
            // SAFETY: see the parent module.
            kernel.network.connect(socket, unsafe { address_at(address) }, &mut kernel.scheduler)?;
        }

        let outcome = |kernel: &mut Kernel, socket| {
            let socket = kernel.network.socket(socket);
            if socket.is_connecting() { Err(EAGAIN) } else { socket.error.take().map_or(Ok(0), Err) }
        };
        let result = block_on(call, descriptor, 0, |options| options.write_timeout, outcome);
        result.map_err(|error| if error == EAGAIN { libc::EINPROGRESS } else { error })
    }

    fn send(descriptor: c_int, bytes: *const u8, len: usize, flags: c_int) -> isize,
    |call, real| {
        if !is_simulated(descriptor) {
            return pipes::transfer(call, descriptor, libc::POLLOUT, flags, real);
        }
        // SAFETY: see the parent module.
        send_bytes(call, descriptor, unsafe { std::slice::from_raw_parts(bytes, len) }, flags)
    }

    fn recv(descriptor: c_int, buffer: *mut u8, len: usize, flags: c_int) -> isize,
    |call, real| {
        if !is_simulated(descriptor) {
            return pipes::transfer(call, descriptor, libc::POLLIN, flags, real);
        }
        let receive = |kernel: &mut Kernel, socket| {
            // The caller's buffer may be uninitialised, and so cannot be a slice.
            let mut end = buffer;
            // SAFETY: the pieces have at most `len` bytes together.
            let copy = |piece: &[u8]| unsafe {
                end.copy_from_nonoverlapping(piece.as_ptr(), piece.len());
                end = end.add(piece.len());
            };
            let peeks = flags & libc::MSG_PEEK != 0;
            let count = kernel.network.receive(socket, len, peeks, &mut kernel.scheduler, copy)?;
            Ok(count.cast_signed())
        };
        block_on(call, descriptor, flags, |options| options.read_timeout, receive)
    }

    fn shutdown(descriptor: c_int, how: c_int) -> c_int where is_simulated(descriptor),
    |call, _| {
        let kernel = &mut *call.kernel();
        let socket = kernel.socket_id(descriptor)?;
        kernel.network.shutdown(socket, how, &mut kernel.scheduler).map(|()| 0)
    }

    fn getsockname(descriptor: c_int, address: *mut sockaddr_in, len: *mut socklen_t) -> c_int
        where is_simulated(descriptor),
    |call, _| {
        let socket = call.kernel().socket_id(descriptor)?;
        let local = call.kernel().network.socket(socket).local;
        let local = local.unwrap_or(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0));
        // SAFETY: see the parent module.
        unsafe { put(in_c(local), address, len) };
        Ok(0)
    }

    fn getpeername(descriptor: c_int, address: *mut sockaddr_in, len: *mut socklen_t) -> c_int
        where is_simulated(descriptor),
    |call, _| {
        let socket = call.kernel().socket_id(descriptor)?;
        let peer = call.kernel().network.socket(socket).peer()?;
        // SAFETY: see the parent module.
        unsafe { put(in_c(peer), address, len) };
        Ok(0)
    }

    fn setsockopt(descriptor: c_int, level: c_int, name: c_int, value: *const c_void, len: socklen_t) -> c_int
        where is_simulated(descriptor),
    |call, _| {
        let kernel = &mut *call.kernel();
        let socket = kernel.socket_id(descriptor)?;
        // SAFETY: see the parent module.
        unsafe { set_option(&mut kernel.network.socket(socket).options, level, name, value) };
        kernel.network.follow_options(socket, &mut kernel.scheduler);
        Ok(0)
    }

    fn getsockopt(descriptor: c_int, level: c_int, name: c_int, value: *mut c_int, len: *mut socklen_t) -> c_int
        where is_simulated(descriptor),
    |call, _| {
        assert_eq!((level, name), (SOL_SOCKET, libc::SO_ERROR), "no other option can be read here");
        let socket = call.kernel().socket_id(descriptor)?;
        let error = call.kernel().network.socket(socket).error.take();
        // SAFETY: see the parent module.
        unsafe { put(error.unwrap_or(0), value, len) };
        Ok(0)
    }

    fn ioctl(descriptor: c_int, request: c_ulong, argument: *mut c_int) -> c_int
        where is_simulated(descriptor),
    |call, _| {
        let mut kernel = call.kernel();
        let socket = kernel.socket_id(descriptor)?;
        let socket = kernel.network.socket(socket);
        let count = match request {
            libc::FIONREAD => socket.unread_bytes(),
            libc::TIOCOUTQ => socket.unacknowledged_bytes(),
            libc::FIONBIO => {
                // SAFETY: see the parent module.
                socket.options.is_nonblocking = unsafe { *argument } != 0;
                return Ok(0);
            }
            _ => panic!("ioctl {request:#x} is not simulated"),
        };
        // SAFETY: see the parent module.
        unsafe { argument.write(count.cast_signed() as c_int) };
        Ok(0)
    }

    fn fcntl(descriptor: c_int, command: c_int, argument: usize) -> c_int where is_simulated(descriptor),
    |call, _| {
        let mut kernel = call.kernel();
        let object = kernel.descriptors.object(descriptor)?;
        match command {
            libc::F_DUPFD_CLOEXEC => Ok(kernel.descriptors.add(call.owner(), object)),
            libc::F_GETFL if kernel.network.socket(object).options.is_nonblocking => Ok(libc::O_NONBLOCK),
            libc::F_GETFL | libc::F_GETFD | libc::F_SETFD => Ok(0),
            libc::F_SETFL => {
                let is_nonblocking = argument as u32 & libc::O_NONBLOCK.cast_unsigned() != 0;
                kernel.network.socket(object).options.is_nonblocking = is_nonblocking;
                Ok(0)
            }
            _ => panic!("fcntl {command} is not simulated"),
        }
    }
}
