//! Runs unchanged programs as simulated child processes of a test.
//!
//! Cargo builds this crate both as a Rust library and as a shared library. The test links the Rust library, which keeps
//! the simulated kernel's state in shared memory. A child process is started with the variables of [`environment`],
//! which make it preload the shared library. The child thus has its own copy of the kernel's code, and works on the
//! same state.

use std::env;
use std::path::{Path, PathBuf};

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

/// Runs before `main`, and attaches a child process to its parent's simulation. The test itself also runs this
/// function, because it links the library. The function does nothing there, since `LD_PRELOAD` does not name the
/// library.
extern "C" fn join_run_of_parent() {
    if env::var_os("LD_PRELOAD").is_some_and(|library| library == PRELOAD_LIBRARY) {
        oarlock_kernel::join_run_of_parent();
    }
}

/// The environment variables that make a child process part of the run.
///
/// `LD_PRELOAD` contains only the library's file name and not its path, because that variable cannot hold a path with a
/// space.
pub fn environment() -> [(&'static str, String); 2] {
    // Without the library, the dynamic linker would only print a warning, and the child would use the real network.
    let folder =
        folder_of_library().unwrap_or_else(|| panic!("cargo has not built {PRELOAD_LIBRARY}"));
    let folder = folder.to_str().filter(|folder| !folder.contains([':', ';']));
    let folder = folder.expect("the path of the target folder must be UTF-8, without `:` or `;`");
    [("LD_PRELOAD", PRELOAD_LIBRARY.to_owned()), ("LD_LIBRARY_PATH", folder.to_owned())]
}

/// The folder with the latest build of the shared library.
///
/// Cargo puts each build of a package into `build/PACKAGE/HASH/out`, and does not tell a test the hashes of its
/// dependencies. The latest build is never stale, because Cargo has brought the library up to date with the test.
fn folder_of_library() -> Option<PathBuf> {
    let test = env::current_exe().expect("Linux names the running executable");
    let builds = test.ancestors().nth(4)?.join(env!("CARGO_PKG_NAME"));
    let built_at = |folder: &Path| folder.join(PRELOAD_LIBRARY).metadata().ok()?.modified().ok();

    let folders = builds.read_dir().ok()?.flatten().map(|build| build.path().join("out"));
    let (_, latest) = folders.filter_map(|folder| Some((built_at(&folder)?, folder))).max()?;
    Some(latest)
}
