//! The features of Hadoop Streaming, and the ways in which input is cut and joined.

use std::process::Command;

use crate::folder::{Folder, seven_words};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/streaming");

/// Runs a job with one input file, and returns its output.
#[track_caller]
fn output_for(input: &str, args: &[&str]) -> String {
    let folder = Folder::new();
    folder.write("in", input);
    folder.output(&[&["run", "in"], args].concat())
}

#[test]
fn a_reducer_gets_its_lines_in_the_order_of_sort() {
    let args = ["--map", "cat", "--reduce", "cat", "--reducers", "1"];
    assert_eq!(output_for("k\t1\t2\nk a\nk\t1\nk\n", &args), "k\nk\t1\nk\t1\t2\nk a\n");
}

#[test]
fn fields_choose_the_reducer_and_the_order() {
    let job = ["--map", "cat", "--reduce", "head -1", "--key-separator", ".", "--key-fields", "2"];
    let keys = ["--partition-key", "1,1", "--sort-key", "-k2,2nr", "--task-bytes", "1"];
    assert_eq!(output_for("a.9\na.10\na.2\na.7\n", &[&job[..], &keys].concat()), "a.10\n");
}

#[test]
fn without_reducers_the_lines_keep_the_order_of_the_input() {
    let input = seven_words(15);
    assert_eq!(
        output_for(&input, &["--map", "cat", "--reducers", "0", "--task-bytes", "30"]),
        input
    );
}

#[test]
fn a_reducer_runs_once_if_there_is_no_line_at_all() {
    assert_eq!(output_for("a\n", &["--map", "grep b", "--reduce", "wc -l"]), "0\n");
    assert_eq!(output_for("a\n", &["--map", "grep a", "--reduce", "wc -l"]), "1\n");
}

#[test]
fn counters_are_summed_over_the_attempts_that_succeed() {
    let folder = Folder::new();
    folder.write("in", "a\nb\nc\n");
    let map = "echo reporter:counter:in,tasks,1 >&2; ! mkdir failed-once 2>/dev/null && cat";
    let errors = folder.remarks(&["run", "--map", map, "in", "--task-bytes", "1"]);
    assert_eq!(errors, "counter in,tasks: 3\n");
}

#[test]
fn a_key_that_ends_at_a_blank_draws_one_warning() {
    let folder = Folder::new();
    folder.write("in", "oar 1\noar 2\n");
    let job = ["run", "--map", "cat", "--reduce", "./reduce.sh", "in", "--task-bytes", "1"];
    assert_eq!(folder.remarks(&job).matches("--key-separator").count(), 1);
    assert_eq!(folder.remarks(&[&job[..], &["--key-separator", " "]].concat()), "");
}

#[test]
fn no_row_of_a_large_table_is_lost_with_its_header() {
    let folder = Folder::new();
    let padding = "x".repeat(1000);
    folder.write("table", &format!("city,note\n{}", format!("Oslo,{padding}\n").repeat(2500)));

    let job = ["run", "--map", "tail -n +2 | cut -c1", "--reduce", "wc -l", "table"];
    assert_eq!(folder.output(&job), "2500\n");
    assert_eq!(folder.output(&[&job[..], &["--split", "header"]].concat()), "2500\n");
    let cut = folder.remarks(&[&job[..], &["--task-bytes", "1000000"]].concat());
    assert!(cut.contains("--split header"), "{cut}");
}

#[test]
fn a_header_that_is_not_recognised_is_kept_or_the_cut_is_announced() {
    let folder = Folder::new();
    folder.write("list", &format!("name\n{}", format!("{}\n", "x".repeat(1000)).repeat(1500)));
    folder.script("skip.sh", "sed 1d | cut -c1");
    let job = |map| ["run", "--map", map, "--reduce", "wc -l", "list"];

    assert_eq!(folder.output(&job("./skip.sh")), "1500\n");
    let unknown = job("read -r _; cut -c1");
    assert!(folder.remarks(&unknown).contains("list is cut into parts"));
    assert_eq!(folder.remarks(&[&unknown[..], &["--split", "lines"]].concat()), "");
    assert_eq!(folder.remarks(&job("cut -c1")), "");
}

#[test]
fn many_small_files_share_processes_only_if_that_is_known_to_be_right_or_asked_for() {
    let folder = Folder::new();
    for number in 0..200 {
        folder
            .write(&format!("in/{number}"), if number == 77 { "head\nERROR" } else { "head\nrow" });
    }
    let job = |map| ["run", "--map", map, "--reduce", "uniq -c", "--reducers", "1", "in"];
    let words = |text: String| text.split_whitespace().collect::<Vec<_>>().join(" ");

    assert_eq!(words(folder.output(&job("cat"))), "1 ERROR 200 head 199 row");
    assert_eq!(folder.remarks(&[&job("cat")[..], &["--timeline", "who.html"]].concat()), "");
    assert!(!folder.read("who.html").contains("map 1:"), "one task reads all files");

    let numbered = folder.run(&job("grep -n ERROR"));
    assert_eq!(words(String::from_utf8(numbered.stdout).unwrap()), "1 2:ERROR");
    assert!(String::from_utf8_lossy(&numbered.stderr).contains("--split lines"));

    folder.output(&[&job("echo >>starts; cat")[..], &["--split", "lines"]].concat());
    assert!(folder.read("starts").len() < 10);

    assert_eq!(folder.remarks(&job("grep row")), "");
    folder.write("in/0", &format!("{}\0\n", "head\n".repeat(5000)));
    assert_eq!(words(folder.output(&job("grep row"))), "198 row");
}

#[test]
fn options_for_keys_that_cannot_work_draw_a_warning() {
    let folder = Folder::new();
    folder.write("in", "a,1,x\nb,2,y\n");
    let remarks = |options: &str| {
        let job = ["run", "--map", "cat", "--reduce", "cat", "in"];
        folder.remarks(&job.into_iter().chain(options.split(' ')).collect::<Vec<_>>())
    };

    for options in ["--key-fields 2", "--partition-key 1,1"] {
        assert!(remarks(options).contains("--key-separator"), "{options}");
    }
    assert!(remarks("--key-separator , --sort-key 2,2n").contains("--sort-key 1,1 first"));
    for options in
        ["--key-fields 2", "--partition-key 2,2 --sort-key 2,2", "--sort-key 1,1r --sort-key 3"]
    {
        assert_eq!(remarks(&format!("--key-separator , {options}")), "");
    }
}

#[test]
fn a_few_small_files_make_a_task_each() {
    let folder = Folder::new();
    for name in ["a", "b", "c"] {
        folder.write(&format!("in/{name}"), "x\n");
    }
    folder.output(&["run", "--map", "cat", "in", "--timeline", "who.html"]);
    assert!(folder.read("who.html").contains("map 2: in/c,"));
}

#[test]
#[ignore = "needs Java, and a `python3` with pyspark"]
fn the_example_scripts_give_the_same_lines_on_spark() {
    let folder = Folder::new();
    folder.write("in/a", &seven_words(500));
    folder.write("in/b", "Größe oar\nno line end");
    let map = format!("{EXAMPLES}/map.py");
    let reduce = format!("{EXAMPLES}/reduce.py");
    let ours = folder.output(&["run", "--map", &map, "--reduce", &reduce, "in"]);

    let mut spark = Command::new("python3");
    spark.args([&format!("{EXAMPLES}/on_spark.py"), &map, &reduce, "in", "out"]);
    let local =
        "--master local[1] --conf spark.ui.enabled=false --conf spark.driver.host=127.0.0.1";
    spark.env("PYSPARK_SUBMIT_ARGS", format!("{local} pyspark-shell"));
    spark.env("SPARK_LOCAL_IP", "127.0.0.1").current_dir(folder.path());
    assert!(spark.status().unwrap().success());

    let theirs: String = (0..4).map(|part| folder.read(&format!("out/part-0000{part}"))).collect();
    let sorted = |text: &str| {
        let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    assert_eq!(sorted(&theirs), sorted(&ours));
    assert!(ours.contains("oar\t501\n"), "{ours}");
}
