//! Tables as people and spreadsheets save them.

use super::*;

fn csv(column: &str) -> Keys {
    let column = match column.parse::<usize>() {
        Ok(_) => Column::NameOrNumber { digits: column.to_owned(), has_header: false },
        Err(_) => Column::Name(column.to_owned()),
    };
    Keys::Csv { column, delimiter: None }
}

#[test]
fn csv_has_quotes_line_ends_in_them_and_any_delimiter() {
    let table =
        "id,name,note\r\n1,\"Eve, \"\"E\"\"\",\"two\nlines\"\r\n2,,x\r\n\r\n3\r\n4,\"plain\",";
    check_warned(csv("name"), table, "\t2 Eve, \"E\"\t1 plain\t1", "line 6: this row ends before");
    check_warned(csv("note"), table, "\t2 two\\nlines\t1 x\t1", "line 6: this row ends before");
    check_warned(csv("1"), table, "1\t1 2\t1 3\t1 4\t1 id\t1", "looks like a header");
    check(csv("name"), "id;\"Name\"\n1;a,b\n", "a,b\t1");
    check(
        csv("size"),
        "size,id\n5\" pipe,1\n\"6\"\" pipe\",2\n5\" pipe,\"3\n\"",
        "5\" pipe\t2 6\" pipe\t1",
    );
    check(
        csv("id"),
        "size,id\n5\" pipe,1\n\"6\"\" pipe\",2\n5\" pipe,\"3\n\"",
        "1\t1 2\t1 3\\n\t1",
    );
}

#[test]
fn titles_above_the_header_and_blank_lines_are_not_counted_as_rows() {
    for title in ["sep=;\n", "Report;;\n;;\n", "# Exported today\n\n", "People;;Notes\n"] {
        check(csv("name"), format!("{title}id;name;note\n1;Eve;x\n  \n"), "Eve\t1");
    }
    for (column, key) in [("id", "1"), ("name", "Eve"), ("note", "x")] {
        check(csv(column), "id;name;note\r\n;;\r\n1;Eve;x\r\n;\r\n", &format!("{key}\t1"));
    }
}

#[test]
fn malformed_csv_is_refused_with_the_location_of_the_error() {
    for (column, table, error) in [
        ("size", "id,name\n", "line 1: no column is named `size` in the first row, `id,name`"),
        ("Eve", "id,name\n1,Eve\n2,Bob\n", "line 1: no column is named `Eve`"),
        ("id", "{\"id\":1}\n", "if it is JSON, give --json id"),
        ("3", "id,name\n", "line 1: there is no column 3"),
        ("2", "a|b;c\nd|e;f\n", "add --delimiter ';' or --delimiter '|'"),
        ("id", "id,name\r1,a\r2,\"b\r", "line 3: a quote is opened here and never closed"),
        ("id", "\"id,name\n1,a\n", "line 1: a quote is opened here and never closed"),
        ("id", "id,name\n1,a\n2,\"b\n3,c\n", "line 3: a quote is opened here and never closed"),
    ] {
        check_refused(csv(column), table, error);
    }
}

/// Covers both the scan of 64 bytes and the reading byte by byte.
#[test]
fn random_tables_give_the_values_that_were_written() {
    let mut random = fastrand::Rng::with_seed(6);
    for round in 0..400 {
        let mut table = String::from("a,b,c\n");
        let mut expected = Expected::new();
        let has_stray_quotes = round % 4 == 0;
        for _ in 0..random.usize(1..60) {
            let field = |random: &mut fastrand::Rng| -> String {
                (0..random.usize(1..9))
                    .map(|_| random.choice(['x', 'y', 'z', ',', '\n', '"', ' ']).unwrap())
                    .collect()
            };
            let fields = [(); 3].map(|()| field(&mut random));
            *expected.entry(fields[1].clone().into()).or_default() += 1;
            let written = fields.map(|field| {
                let is_plain = !field.contains([',', '\n']) && !field.starts_with('"');
                if is_plain && (has_stray_quotes || !field.contains('"')) && random.bool() {
                    field
                } else {
                    format!("\"{}\"", field.replace('"', "\"\""))
                }
            });
            table += &(written.join(",") + if random.bool() { "\n" } else { "\r\n" });
        }
        let counted = counted(&[table.as_bytes()], &options(csv("b"))).unwrap();
        assert_eq!(counted, lines(&expected), "round {round}: {table}");
    }
}

#[test]
fn the_delimiter_is_found_without_a_header() {
    check(csv("1"), "Anna;7\nAnna;8\n", "Anna\t2");
    check(csv("2"), "Anna;1,5\nBob;1,5\n", "1,5\t2");
    check(csv("2"), "Berg, Anna\tOslo\nLie, Bob\tOslo\n", "Oslo\t2");
    check(csv("2"), "a|x\nb|x\n", "x\t2");
    check(csv("2"), "a;\"x,y\"\nb;\"x,y\"\n", "x,y\t2");
    check(csv("2"), "a,Mozilla (X11; Linux)\n", "Mozilla (X11; Linux)\t1");
    check(csv("1"), "sep=;\na,b;c\n", "a,b\t1");
    check(csv("1"), "a;b\nc\nd\n", "a;b\t1 c\t1 d\t1");
    check_warned(csv("2"), "Report\n\na,x\nb,x\n", "x\t2", "the first is `Report`");
    check_warned(csv("2"), "Report,\n,\na,x\nb,x\n", "x\t2", "the first is `Report,`");
    check(csv("2"), "a,\nb,x\n", "\t1 x\t1");
    check(csv("1"), ",\n,\n", "");
    check(csv("1"), "# a\nb\n", "# a\t1 b\t1");
}

#[test]
fn digits_select_a_column_by_name_in_preference_to_by_number() {
    check(csv("2020"), "country,2020\nA,x\n", "x\t1");
    check_warned(csv("1"), "id,1,2\nA,5,6\n", "5\t1", "the name of column 2");
    check_warned(csv("2"), "id,1,2\nA,5,6\n", "6\t1", "the name of column 3");
    check_warned(csv("2"), "Anna,2\nBob,3\n", "2\t1 3\t1", "the number of a column");
    check_warned(csv("1"), "5,1\n7,2\n", "5\t1 7\t1", "the number of a column");
    check(csv("2"), "1,x\n2,y\n3,x\n", "x\t2 y\t1");

    let keys = |column| Keys::Csv { column, delimiter: None };
    let below_header = || keys(Column::NameOrNumber { digits: "2".to_owned(), has_header: true });
    check(keys(Column::Number(1)), "id,1\nA,5\n", "A\t1 id\t1");
    check(below_header(), "id,city\nA,Oslo\n", "Oslo\t1");
    check(below_header(), "Anna,2\nBob,3\n", "3\t1");
}

#[test]
fn a_title_with_the_name_of_the_column_is_not_the_header() {
    for title in ["City\n", "City,\n", "# City, 2020\n"] {
        check(csv("city"), format!("{title}region,city\nNorth,Oslo\n"), "Oslo\t1");
    }
    check(csv("city"), "City\nregion;city\nNorth;Oslo\n", "Oslo\t1");
    check(csv("city"), "City, by region\nregion,city,n\nNorth,Oslo,1\n", "Oslo\t1");
    check(csv("city"), "city\nOslo\nOslo\n", "Oslo\t2");
    check_warned(csv("price"), "price\n1,5\n1,5\n", "1,5\t2", "whole lines were counted");
}

#[test]
fn blanks_after_delimiters_are_padding_if_the_table_is_written_so() {
    check(csv("city"), "id, name, city\n1, \"Berg, Anna\", Oslo\n2, Bob, Oslo\n", "Oslo\t2");
    check(csv("name"), "id,name,city\n1, \"Berg, Anna\", Oslo\n", "Berg, Anna\t1");
    check(csv("3"), "1, \"Berg, Anna\", Oslo\n", "Oslo\t1");
    check(csv("name"), "id,name\n1,Eve\n2, Eve\n", " Eve\t1 Eve\t1");
}

#[test]
fn rows_may_end_with_carriage_returns_alone() {
    check(csv("city"), "city\rOslo\r", "Oslo\t1");
    check(csv("note"), "city,note\rOslo,\"a\nb\"\rRome,\"c\rd\"\r", "a\\nb\t1 c\rd\t1");
    check(csv("b"), "a,b\n1,x\r2,x\r\r\n3,x", "x\t3");
    check(csv("b"), format!("a,b\r{}", "1,\"x\ry\"\r".repeat(50_000)), "x\ry\t50000");
}

#[test]
fn doubtful_tables_are_counted_with_a_warning() {
    let shifted = "name,city\nEve,Oslo\nBerg,Anna,Oslo\n";
    check_warned(csv("city"), shifted, "Anna\t1 Oslo\t1", "line 3: this row has more fields");
    check_warned(csv("a"), "a,a\n1,2\n", "1\t1", "several columns are named `a`");
    check(csv("city"), "name,city\nEve,Oslo,\nBob,Oslo,,\r\n", "Oslo\t2");
    check(csv("city"), "\n\n", "");
}

#[test]
fn a_quote_that_swallows_rows_draws_a_warning() {
    // The padding moves the second quote across the border between two vectors.
    for padding in (0..70).map(|length| "x".repeat(length)) {
        for note in ["\"small", "\"small\""] {
            let table = format!("id,note,city\n1,\"big{padding},Oslo\n2,x,Rome\n3,{note},Oslo\n");
            check_warned(csv("city"), &table, "Oslo\t1", "line 2: a quoted field begins here");
        }
    }
    check(csv("city"), "city,note\r\nOslo,\"a\"\"\nb\"\r\nOslo,\"c\"d\r\n", "Oslo\t2");
}

#[test]
fn a_name_matches_whatever_its_unicode_form() {
    check(csv("größe in m"), "id,Gro\u{308}ße\u{a0}in  m\n1,x\n", "x\t1");
}

#[test]
fn comments_and_end_marks_below_a_table_draw_a_warning() {
    check_warned(csv("id"), "id,n\n1,2\n# The end\n", "# The end\t1 1\t1", "a comment");
    check_warned(csv("id"), "id\n1\n\x1a", "\x1a\t1 1\t1", "an end mark");
}
