//! Tests that this crate's Lua and the Lua of `mlua` can be linked into one program without conflicts.

/// The global symbols that the objects of an archive define.
///
/// The archive's first member lists them: their number, an offset for each, and their names.
fn symbols_of(archive: &[u8]) -> Vec<String> {
    const HEADERS_BYTES: usize = 8 + 60;
    assert!(archive.starts_with(b"!<arch>\n/ "), "the archive begins with no list of symbols");

    let (count, rest) = archive[HEADERS_BYTES..].split_first_chunk().unwrap();
    let count = u32::from_be_bytes(*count) as usize;
    let names = rest[4 * count..].split(|&byte| byte == 0).take(count);
    names.map(|name| String::from_utf8_lossy(name).into_owned()).collect()
}

#[test]
fn every_symbol_of_our_lua_has_the_prefix() {
    let mut symbols = symbols_of(include_bytes!(concat!(env!("OUT_DIR"), "/liboarlock-lua5.1.a")));
    assert!(symbols.iter().any(|name| name == "oarlock_lua_newstate"), "{symbols:?}");

    // Names that begin with an underscore are the compiler's.
    symbols.retain(|name| !name.starts_with("oarlock_") && !name.starts_with('_'));
    assert!(symbols.is_empty(), "add these to prefix.h: {symbols:?}");
}

/// This test links only if `mlua-sys` has the feature `vendored`.
#[test]
fn mlua_has_a_lua_of_its_own() {
    assert_ne!(mlua_sys::lua_pcall as *const (), super::lua_pcall as *const ());

    // SAFETY: the state is live until it is closed, and the chunk runs in a protected call.
    let power = unsafe {
        let state = mlua_sys::luaL_newstate();
        assert!(!state.is_null());
        let chunk = c"local base = 2 return base ^ 10";
        assert_eq!(mlua_sys::luaL_loadstring(state, chunk.as_ptr()), 0);
        assert_eq!(mlua_sys::lua_pcall(state, 0, 1, 0), 0);
        let power = mlua_sys::lua_tonumber(state, -1);
        mlua_sys::lua_close(state);
        power
    };
    assert_eq!(power.to_bits(), 1024.0_f64.to_bits());
}
