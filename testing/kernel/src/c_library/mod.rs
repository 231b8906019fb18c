//! The functions of the C library that this crate replaces.
//!
//! The replacement works because the linker prefers a program's own definition of a symbol to the one in a shared
//! library. Calls from one function of the C library to another are not affected, so `malloc` and its locks are never
//! simulated. If a function is not replaced here, calling it with a simulated descriptor fails with `EBADF`.
//!
//! `syscall`, `ioctl`, `fcntl` and `open64` are variadic in C, but their replacements have a fixed number of arguments.
//! That works on Linux for x86-64 and aarch64, where variadic and ordinary functions receive integers and pointers in
//! the same registers.
//!
//! # Safety
//! Each function has the contract of the one that it replaces, and relies on that for its pointers.

#![expect(unsafe_code, reason = "the functions of a C library take raw pointers")]

mod children;
mod context;
mod files;
mod heap;
mod pipes;
mod polling;
mod shared_memory;
mod sockets;
mod threads;
mod time;

use std::ffi::{CStr, c_long, c_void};
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicPtr, Ordering};

pub use self::children::{PRELOAD_LIBRARY, join_run_of_parent};
pub(crate) use self::context::Context;
pub(crate) use self::files::close_for_the_dead;
pub use self::heap::CountingAllocator;
pub(crate) use self::heap::{peak_heap_bytes, reset_heap_count};
pub use self::shared_memory::SharingAllocator;
pub(crate) use self::shared_memory::{Sharing, pass_turn, real_pid, wait_for_turn};
pub(crate) use self::threads::enter;
use crate::descriptors::is_simulated;
use crate::tcp::Errno;
use crate::turn::Call;

/// Defines a replacement for a function of the C library. The body runs if the caller is a simulated thread and the
/// optional condition holds. Otherwise the C library's own function is called. The body returns a `Result`, and can use
/// `real()` to call the C library's function with the same arguments.
macro_rules! replace {
    ($(
        fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty $(where $condition:expr)?,
        |$call:pat_param, $real:pat_param| $body:expr
    )*) => {$(
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name($($argument: $kind),*) -> $result {
            static REAL: $crate::c_library::Symbol =
                $crate::c_library::Symbol::named(concat!(stringify!($name), "\0"));
            type Function = unsafe extern "C" fn($($kind),*) -> $result;

            // SAFETY: the symbol is the function of this name and type, whose contract our caller keeps.
            let real = || unsafe {
                std::mem::transmute::<*mut std::ffi::c_void, Function>(REAL.address())($($argument),*)
            };
            let call = if true $(&& $condition)? { $crate::turn::Call::begin() } else { None };
            let Some(call) = call else { return real() };

            let simulate = |$call: &$crate::turn::Call, $real: &dyn Fn() -> $result| $body;
            let result: Result<$result, $crate::tcp::Errno> = simulate(&call, &real);
            result.unwrap_or_else(|error| {
                $crate::c_library::set_errno(error);
                -1
            })
        }
    )*};
}

use replace;

/// The C library's own definition of a function.
struct Symbol {
    name: &'static CStr,
    address: AtomicPtr<c_void>,
}

impl Symbol {
    const fn named(name: &'static str) -> Self {
        let Ok(name) = CStr::from_bytes_with_nul(name.as_bytes()) else { panic!("no final zero") };
        Self { name, address: AtomicPtr::new(std::ptr::null_mut()) }
    }

    /// Returns the address of the C library's own function, which is looked up on first use. This must not use a Rust
    /// lock, because Rust's locks wait through `syscall`, which is itself replaced.
    fn address(&self) -> *mut c_void {
        let mut address = self.address.load(Ordering::Relaxed);
        if address.is_null() {
            // SAFETY: the name ends with a zero.
            address = unsafe { libc::dlsym(libc::RTLD_NEXT, self.name.as_ptr()) };
            assert!(!address.is_null(), "the C library has no {:?}", self.name);
            self.address.store(address, Ordering::Relaxed);
        }
        address
    }
}

fn set_errno(error: Errno) {
    // SAFETY: each thread has this variable for all its life.
    unsafe { *libc::__errno_location() = error };
}

/// Turns what a real function has returned into a `Result`.
fn checked<T: Default + PartialOrd>(returned: T) -> Result<T, Errno> {
    let errno = || std::io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO);
    if returned < T::default() { Err(errno()) } else { Ok(returned) }
}

/// Checks that Rust's standard library really calls the replacements in this module. If it did not, a test would use
/// the real network.
pub(crate) fn is_replaced() -> bool {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0");
    socket.is_ok_and(|socket| is_simulated(socket.as_raw_fd()))
}

/// Fills `len` bytes at `buffer` from the seed.
unsafe fn fill_at_random(call: &Call, buffer: *mut u8, len: usize) {
    let entropy = &mut call.kernel().entropy;
    for position in 0..len {
        // SAFETY: the caller has `len` bytes there.
        unsafe { buffer.add(position).write(entropy.next_u64() as u8) };
    }
}

replace! {
    fn syscall(number: c_long, a: usize, b: usize, c: usize, d: usize, e: usize, f: usize) -> c_long
        where matches!(number, libc::SYS_futex | libc::SYS_eventfd2 | libc::SYS_getrandom),
    |call, _| match number {
        // SAFETY: these are the arguments of `futex`.
        libc::SYS_futex => unsafe {
            threads::futex(call, a as *const u32, (b as u32).cast_signed(), c as u32, d as *const libc::timespec)
        },
        libc::SYS_eventfd2 => Ok(polling::open_eventfd(call).into()),
        _ => {
            // SAFETY: these are the arguments of `getrandom`.
            unsafe { fill_at_random(call, a as *mut u8, b) };
            Ok(b.cast_signed() as c_long)
        }
    }

    fn getrandom(buffer: *mut u8, len: usize, flags: u32) -> isize,
    |call, _| {
        // SAFETY: see the module.
        unsafe { fill_at_random(call, buffer, len) };
        Ok(len.cast_signed())
    }
}
