//! JSON as programs save it: in lines, indented, and as arrays.

use super::*;

fn json(path: &str) -> Keys {
    Keys::Json { path: path.split_terminator('.').map(str::to_owned).collect() }
}

#[test]
fn json_values_are_formatted_as_jq_prints_them() {
    let text = r#"{"a": {"b": "x\ty"}, "n": 1.50, "l": [1, {"z": null}]}
        {"a": {"b": "é"}, "n": 1.50}

        {"a": 3, "\u006e": true}"#;
    check(json("a.b"), text, "null\t1 x\ty\t1 é\t1");
    check(json("n"), text, "1.50\t2 true\t1");
    check(json("l.1.z"), text, "null\t3");
    check(json("l.0"), text, "1\t1 null\t2");
    let found = counted(&[b"{\"a\": 1}\n{\"a\": \n"], &options(json("a"))).unwrap_err();
    assert!(found.contains("line 2: the JSON value does not end on its line"), "{found}");
}

#[test]
fn records_may_be_indented_or_be_the_elements_of_an_array() {
    for text in [
        r#"[{"city":"Oslo"},{"city":"R]\"}"}]"#,
        "[\n  {\n    \"city\": \"Oslo\"\n  },\r\n  {\"city\": \"R]\\\"}\"}\n]\n",
        "{\n \"city\": \"Oslo\"\n}\n{\n \"city\": \"R]\\\"}\"\n}",
        "{\"city\":\"Oslo\"}\r{\"city\":\"R]\\\"}\"}\r",
        "[{\"city\":\"Oslo\"}]\n[]\n[{\"city\":\"R]\\\"}\"}]\n",
    ] {
        check(json("city"), text, "Oslo\t1 R]\"}\t1");
    }
    check(json("city"), "[]", "");
    check(json(""), "[1, \"a\", 1,\n {\"b\": [\" \"]}]", "1\t2 a\t1 {\"b\":[\" \"]}\t1");
}

#[test]
fn an_array_larger_than_the_record_size_limit_is_read_in_blocks() {
    let array = format!(
        "[{}{{}}]",
        r#"{"n":"x","pad":"0123456789012345678901234567890123456789"},"#.repeat(40_000)
    );
    let little = Options { memory: 0, ..options(json("n")) };
    assert_eq!(counted(&[array.as_bytes()], &little).unwrap(), b"null\t1\nx\t40000\n");
}

#[test]
fn paths_lead_through_arrays() {
    let text = r#"{"items": [{"tags": ["a", "b"]}, {"tags": ["a"]}, {"tags": []}]}"#;
    check(json("items.tags.[]"), text, "a\t2 b\t1");
    check(json("items.[].tags.0"), text, "a\t2 null\t1");
    check(json("0"), "[1,2]\n[3,4]\n", "1\t1 3\t1");
    check(json("0"), "[[1,2],[3,4]]", "1\t1 3\t1");
    check(json("1.a"), r#"[{"a":1},{"a":2}]"#, "2\t1");
}

#[test]
fn a_path_that_no_record_has_is_an_error() {
    check_refused(
        json("ctiy"),
        r#"{"id":1,"city":"Oslo"}"#,
        "at `ctiy`; one record has the names `city, id`",
    );
    check_refused(json("a.b"), r#"{"a.b":1}"#, "is written as `/a.b`");
    check(json("a"), r#"{"a":null}"#, "null\t1");
}

#[test]
fn broken_json_is_refused_with_its_line() {
    check_refused(json("a"), "[\n{\"a\":1},\n{\"a\":2}", "line 3: the JSON array is never closed");
    check_refused(json("a"), "[\n{\"a\":1},\n{\"a\":", "line 3: the JSON value that begins here");
    check_refused(json("a"), "[\n{\n\"a\":1,\n\"b\":x\n}]", "line 4: it is not JSON");
    check_refused(json("a"), "// today\n{\"a\":1}\n", "line 1: it is not JSON");
}

#[test]
fn a_value_in_place_of_an_array_draws_a_warning() {
    let text = "{\"t\":[\"a\"]}\n{\"t\":null}\n{\"t\":\"a\"}\n";
    check_warned(json("t.[]"), text, "a\t1 null\t2", "line 3: the path has `[]`");
}

#[test]
fn a_name_that_is_spelled_differently_or_lies_deeper_is_pointed_out() {
    let text = "{\"a\":{\"city\":1}}\n{}\n{\"a\":{\"City \":1}}\n";
    check_warned(
        json("a.city"),
        text,
        "1\t1 null\t2",
        "line 3: this record has the name \"City \"",
    );
    check_refused(json("city"), r#"{"n":1,"rows":[{"city":"Oslo"}]}"#, "try --json rows.city");
}

#[test]
fn joined_files_may_each_have_a_byte_order_mark() {
    for file in ["\u{feff}{\"a\":1}\n", "\u{feff}[{\n\"a\":1}]\n"] {
        check(json("a"), file.repeat(2), "1\t2");
    }
}
