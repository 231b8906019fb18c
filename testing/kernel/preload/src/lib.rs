//! Runs unchanged programs as simulated child processes of a test.
//!
//! Cargo builds this crate in two forms. The test links the Rust library, which keeps the kernel's state in shared
//! memory. A child preloads the shared library at [`library`], which contains a second copy of the kernel's code.

use std::path::PathBuf;

use oarlock_kernel::{PRELOAD_LIBRARY, SharingAllocator};

#[global_allocator]
static ALLOCATOR: SharingAllocator = SharingAllocator;

#[used]
#[expect(
    unsafe_code,
    reason = "the dynamic linker calls the functions in this section before `main`"
)]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = join_run_of_parent;

extern "C" fn join_run_of_parent() {
    oarlock_kernel::join_run_of_parent();
}

/// The value of `LD_PRELOAD` for a simulated child. Cargo puts the library into the folder of the test executables.
pub fn library() -> PathBuf {
    let test = std::env::current_exe().expect("Linux names the running executable");
    let library = test.with_file_name(PRELOAD_LIBRARY);
    // The dynamic linker would only print a warning, and the child would use the real network.
    assert!(library.is_file(), "cargo has not built {}", library.display());
    library
}
