//! The libFuzzer entry point. It runs the fuzz target that the environment variable `OARLOCK_FUZZ_TARGET` names. One
//! program serves all targets, because linking with the sanitizer is slow.

#![no_main]

use std::env;
use std::sync::LazyLock;

use oarlock_parsers::Target;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    Target::named(&env::var("OARLOCK_FUZZ_TARGET").expect("OARLOCK_FUZZ_TARGET names a target"))
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    (TARGET.run)(input);
});
