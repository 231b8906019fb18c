//! `oarlock mr count` compared with ClickHouse's engine, if Python has `chdb`, and with GNU
//! `sort`.
//!
//! `cargo bench --bench mapreduce -- [--write] [--test]`
//!
//! The programs take turns on generated input, and their outputs must be equal. `--write` puts the table in
//! `docs/reference/performance.md`; `--test` runs everything once, on a thousandth of the input.

mod document;

use std::fmt::Write as _;
use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use document::median;
use fastrand::Rng;

/// One kind of input, and how `oarlock mr count` and the other program count it.
struct Case {
    what: &'static str,
    megabytes: u32,
    /// Generates one line of the input.
    line: fn(&mut Words) -> String,
    flags: &'static str,
    threads: &'static [u32],
    rounds: usize,
    rival: Rival,
}

/// The program that Oarlock is compared with.
enum Rival {
    /// The query that selects the keys, as `key`.
    ClickHouse(&'static str),
    Sort,
}

const CASES: [Case; 3] = [
    Case {
        what: "words",
        megabytes: 200,
        line: |words| (0..12).fold(String::new(), |line, _| line + words.pick() + " ") + ".",
        flags: "",
        threads: &[1, 2],
        rounds: 5,
        rival: Rival::ClickHouse(
            "SELECT arrayJoin(splitByNonAlpha(line)) key FROM file('input', LineAsString)",
        ),
    },
    Case {
        what: "a column of CSV",
        megabytes: 200,
        line: |words| {
            let id = words.random.u64(..);
            let bytes = words.random.u16(..);
            format!("{id},/{},{bytes},\"GET, cached\"", words.pick())
        },
        flags: "--csv 2",
        threads: &[1, 2],
        rounds: 5,
        rival: Rival::ClickHouse(
            "SELECT key FROM file('input', CSV, 'a String, key String, b String, c String')",
        ),
    },
    Case {
        what: "different lines, in 256 MB of memory",
        megabytes: 2000,
        line: |words| format!("{:032x}{:032x}", words.random.u128(..), words.random.u128(..)),
        flags: "--lines --memory 256M --temporary .",
        threads: &[2],
        rounds: 1,
        rival: Rival::Sort,
    },
];

/// Words whose frequencies fall with their rank, as in a language. The frequent ones are short.
struct Words {
    random: Rng,
    by_rank: Vec<String>,
}

impl Words {
    const COUNT: u32 = 240_000;

    fn new() -> Self {
        let mut random = Rng::with_seed(1);
        let word = |rank: u32| {
            let letters = rank.ilog10() + random.u32(1..5);
            (0..letters).map(|_| random.lowercase()).collect()
        };
        Self { by_rank: (1..=Self::COUNT).map(word).collect(), random }
    }

    #[expect(clippy::cast_sign_loss, reason = "the power is at least 1")]
    fn pick(&mut self) -> &str {
        &self.by_rank[f64::from(Self::COUNT).powf(self.random.f64()) as usize - 1]
    }
}

impl Rival {
    /// The program's name, or `None` if it is not installed.
    fn name(&self) -> Option<&'static str> {
        match self {
            Self::ClickHouse(_) => {
                let import = Command::new("python3").args(["-c", "import chdb"]).output();
                import.ok()?.status.success().then_some("ClickHouse")
            }
            Self::Sort => Some("`sort -S 256M`"),
        }
    }

    /// Runs the same job, checks that the output equals Oarlock's, and returns the seconds.
    fn run(&self, dir: &Path, threads: u32) -> f64 {
        let Self::ClickHouse(keys) = self else {
            let sort = format!("LC_ALL=C sort -S 256M --parallel {threads} -T . -o theirs input");
            let (seconds, _) = shell(dir, &sort);
            shell(dir, "cut -f1 ours | cmp - theirs");
            return seconds;
        };

        let query = format!(
            "SELECT key, count() FROM ({keys}) GROUP BY key ORDER BY key \
             INTO OUTFILE 'theirs' TRUNCATE FORMAT TSV SETTINGS max_threads = {threads}"
        );
        let timed = "import chdb, sys, timeit; print(timeit.timeit(lambda: chdb.query(sys.argv[1]), number=1))";
        let (_, printed) =
            shell(dir, &format!("python3 -c '{timed}' \"{query}\" && cmp ours theirs"));
        printed.trim().parse().expect("Python prints the seconds")
    }
}

/// Runs a command that must succeed. Returns its seconds and its standard output.
fn shell(dir: &Path, script: &str) -> (f64, String) {
    let mut command = Command::new("sh");
    command.args(["-c", script]).current_dir(dir).env("OARLOCK", env!("CARGO_BIN_EXE_oarlock"));
    let began = Instant::now();
    let output = command.output().expect("there is a shell");
    assert!(output.status.success(), "{script}: {output:?}");
    (began.elapsed().as_secs_f64(), String::from_utf8_lossy(&output.stdout).into_owned())
}

fn write_input(dir: &Path, case: &Case, bytes: usize) -> std::io::Result<()> {
    let mut file = BufWriter::new(File::create(dir.join("input"))?);
    let mut words = Words::new();
    let mut written = 0;
    while written < bytes {
        let line = (case.line)(&mut words);
        writeln!(file, "{line}")?;
        written += line.len() + 1;
    }
    file.into_inner()?.sync_all()
}

fn main() {
    let has = |flag: &str| std::env::args().any(|word| word == flag);
    let parent =
        std::env::var_os("OARLOCK_BENCH_DIR").unwrap_or(env!("CARGO_TARGET_TMPDIR").into());
    let folder = tempfile::tempdir_in(parent).expect("a folder for data");
    let dir = folder.path();

    let mut table = document::machine();
    table += "\n\n| counted | MB | threads | rounds | Oarlock, s | the other, s | speed-up |\n|---|---|---|---|---|---|---|\n";
    for case in &CASES {
        let Case { what, flags, rival, .. } = case;
        eprintln!("{what}");
        let unit = if has("--test") { 1000 } else { 1_000_000 };
        let rounds = if has("--test") { 1 } else { case.rounds };
        write_input(dir, case, case.megabytes as usize * unit).expect("the disk has room");

        let name = rival.name();
        for &threads in case.threads {
            let count = format!("\"$OARLOCK\" mr count {flags} --threads {threads} input > ours");
            let mut ours = Vec::new();
            let mut theirs = Vec::new();
            for _ in 0..rounds {
                ours.push(shell(dir, &count).0);
                theirs.extend(name.map(|_| rival.run(dir, threads)));
            }

            let ours = median(ours);
            let megabytes = document::grouped(case.megabytes.into());
            let beside = name.map_or("|".to_owned(), |name| {
                let theirs = median(theirs);
                format!("{name} {theirs:.2} | {:.1}", theirs / ours)
            });
            _ = writeln!(
                table,
                "| {what} | {megabytes} | {threads} | {rounds} | {ours:.2} | {beside} |"
            );
        }
    }

    println!("{table}");
    if has("--write") {
        document::write("mapreduce", &table);
    }
}
