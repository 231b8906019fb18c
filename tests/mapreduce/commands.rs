//! Jobs of commands on one machine, and what goes wrong with them.

use crate::folder::Folder;

/// Two small texts, one without a line end at its end.
fn folder() -> Folder {
    let folder = Folder::new();
    folder.write("in/a.txt", "the boat and the oar\nan oar lock\n");
    folder.write("in/b.txt", "the lock, the key\n\nlast line without end");
    folder
}

const JOB: [&str; 6] = ["run", "--map", "./map.sh", "--reduce", "./reduce.sh", "in"];

/// These are the files that madoop 1.3 writes.
const PARTS: [&str; 4] = [
    "an\t1\nand\t1\nline\t1\nlock\t1\n",
    "key\t1\nlast\t1\nlock,\t1\n",
    "boat\t1\nwithout\t1\n",
    "end\t1\noar\t2\nthe\t4\n",
];

#[test]
fn a_job_writes_the_files_that_madoop_writes() {
    let folder = folder();
    assert_eq!(folder.output(&JOB), PARTS.concat());
    folder.output(&[&JOB[..], &["--output", "out", "--timeline", "who.html"]].concat());
    for (nth, part) in PARTS.iter().enumerate() {
        let path = folder.path().join(format!("out/part-0000{nth}"));
        assert_eq!(std::fs::read_to_string(path).unwrap(), *part);
    }
    let page = std::fs::read_to_string(folder.path().join("who.html")).unwrap();
    assert!(page.matches("<rect").count() >= 5, "a map task and four reduce tasks: {page}");
    assert_eq!(folder.names(), ["in", "map.sh", "out", "reduce.sh", "who.html"]);
}

#[test]
fn however_the_input_is_cut_the_output_is_the_same() {
    let folder = folder();
    for bytes in ["1", "20", "1000"] {
        assert_eq!(folder.output(&[&JOB[..], &["--task-bytes", bytes]].concat()), PARTS.concat());
    }
    let combined = [&JOB[..], &["--combine", "./reduce.sh", "--task-bytes", "30"]].concat();
    assert_eq!(folder.output(&combined), PARTS.concat());
}

#[test]
fn a_failing_command_is_reported_with_its_input_line_and_leaves_no_files() {
    let folder = folder();
    let lines = (1..=500).map(|nth: u32| nth.to_string()).collect::<Vec<_>>().join("\n");
    folder.write("in/c.txt", &lines.replace("321\n", "three\n"));
    folder.script(
        "strict.sh",
        "awk '$1 == \"three\" { print \"no number: \" $1 > \"/dev/stderr\"; exit 3 } { print }'",
    );
    let job = ["run", "--map", "./strict.sh", "in", "--output", "out", "--task-bytes", "1000"];
    let output = folder.run(&job);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{errors}");
    for part in ["in/c.txt", "line 321: three", "exit status: 3", "no number: three"] {
        assert!(errors.contains(part), "{part} is missing: {errors}");
    }
    assert_eq!(folder.names(), ["in", "map.sh", "reduce.sh", "strict.sh"]);
}

#[test]
fn a_reduce_command_that_fails_is_shown_with_its_line() {
    let folder = folder();
    let reduce = "awk -F '\\t' '$1 == \"oar\" { print \"not \" $1 > \"/dev/stderr\"; exit 1 }'";
    let output = folder.run(&["run", "--map", "./map.sh", "--reduce", reduce, "in"]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{errors}");
    assert!(errors.contains("line 2: oar\t1") && errors.contains("not oar"), "{errors}");
    assert!(output.stdout.is_empty(), "nothing half-written");
}

#[test]
fn a_command_that_does_not_exist_is_named() {
    let folder = folder();
    let output = folder.run(&["run", "--map", "./missing.py", "in"]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{errors}");
    assert!(errors.contains("missing.py") && errors.contains("is not found"), "{errors}");
}

#[test]
fn existing_output_is_replaced_only_with_force() {
    let folder = folder();
    folder.write("out/part-00000", "old\n");
    let job = [&JOB[..], &["--output", "out"]].concat();
    let output = folder.run(&job);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1));
    assert!(errors.contains("--force"), "{errors}");
    assert_eq!(folder.parts("out"), "old\n");
    folder.output(&[&job[..], &["--force"]].concat());
    assert_eq!(folder.parts("out"), PARTS.concat());
}

#[test]
fn an_index_has_the_files_of_each_word_in_order() {
    let folder = folder();
    let index = folder.output(&["index", "in"]);
    assert!(index.contains("\nlock\tin/a.txt\tin/b.txt\n"), "{index}");
    assert!(index.lines().is_sorted(), "{index}");
    assert_eq!(index.lines().count(), 11, "{index}");
}
