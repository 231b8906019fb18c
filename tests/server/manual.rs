//! Runs the commands in the manual's `console` blocks, and compares their output with the manual.
//!
//! Each page gets a new `oarlock cluster` in a network namespace of its own, so that the cluster
//! can use the ports that the page shows. `…` stands for any text, or alone on a line for any
//! lines. A block that needs other machines or a failure, or whose output depends on timing, is
//! fenced as `console not-run`.

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

const END_OF_BLOCK: &str = "--- end of a block ---\n";

const PRELUDE: &str = "
ip link set lo up || exit 1
PATH=$PWD/target/debug:$PATH
redis-cli() { command redis-cli --no-raw \"$@\"; }
# Progress depends on the machine, so of a command that succeeds only the remarks on the page count.
show() { if (($1)); then echo exit $1; cat remarks; else grep --fixed-strings --line-regexp --file page remarks; fi; cat out; }
oarlock cluster > cluster.log 2>&1 &
until oarlock health > /dev/null 2>&1; do sleep 0.1; done
";

#[derive(Default)]
struct Block {
    commands: Vec<String>,
    output: Vec<String>,
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn blocks_of(page: &str) -> Vec<Block> {
    let read = |fenced: &str| {
        let mut block = Block::default();
        for line in fenced.lines().take_while(|line| *line != "```") {
            let unfinished =
                block.commands.last_mut().filter(|it| it.matches('"').count() % 2 == 1);
            match (unfinished, line.strip_prefix("$ ")) {
                (Some(command), _) => command.extend(["\n", line]),
                (None, Some(command)) => block.commands.push(command.to_owned()),
                (None, None) => block.output.push(line.to_owned()),
            }
        }
        block
    };
    page.split("```console\n").skip(1).map(read).collect()
}

/// Builds the shell script that runs the commands of `blocks`. Like a person who follows the page,
/// the script waits until a gateway is listening. It collects the output of a background client
/// after the next command.
fn script_for(blocks: &[Block]) -> String {
    let mut script = PRELUDE.to_owned();
    for block in blocks {
        let mut next_shows = "";
        for command in &block.commands {
            let shown = std::mem::take(&mut next_shows);
            match command.strip_suffix(" &") {
                Some(gateway) if gateway.contains("oarlock gateway") => writeln!(
                    script,
                    "{gateway} 2> gateway.log &\nuntil redis-cli dbsize 2>&1 | grep -q integer; do sleep 0.1; done"
                ),
                Some(client) => {
                    next_shows = "wait $!; cat background.out";
                    writeln!(script, "{client} > background.out &")
                }
                None => writeln!(script, "{{ {command}; }} > out 2> remarks; show $?\n{shown}"),
            }
            .unwrap();
        }
        writeln!(script, "printf %s '{END_OF_BLOCK}'").unwrap();
    }
    script
}

fn run(script: &str, page: &Path) -> String {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("target/debug")).unwrap();
    symlink(env!("CARGO_BIN_EXE_oarlock"), dir.path().join("target/debug/oarlock")).unwrap();
    symlink(page, dir.path().join("page")).unwrap();
    symlink(root().join("LICENSE-APACHE"), dir.path().join("LICENSE-APACHE")).unwrap();

    let mut command = Command::new("timeout");
    command.args([
        "--signal=KILL",
        "120",
        "unshare",
        "--net",
        "--pid",
        "--mount-proc",
        "--kill-child",
    ]);
    if !rustix::process::geteuid().is_root() {
        command.arg("--map-root-user");
    }
    let output = command.args(["bash", "-c", script]).current_dir(&dir).output().unwrap();
    assert!(output.status.success(), "{script}\n{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn fits(written: &str, printed: &str) -> bool {
    let Some((before, after)) = written.split_once('…') else { return written == printed };
    printed.strip_prefix(before).is_some_and(|rest| {
        (0..=rest.len()).any(|skipped| rest.get(skipped..).is_some_and(|rest| fits(after, rest)))
    })
}

fn pages() -> Vec<PathBuf> {
    let folders = ["docs", "docs/use", "docs/operate"];
    let files = folders.iter().flat_map(|folder| fs::read_dir(root().join(folder)).unwrap());
    let paths = files.map(|file| file.unwrap().path()).chain([root().join("README.md")]);
    paths.filter(|path| path.extension().is_some_and(|it| it == "md")).collect()
}

#[test]
#[ignore = "needs redis-cli, ip and namespaces"]
fn the_examples_print_what_the_pages_show() {
    let mut block_count = 0;
    let mut differences = String::new();
    for page in pages() {
        let blocks = blocks_of(&fs::read_to_string(&page).unwrap());
        if blocks.is_empty() {
            continue;
        }

        let printed = run(&script_for(&blocks), &page);
        for (block, printed) in blocks.iter().zip(printed.split(END_OF_BLOCK)) {
            block_count += 1;
            // An ellipsis on a line of its own also matches zero lines.
            let written = block.output.join("\n").replace("\n…\n", "\n…");
            if !fits(&written, printed.trim_end()) {
                let commands = block.commands.join("\n");
                writeln!(differences, "{}:\n{commands}\nprints:\n{printed}", page.display())
                    .unwrap();
            }
        }
    }
    assert!(block_count >= 12 && differences.is_empty(), "of {block_count} blocks:\n{differences}");
}
