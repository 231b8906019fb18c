//! Rows in aligned columns.

/// Lays `rows` out under `head`, two spaces between the columns; ends with a newline.
pub fn aligned<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    let head = head.map(str::to_owned);
    let mut all = vec![head.as_slice()];
    all.extend(rows.iter().map(<[String; N]>::as_slice));
    lay_out(&all)
}

/// All `rows` have as many cells as the first.
fn lay_out(rows: &[&[String]]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<usize> = (0..rows[0].len()).filter_map(width).collect();

    let mut text = String::new();
    for row in rows {
        let cells = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:width$}"));
        text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::aligned;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [["1".to_owned(), "leader".to_owned()], ["10".to_owned(), "-".to_owned()]];
        assert_eq!(aligned(["id", "role"], &rows), "id  role\n1   leader\n10  -\n");
    }
}
