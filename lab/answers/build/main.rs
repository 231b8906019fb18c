//! Generates a copy of the answers for the tests. The copy contains all known mistakes, each behind
//! a run-time switch. The original answers stay free of them, because students read those files.

mod patches;
mod shard_patches;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// The folders of `src` that are copied.
const MODULES: [&str; 9] =
    ["kv", "mr", "raft", "rsm", "rsmkv", "shardctrler", "shardgrp", "shardkv", "versioned"];

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=src");
    let mut files = BTreeMap::new();
    for module in MODULES {
        for entry in fs::read_dir(Path::new("src").join(module))? {
            let entry = entry?;
            let name = format!("{module}/{}", entry.file_name().to_string_lossy());
            files.insert(
                name,
                fs::read_to_string(entry.path())?.replace("crate::", "crate::planted::"),
            );
        }
    }

    for (file, right, wrong) in patches::PATCHES.iter().chain(shard_patches::PATCHES) {
        let text = files.get_mut(*file).unwrap_or_else(|| panic!("there is no src/{file}"));
        let count = text.matches(right).count();
        assert!(count == 1, "src/{file} has {right:?} {count} times: fix its patch in build/");
        let wrong = wrong.replace('$', right).replace("made(", "crate::planted::is_made(");
        *text = text.replace(right, &wrong);
    }

    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    let mut modules = String::new();
    for module in MODULES {
        fs::create_dir_all(out.join(module))?;
        let path = out.join(module).join("mod.rs");
        _ = writeln!(
            modules,
            "#[allow(warnings, clippy::pedantic)]\n#[path = r#\"{}\"#]",
            path.display()
        );
        _ = writeln!(modules, "pub(crate) mod {module};");
    }
    for (name, text) in files {
        fs::write(out.join(name), text)?;
    }
    fs::write(out.join("modules.rs"), modules)
}
