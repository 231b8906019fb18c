//! `oarlock mr count` on logs and tables: no record is lost or misread without a warning.

use crate::inputs::{check_warning_and_fix, folder_with, printed_and_said};
use crate::program::{printed, printed_of, refused};

const SKIP: &str = "--skip-bad-records";

/// The result for `text`, which must draw no warning.
#[track_caller]
fn count(text: &str, args: &[&str]) -> String {
    printed_of(text.as_bytes(), &std::env::temp_dir(), &[&["count"], args].concat())
}

/// Checks that counting `text` fails with an error that suggests skipping bad records. When they
/// are skipped, the result must be `counts`, and `warning` must be printed.
#[track_caller]
fn check_skipped(text: &str, keys: [&str; 2], counts: &str, warning: &str) {
    let folder = folder_with(&[("in", text.as_bytes())]);
    let args = ["count", "in", keys[0], keys[1], SKIP];

    let error = refused(folder.path(), &args[..4]);
    assert!(error.contains(SKIP), "{text}: {error}");
    let (found, said) = printed_and_said(folder.path(), &args);
    assert!(found == counts && said.contains(warning), "{text}: {found}{said}");
}

#[test]
fn a_bad_json_line_is_skipped_wherever_it_stands() {
    let good = "{\"a\":1}\n";
    for bad in [
        "Traceback (most recent call last):",
        "[INFO] started",
        "2024-01-01 12:00 started",
        "{\"a\":NaN}",
        "{\"a\":\"cut",
        "{\"a\":2,",
        "ut\"}",
        r#"{"a":"\ud800"}"#,
    ] {
        for (line, text) in [
            (1, format!("{bad}\n{good}{good}")),
            (2, format!("{good}{bad}\n{good}")),
            (3, format!("{good}{good}{bad}")),
        ] {
            let warning = format!("line {line}: skipped 1 bad record");
            check_skipped(&text, ["--json", "a"], "1\t2\n", &warning);
        }
    }

    let half_good = "{\"a\":[1]}\n{\"a\":[2,\"\\n\",\"\\ud800\"]}\n";
    check_skipped(half_good, ["--json", "a[]"], "1\t1\n", "line 2: skipped 1 bad");
}

#[test]
fn skipped_records_are_summed_over_blocks_and_files() {
    let log = "{\"a\":1}\nstray line\n".repeat(20_000);
    let folder = folder_with(&[("1", log.as_bytes()), ("2", b"banner\n{\"a\":1}\n")]);

    let (counts, said) = printed_and_said(folder.path(), &["count", "2", "1", "--json", "a", SKIP]);
    assert_eq!(counts, "1\t20001\n");
    assert!(said.starts_with("oarlock: 1, line 2: skipped 20001 bad records in all"), "{said}");

    let error = refused(folder.path(), &["count", "2", "--json", "b", SKIP]);
    assert!(error.contains("one record has the names `a`"), "{error}");
}

#[test]
fn bad_elements_and_cut_ends_of_arrays_and_tables_are_skipped() {
    for (text, warning) in [
        ("[\n{\"a\":NaN},\n{\"a\":1}\n]", "line 2: skipped 1 bad record"),
        ("{\n\"a\":1\n}\n{\n\"a\":NaN\n}", "line 5: skipped 1 bad record"),
        ("[{\"a\":1},", "the JSON array is never closed"),
        ("[{\"a\":1},{\"a\":\"cu", "skipped the last 8 bytes"),
        (r#"[{"a":1},{"a":"x},{"a":2},{"a":3}]"#, "skipped the last 25 bytes"),
        ("[\n{\"a\":1},\n{\n\"a\":", "line 3: skipped the last 2 lines"),
    ] {
        check_skipped(text, ["--json", "a"], "1\t1\n", warning);
    }
    check_skipped("a,b\n1,x\n2,\"y\n3,z\n", ["--csv", "a"], "1\t1\n", "skipped the last 2 lines");
}

#[test]
fn an_indented_record_whose_end_is_unknown_is_not_skipped() {
    let folder = folder_with(&[("in", b"[{\n\"b\":\"cut\n\"c\":{\"a\":1}\n}]\n")]);
    let error = refused(folder.path(), &["count", "in", "--json", "a", SKIP]);
    assert!(error.contains("line 2: it is not JSON") && !error.contains(SKIP), "{error}");
}

#[test]
fn rows_between_two_stray_quotes_are_not_dropped_without_a_warning() {
    for delimiter in ["\t", ",", ";"] {
        for rows in [
            "1,\"Heroes,x\n2,Low,x\n3,12\",x\n4,Lodger,x\n",
            "1,\"Heroes,x\r\n2,12\",x\r\n3,Low,x\r\n4,Lodger,x\r\n",
            "1,Low,x,more\n2,\"Heroes,x\n3,12\",x\n4,5\" pipe,x\n",
        ] {
            let table = format!("id,title,kind\n{rows}").replace(',', delimiter);
            let folder = folder_with(&[("in", table.as_bytes())]);
            let args = ["count", "in", "--csv", "kind", "--no-quotes"];

            let (_, said) = printed_and_said(folder.path(), &args[..4]);
            assert!(said.contains("look like rows") && said.contains(args[4]), "{table}{said}");
            assert_eq!(printed_and_said(folder.path(), &args).0, "x\t4\n");
        }
    }

    let headless = "1,\"a\nb\",2\n3,c\n";
    let fixed = "1\t1\n3\t1\nb\"\t1\n";
    check_warning_and_fix(
        headless,
        &["--csv", "1", "--no-header"],
        "like rows",
        &["--no-quotes"],
        fixed,
    );

    let list = "t\n\"a\nb\"\n";
    let fixed = "\"a\t1\nb\"\t1\n";
    check_warning_and_fix(list, &["--csv", "t"], "line 2: a quoted field", &["--no-quotes"], fixed);
    assert_eq!(count(list, &["--csv", "t", "--quotes"]), "a\\nb\t1\n");
    assert_eq!(count("a\tb\r\"x\t1\ry\t1\r", &["--csv", "b", "--no-quotes"]), "1\t2\n");

    let address = "id,address\n1,\"Main St 5\nOslo, Norway\"\n";
    assert_eq!(count(address, &["--csv", "id"]), "1\t1\n");
}

#[test]
fn several_columns_are_counted_together() {
    let table = "id;city;kind\n1;Oslo;a\n2;\"Oslo\";a\n\n3;Oslo;\"b\tc\"\n4;;\n";
    let counts = "\t\t1\na\tOslo\t2\nb\\tc\tOslo\t1\n";
    for args in [
        &["--csv", "kind,city"][..],
        &["--csv", "kind, 2"],
        &["--csv", "3,2", "--header"],
        &["--csv", "kind", "--csv", "city"],
    ] {
        assert_eq!(count(table, args), counts, "{args:?}");
    }
    assert_eq!(count("a,b\n1,2\n", &["--csv", "a,b"]), "1\t2\t1\n");
    assert_eq!(count("a,b\n1,\n,\n,2\n", &["--csv", "b,b", "--skip-empty"]), "2\t2\t1\n");

    let folder = folder_with(&[("1", b"a,b\nx,y\n"), ("2", b"b;a\ny;x\n")]);
    assert_eq!(printed(folder.path(), &["count", "1", "2", "--csv", "a,b"]), "x\ty\t2\n");
    let error = refused(folder.path(), &["count", "1", "--csv", "a,c"]);
    assert!(error.contains("no column is named `c`"), "{error}");
}

#[test]
fn a_name_with_a_comma_comes_before_a_list_of_columns() {
    assert_eq!(count("a;b;a,b\n1;2;3\n", &["--csv", "a,b"]), "3\t1\n");
    assert_eq!(count("a;b;a,b\n1;2;3\n", &["--csv", "a,b", "--csv", "a"]), "3\t1\t1\n");
    assert_eq!(count("\"a,b\"\n3\n", &["--csv", "a,b"]), "3\t1\n");
}

#[test]
fn each_of_several_columns_has_its_own_spellings() {
    let args = ["--csv", "a,b"];
    check_warning_and_fix(
        "a,b\nx.,y\nx,y\n",
        &args,
        "\"x\" and \"x.\"",
        &["--trim-dot"],
        "x\ty\t2\n",
    );
    check_warning_and_fix("a,b\nx,y \nx,y\n", &args, "\"y\" and \"y \"", &["--trim"], "x\ty\t2\n");
    check_warning_and_fix(
        "a,b\nx,y\na,b\n",
        &args,
        "also among its values",
        &["--data-only"],
        "x\ty\t1\n",
    );
    assert_eq!(count("a,b\nx,\n,x\n,y\nY,\n", &args).lines().count(), 4);
}

#[test]
fn a_member_that_is_nested_in_some_records_and_dotted_in_others_is_pointed_out() {
    let nested = r#"{"a":{"b":{"c":1}}}"#;
    let others = "{}\n".repeat(9);
    let fixed = "1\t2\nnull\t9\n";
    let fix = ["--merge-dotted"];
    for dotted in [
        r#"{"a.b.c":1}"#,
        r#"{"a":{"b.c":1}}"#,
        r#"{"a.b":{"c":1},"a":{"d":2}}"#,
        r#"{"a":[{"b.\u0063":1}]}"#,
    ] {
        let text = format!("{nested}\n{others}{dotted}\n");
        check_warning_and_fix(
            &text,
            &["--json", "a.b.c"],
            "line 11: this record has a dotted",
            &fix,
            fixed,
        );
    }

    let text = format!("{{\"a.b.c\":1}}\n{others}{nested}\n");
    check_warning_and_fix(&text, &["--json", "/a.b.c"], "line 11", &fix, fixed);
    assert_eq!(count("{\"a.b\":[1]}\n", &["--json", "a.b[]", fix[0]]), "1\t1\n");
}
