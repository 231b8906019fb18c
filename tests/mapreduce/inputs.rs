//! Everyday kinds of input files, given to `oarlock mr count` and `oarlock mr index`.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::program::{mr, printed, printed_of, refused};

pub(crate) fn folder_with(files: &[(&str, &[u8])]) -> TempDir {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, bytes) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
        fs::write(path, bytes).expect("a file");
    }
    folder
}

/// Runs `oarlock mr`, which must succeed. Returns its standard output and its standard error.
#[track_caller]
pub(crate) fn printed_and_said(folder: &Path, args: &[&str]) -> (String, String) {
    let output = mr(folder, args).output().expect("the program starts");
    let said = String::from_utf8(output.stderr).expect("text");
    assert!(output.status.success(), "{said}");
    (String::from_utf8(output.stdout).expect("text"), said)
}

#[test]
fn count_and_index_decode_alike() {
    let folder = folder_with(&[
        ("in/latin", b"\nM\xfcller\n"),
        ("in/utf16", b"\xff\xfeM\0\xfc\0l\0l\0e\0r\0"),
        ("in/utf8", "\u{feff}हिन्दी u\u{308}ber".as_bytes()),
    ]);

    let named = |command| printed(folder.path(), &[command, "in", "--encoding", "cp1252"]);
    assert_eq!(named("count"), "Müller\t2\nu\u{308}ber\t1\nहिन्दी\t1\n");
    assert_eq!(
        named("index"),
        "Müller\tin/latin\tin/utf16\nu\u{308}ber\tin/utf8\nहिन्दी\tin/utf8\n"
    );

    for command in ["count", "index"] {
        let error = refused(folder.path(), &[command, "in"]);
        assert!(error.contains("in/latin, line 2: the text is not valid UTF-8"), "{error}");
    }

    let input = File::open(folder.path().join("in/latin")).expect("a file");
    let output = mr(folder.path(), &["count"]).stdin(input).output().expect("the program starts");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("-, line 2: the text is not valid UTF-8"), "{error}");
}

#[test]
fn files_with_the_same_warning_share_a_line() {
    let names = ["1", "2", "3", "4", "5"];
    let folder = folder_with(&names.map(|name| (name, &b"\x1b[1mcafe"[..])));
    let (_, said) = printed_and_said(folder.path(), &[&["count"], &names[..]].concat());
    assert!(
        said.starts_with("oarlock: 1, 2, 3 and 2 more: ") && said.lines().count() == 1,
        "{said}"
    );
}

#[test]
fn the_header_options_decide_between_a_name_and_a_number() {
    let folder = folder_with(&[]);
    let count =
        |option| printed_of(b"id,1\nA,5\n", folder.path(), &["count", "--csv", "1", option]);
    assert_eq!(count("--header"), "5\t1\n");
    assert_eq!(count("--no-header"), "A\t1\nid\t1\n");
}

#[test]
fn the_output_is_never_read_as_input() {
    let folder = folder_with(&[("in/a", b"apple"), ("in/result", b"apple\t1\n")]);
    let result = folder.path().join("in/result");
    let read = || fs::read_to_string(&result).expect("the result");

    let (_, said) = printed_and_said(folder.path(), &["count", "in", "-o", "in/result", "--force"]);
    assert_eq!(read(), "apple\t1\n");
    assert_eq!(said, "oarlock: skipped in/result: this command writes its output there\n");

    let appended = File::options().append(true).open(&result).expect("the result");
    mr(folder.path(), &["count", "in"]).stdout(appended).output().expect("the program starts");
    assert_eq!(read(), "apple\t1\napple\t1\n");

    let error = refused(folder.path(), &["count", "in/a", "-o", "in/a", "--force"]);
    assert!(error.contains("in/a is both input and output"), "{error}");

    let mut command = mr(folder.path(), &["count", "-o", "in/result", "--force"]);
    let output =
        command.stdin(File::open(&result).expect("the result")).output().expect("it starts");
    assert!(String::from_utf8_lossy(&output.stderr).contains("in/result is both input and output"));
    assert_eq!(read(), "apple\t1\napple\t1\n");
}

#[test]
fn a_folder_without_files_to_read_is_counted_as_empty_and_refused_by_jobs() {
    let folder = folder_with(&[("in/.hidden", b"a"), ("in/_SUCCESS", b"")]);
    let (counts, said) = printed_and_said(folder.path(), &["count", "in"]);
    assert_eq!(counts, "");
    assert!(said.starts_with("oarlock: skipped in/.hidden: "), "{said}");
    assert!(said.ends_with("oarlock: there are no files in in\n"), "{said}");

    assert_eq!(refused(folder.path(), &["index", "in"]), said);
    assert_eq!(refused(folder.path(), &["run", "--map", "cat", "in"]), said);

    fs::create_dir(folder.path().join("empty")).expect("a folder");
    let files = ["count", "empty", "--output", "result", "--force", "--timeline", "page.html"];
    for keys in [["--top", "1"], ["--field", "2"], ["--csv", "a"], ["--json", "a[0]"]] {
        let (_, said) = printed_and_said(folder.path(), &[&files[..], &keys].concat());
        assert_eq!(said, "oarlock: there are no files in empty\n");
        assert_eq!(fs::read(folder.path().join("result")).expect("the result"), b"");
    }
}

#[test]
fn a_missing_temporary_folder_fails_only_the_count_that_needs_it() {
    let many = (0..200_000).map(|number| number.to_string()).collect::<Vec<_>>().join("\n");
    let folder = folder_with(&[("few", b"a\n"), ("many", many.as_bytes())]);
    let count = |file| ["count", file, "--lines", "--threads=1", "--memory=1M", "--temporary=gone"];

    let (counts, said) = printed_and_said(folder.path(), &count("few"));
    assert_eq!(counts, "a\t1\n");
    assert!(said.starts_with("oarlock: temporary files cannot be written to gone"), "{said}");

    let error = refused(folder.path(), &count("many"));
    assert!(error.contains("oarlock: intermediate data in gone"), "{error}");
}

#[test]
fn a_timeline_replaces_only_a_timeline() {
    let page = b"<!DOCTYPE html>\n<html lang=\"en\"><meta charset=\"utf-8\"><title>Mine</title>";
    let folder = folder_with(&[("a.txt", b"apple"), ("b.txt", b"pear"), ("mine.html", page)]);

    for name in ["a.txt", "mine.html"] {
        let before = fs::read(folder.path().join(name)).expect("the file");
        let error = refused(folder.path(), &["count", "--timeline", name, "b.txt"]);
        assert!(error.contains("is not a timeline page"), "{error}");
        assert_eq!(fs::read(folder.path().join(name)).expect("the file"), before);
    }
    refused(folder.path(), &["count", "--timeline", "missing/page.html", "b.txt"]);

    for _ in 0..2 {
        printed(folder.path(), &["count", "--timeline", "page.html", "b.txt"]);
    }
}

#[test]
fn a_limit_on_address_space_is_respected() {
    let long_line = vec![b'x'; 12 << 20];
    let folder = folder_with(&[("long", &long_line)]);
    let script = r#"ulimit -c 0; ulimit -v 200000; exec "$0" mr count --lines --threads 8 long"#;

    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", script, env!("CARGO_BIN_EXE_oarlock")]).current_dir(folder.path());
    let output = shell.output().expect("the shell starts");

    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains("long, line 1: a record of more than"), "{error}");
}

/// Checks a warning and the fix that it suggests. Counting `text` with `args` must print `warning`,
/// and the warning must mention the last argument of `fix`. With `fix` added to the arguments, the
/// result must be `fixed`, and there must be no warning.
#[track_caller]
pub(crate) fn check_warning_and_fix(
    text: &str,
    args: &[&str],
    warning: &str,
    fix: &[&str],
    fixed: &str,
) {
    let folder = folder_with(&[("in", text.as_bytes())]);
    let args = [&["count", "in"], args].concat();

    let (counts, said) = printed_and_said(folder.path(), &args);
    assert!(said.contains(warning) && said.contains(fix[fix.len() - 1]), "{said}");
    assert_ne!(counts, fixed);
    assert_eq!(printed(folder.path(), &[&args, fix].concat()), fixed);
}

#[test]
fn keys_that_differ_only_in_spelling_are_named_and_can_be_merged() {
    for (other, option) in [
        ("KÖLN", "--ignore-case"),
        (" köln", "--trim"),
        ("köln.", "--trim-dot"),
        ("ko\u{308}ln", "--normalize"),
    ] {
        let example = format!("{other:?}");
        let table = format!("id,city\n1,köln\n2,\"{other}\"\n3,köln\n");
        check_warning_and_fix(&table, &["--csv", "city"], &example, &[option], "köln\t3\n");
    }
    check_warning_and_fix(
        "a\nA\n",
        &["--lines"],
        "only in case",
        &["-i", "--trim", "--exact"],
        "a\t2\n",
    );
    check_warning_and_fix(
        "Row row é e\u{301}",
        &[],
        "Unicode",
        &["--normalize"],
        "Row\t1\nrow\t1\né\t2\n",
    );

    let folder = folder_with(&[("a", "É".as_bytes()), ("b", "E\u{301}".as_bytes())]);
    assert!(printed_and_said(folder.path(), &["index", "a", "b"]).1.contains("--normalize"));
    assert_eq!(printed(folder.path(), &["index", "a", "b", "--normalize", "-i"]), "é\ta\tb\n");
    for command in ["count", "index"] {
        assert_eq!(printed(folder.path(), &[command, "a", "b", "--exact"]).lines().count(), 2);
    }
}

#[test]
fn spellings_are_also_found_among_many_keys() {
    // The numeric keys sort first. So the keys that differ only in case are far from the beginning
    // of the result.
    let pair = |number| format!("user{number}\nUSER{number}\n{number}\n");
    let folder = folder_with(&[("in", (0..20_000).map(pair).collect::<String>().as_bytes())]);
    let args = ["count", "--lines", "--threads", "1", "--top", "1", "in"];
    assert!(printed_and_said(folder.path(), &args).1.contains("--ignore-case"));
}

#[test]
fn blank_lines_are_named_and_can_be_left_out() {
    check_warning_and_fix(
        "a\n\n \t\r\na\n",
        &["--lines"],
        "counted (2)",
        &["--skip-empty"],
        "a\t2\n",
    );
    check_warning_and_fix("1 a\n2\n", &["--field", "2"], "is missing", &["--skip-empty"], "a\t1\n");
}

#[test]
fn rows_without_data_are_named_and_can_be_left_out() {
    let rows = "1,Oslo,5\r\n".repeat(100);
    for (above, between, below, warning) in [
        ("", "", "Total,,1000\r\n", "line 202: this looks like a row of totals"),
        ("", "", ",\"Итого:\",1000\n\nBy Eve,,\n", "a row of totals"),
        ("", "", "(200 rows)\n", "line 202: this looks like a comment or an end mark"),
        (",,(kg)\r\n", "", "", "`,,(kg)` looks like units"),
        ("---,---,---\r\n", "", "", "line 2: this looks like a ruled line"),
        ("", "id,city,n\r\n", "", "`city`, is also among its values (1)"),
        ("", "\u{feff}id,city,n\n", "", "`city`, is also among its values (1)"),
    ] {
        let table = format!("id,city,n\r\n{above}{rows}{between}{rows}{below}");
        let fixed = if below.contains("Eve") { "\t1\nOslo\t200\n" } else { "Oslo\t200\n" };
        check_warning_and_fix(&table, &["--csv", "city"], warning, &["--data-only"], fixed);
    }

    let joined = "\u{feff}\"city\",\"kind\"\r\n\"Oslo\",\"new\"\r\n".repeat(2);
    check_warning_and_fix(
        &joined,
        &["--csv", "city"],
        "also among its values (1)",
        &["--data-only"],
        "Oslo\t2\n",
    );

    let table = format!("id,city,n\n{rows}");
    check_warning_and_fix(
        &table,
        &["--csv", "2"],
        "looks like a header",
        &["--header"],
        "Oslo\t100\n",
    );
    let args = ["--csv", "2", "--header"];
    check_warning_and_fix(
        &format!("Who,,What\n{table}"),
        &args,
        "second row",
        &["--data-only"],
        "Oslo\t100\n",
    );
}

#[test]
fn a_later_header_that_moves_the_column_draws_a_warning() {
    let rows = "1,Oslo,Ann\n".repeat(100);
    for (header, is_moved) in [
        ("id,name,city", true),
        ("\u{feff}\"city\",\"id\",\"name\"\r", true),
        ("id,country,city,name", true),
        ("2,name,city", false),
        ("x,Oslo,city", false),
    ] {
        let table = format!("id,city,name\n{rows}{header}\n{rows}");
        let folder = folder_with(&[("in", table.as_bytes())]);
        let args = ["count", "in", "--csv", "city", "--data-only"];
        for args in [&args[..4], &args] {
            let said = printed_and_said(folder.path(), args).1;
            assert_eq!(said.contains("line 102: this looks like a header"), is_moved, "{said}");
        }
    }
}

#[test]
fn leaving_out_totals_that_could_be_data_causes_a_warning() {
    for row in ["Total,Paris,2", "Shell Total,,1"] {
        let table = format!("name,city,n\nShell,Oslo,1\n{row}\n");
        let folder = folder_with(&[("in", table.as_bytes())]);
        let args = ["count", "in", "--csv", "city", "--data-only"];
        let said = printed_and_said(folder.path(), &args[..4]).1;
        assert!(said.contains("line 3: this looks like a row of totals"), "{said}");

        let (counts, said) = printed_and_said(folder.path(), &args);
        assert_eq!(counts, "Oslo\t1\n");
        assert!(said.contains("line 3: this row was left out"), "{said}");
    }
}

#[test]
fn data_that_resembles_non_data_rows_is_counted_without_a_warning() {
    let table = b"name,n\nTotal Recall,NA\n-,-\nnames,5\nSum,\nEve,7\n";
    let count = |args: &[&str]| {
        printed_of(table, Path::new("."), &[&["count", "--csv", "name"], args].concat())
    };
    assert_eq!(count(&[]).lines().count(), 5);
    assert_eq!(count(&["--data-only"]), count(&[]));
}

#[test]
fn a_job_warns_if_only_some_of_its_files_have_the_line_ends_of_windows() {
    let folder = folder_with(&[("unix", b"a\n"), ("windows", b"a\r\n")]);
    let job = ["run", "--map", "cat", "windows", "unix"];
    assert!(printed_and_said(folder.path(), &job).1.starts_with("oarlock: windows: its lines end"));
    printed(folder.path(), &job[..4]);
}

#[test]
fn colour_codes_and_no_break_spaces_draw_a_warning() {
    let folder =
        folder_with(&[("log", b"\x1b[32mok\x1b[0m\n"), ("web", "a\u{a0}b c\n".as_bytes())]);
    assert!(printed_and_said(folder.path(), &["count", "log"]).1.contains("colour codes"));
    assert!(
        printed_and_said(folder.path(), &["count", "--field", "2", "web"]).1.contains("no-break")
    );
}

#[test]
fn exact_keys_keep_the_padding_of_a_table() {
    let table = b"id, city\n1, Oslo\n2,  Oslo \r\n3, \"Ulm, Donau\"\n";
    let count = |args: &[&str]| printed_of(table, Path::new("."), &[&["count"], args].concat());

    for column in [&["--csv", "city"][..], &["--csv", "2", "--header"]] {
        assert_eq!(count(column), "Oslo\t2\nUlm, Donau\t1\n");
        let exact = count(&[column, &["--exact"]].concat());
        assert_eq!(exact, "  Oslo \t1\n \"Ulm, Donau\"\t1\n Oslo\t1\n");
    }
}

#[test]
fn a_table_whose_delimiter_is_in_doubt_is_split_at_commas_with_a_warning() {
    for (table, column, counts) in [
        ("a;b,c\n", "1", "a;b\t1\n"),
        ("a;b,c\nd;e,c\n", "2", "c\t2\n"),
        // The two delimiters that fit are not commas.
        ("a;b|c\n", "1", "a;b|c\t1\n"),
        // The delimiter that fits best gives too few columns.
        ("a,b,c\td\n", "3", "c\td\t1\n"),
    ] {
        let folder = folder_with(&[("in", table.as_bytes())]);
        let args = ["count", "in", "--csv", column];
        let (found, said) = printed_and_said(folder.path(), &args);
        assert_eq!(found, counts);
        assert!(said.contains("split at commas") && said.lines().count() == 1, "{said}");
        assert_eq!(printed(folder.path(), &[&args[..], &["-d", ","]].concat()), counts);
    }

    let folder = folder_with(&[("in", b"a;b,c,d\n")]);
    let error = refused(folder.path(), &["count", "in", "--csv", "3", "-d", ";"]);
    assert!(error.contains("there is no column 3"), "{error}");
}

#[test]
fn brackets_are_part_of_a_json_name_if_no_record_has_such_an_array() {
    let records = br#"{"t[0]": "a", "form": {"ids[]": 7}, "[1]": true}
        {"t[0]": "a", "t": 1}
        {}"#;
    let folder = folder_with(&[("in", records)]);

    for (path, pointer, counts) in [
        ("t[0]", "/t[0]", "a\t2\nnull\t1\n"),
        (".form.ids[]", "/form/ids[]", "7\t1\nnull\t2\n"),
        ("[1]", "/[1]", "null\t2\ntrue\t1\n"),
    ] {
        let mut command = mr(folder.path(), &["count", "--json", path]);
        let input = File::open(folder.path().join("in")).expect("the file");
        let output = command.stdin(input).output().expect("the program starts");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(String::from_utf8_lossy(&output.stdout), counts, "{said}");
        assert!(output.status.success() && said.contains("part of a name"), "{said}");
        assert_eq!(said.lines().count(), 1, "{said}");
        assert_eq!(printed(folder.path(), &["count", "in", "--json", pointer]), counts);
    }

    let error = refused(folder.path(), &["count", "in", "--json", "t[1]"]);
    assert!(error.contains("no JSON record has a value at `t.1`"), "{error}");
}

#[test]
fn one_array_anywhere_in_the_input_makes_brackets_a_subscript() {
    let names = "{\"t[0]\": \"name\"}\n".repeat(20_000);
    let folder = folder_with(&[
        ("names", names.as_bytes()),
        ("unreadable", br#"{"t[0]": "\ud800"}"#),
        ("array", br#"{"t": ["element"]}"#),
    ]);

    for threads in ["1", "3"] {
        let args =
            ["count", "--json", "t[0]", "--threads", threads, "names", "unreadable", "array"];
        assert_eq!(printed(folder.path(), &args), "element\t1\nnull\t20001\n");
        assert!(refused(folder.path(), &args[..7]).contains("unreadable, line 1"));
        assert_eq!(printed_and_said(folder.path(), &args[..6]).0, "name\t20000\n");
    }
}
