//! Compiles Lua with `src/vm/portable.h`, and with flags that forbid the compiler to change its
//! arithmetic.
//!
//! These flags come after the user's `CFLAGS`, so they override any user flag that would change a script's result. The
//! user's other flags, such as those for the processor or for a sanitizer, still apply.
//!
//! The library and its symbols (`src/vm/prefix.h`) have unique names, so that a program can also
//! link another copy of Lua.

use std::path::PathBuf;
use std::{env, fs};

const FLAGS: &[&str] = &[
    // `lua.h` includes the file that this macro names. The compiler runs in this package's folder.
    "-DLUA_USER_H=<portable.h>",
    "-Isrc/vm",
    // Round each operation separately, and preserve NaN, infinity and the sign of zero.
    "-fno-fast-math",
    "-ffp-contract=off",
    "-fno-single-precision-constant",
    // Integers and characters behave as on x86-64.
    "-fwrapv",
    "-fsigned-char",
];

/// Selects SSE, because the other floating-point unit of x86-64 (x87) computes with 80 bits.
const X86_64_FLAG: &str = "-mfpmath=sse";

fn main() {
    let target = env::var("TARGET").expect("Cargo names the target");

    // The crate `lua-src` has no API for compiler flags. It compiles with the crate `cc`, which reads this environment
    // variable and puts its flags last on the command line.
    let variable = format!("CFLAGS_{target}");
    let mut flags = env::var_os(&variable).unwrap_or_default();
    for flag in FLAGS.iter().chain(target.starts_with("x86_64").then_some(&X86_64_FLAG)) {
        flags.push(" ");
        flags.push(flag);
    }
    #[expect(unsafe_code, reason = "no other way leads to the compiler")]
    // SAFETY: this program has no other thread.
    unsafe {
        env::set_var(variable, flags);
    }

    let built = lua_src::Build::new().build(lua_src::Lua51);

    // Copy the library under a unique name, instead of adding the output folder of `lua-src` to the linker's search
    // path. Otherwise a program that also links to `lua5.1` would get this crate's modified Lua.
    let folder = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo names the folder"));
    fs::copy(built.lib_dir().join("liblua5.1.a"), folder.join("liboarlock-lua5.1.a"))
        .expect("`lua-src` has built the library");
    println!("cargo:rustc-link-search=native={}", folder.display());
    println!("cargo:rustc-link-lib=static=oarlock-lua5.1");

    println!("cargo:rerun-if-changed=src/vm/prefix.h");
    println!("cargo:rerun-if-changed=src/vm/portable.h");
    println!("cargo:rerun-if-env-changed=CFLAGS");

    // On stable Rust, a source file cannot test which sanitizers are enabled, so a `cfg` tells it.
    println!("cargo:rustc-check-cfg=cfg(address_sanitizer)");
    if env::var("CARGO_CFG_SANITIZE").is_ok_and(|names| names.split(',').any(|it| it == "address"))
    {
        println!("cargo:rustc-cfg=address_sanitizer");
    }
}
