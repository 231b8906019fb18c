//! Finds the counted column at the head of a table, and the row at which counting begins.

use std::borrow::Cow;

use super::dialect::{self, NO_DELIMITER, Row, Sample};
use super::extra_rows::{continues_header, looks_like_header};
use crate::engine::count::block::{CsvLayout, HeaderMark, InputProblem, NamesMark};
use crate::engine::count::keys::lines::{DELIMITERS, delimiter_option, excerpt};
use crate::engine::count::reading::Reading;
use crate::engine::spelling::is_same_name;

/// This many rows of titles and comments may stand above the header.
const TITLE_ROWS_MAX: usize = 20;

const UNCLEAR_DELIMITER: &str = "its delimiter is not clear, so it was split at commas; \
                                 --delimiter ',' confirms that, or names another character";

const NO_COMMON_TABLE: &str = "the columns were not found with the same header and delimiter; \
                               give --header or --no-header, or --delimiter";

/// A column of a table, or several.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Column {
    /// The column's name in the header, which is not counted. An exact match comes before one that
    /// differs in case, white space or Unicode form.
    Name(String),
    /// The column's number, from 1. The table has no header, so all rows are counted.
    Number(usize),
    /// A string of digits, which is ambiguous. It is taken as the column's name if the header has a column of that
    /// name, and otherwise as the column's number.
    NameOrNumber {
        /// The digits, such as `2020`.
        digits: String,
        /// Whether the table is known to have a header. If not, the first row is treated as a header only if one of its
        /// cells equals `digits`.
        has_header: bool,
    },
    /// Several columns that are counted together. A key consists of a row's cells in these columns, in the given order
    /// and separated by tabs. A tab inside a cell is written as `\t`.
    Several {
        /// The columns, of which there must be at least one.
        columns: Vec<Column>,
        /// The list of columns as the user wrote it, such as `a,b`. If the table has a single column with exactly that
        /// name, that column is counted instead of `columns`.
        name: Option<String>,
    },
}

/// A table whose counted columns have been found.
pub(in super::super) struct Table {
    /// One for each counted column.
    pub(in super::super) layouts: Vec<CsvLayout>,
    /// The names of the counted columns. If they appear as a key in the result, the header was probably repeated among
    /// the rows. `None` if there is no header, if a name is empty, or if repeated headers are skipped anyway.
    pub(in super::super) column_names: Option<Vec<String>>,
    /// The offset of the first row to count.
    pub(in super::super) rows_start: usize,
    pub(in super::super) warnings: Vec<String>,
}

impl Table {
    fn new(layout: CsvLayout, rows_start: usize) -> Self {
        Self { layouts: vec![layout], column_names: None, rows_start, warnings: Vec::new() }
    }

    /// Adds the columns of `other`. Both must have the same rows.
    fn join(mut self, other: Self) -> Result<Self, String> {
        if (self.rows_start, self.layouts[0].syntax) != (other.rows_start, other.layouts[0].syntax)
        {
            return Err(NO_COMMON_TABLE.to_owned());
        }
        self.layouts.extend(other.layouts);
        self.column_names = self.column_names.zip(other.column_names).map(|(a, b)| [a, b].concat());
        self.warnings.extend(other.warnings);
        Ok(self)
    }
}

/// The beginning of a file, parsed with each candidate delimiter.
struct Samples<'a> {
    text: &'a [u8],
    /// Whether the user or the file has named the delimiter.
    is_delimiter_given: bool,
    /// Whether a second row of the header is left out.
    is_data_only: bool,
    /// The samples whose delimiter splits the rows, best first.
    split: Vec<Sample<'a>>,
    /// The sample that treats each row as a single column.
    whole: Sample<'a>,
}

/// The choice of a delimiter, when there is no column name to identify the right one.
enum Choice<'a> {
    Clear(&'a Sample<'a>),
    /// Two delimiters fit equally well.
    Tie([&'a Sample<'a>; 2]),
}

/// A row that has the name of the column.
struct Header<'a> {
    sample: &'a Sample<'a>,
    /// The index of the row in the sample.
    index: usize,
    column: usize,
}

/// Finds `column` at the head of `text`. Returns `None` if `text` has no whole row yet.
pub(in super::super) fn find_table(
    text: &[u8],
    column: &Column,
    delimiter: Option<u8>,
    reading: &Reading,
) -> Result<Option<Table>, InputProblem> {
    let (announced, skipped) = announced_delimiter(text).unzip();
    let skipped = skipped.unwrap_or(0);
    let samples = Samples::new(&text[skipped..], delimiter.or(announced), reading);

    let is_filler = |byte: &u8| byte.is_ascii_whitespace() || DELIMITERS.contains(byte);
    if text[skipped..].iter().all(is_filler) {
        let layout = samples.whole.layout(0, usize::MAX);
        let empty = Table::new(layout, text.len());
        return Ok(text.ends_with(b"\n").then_some(empty));
    }
    if samples.split.iter().chain([&samples.whole]).all(|sample| sample.rows.is_empty()) {
        return Ok(None);
    }

    let mut table = samples.find(column).map_err(|why| InputProblem { at: skipped, why })?;
    table.rows_start += skipped;
    for layout in &mut table.layouts {
        layout.is_data_only = reading.is_data_only;
    }
    Ok(Some(table))
}

/// Reads a first line such as `sep=;`, which tells Excel the delimiter. Returns the delimiter and
/// the length of the line.
fn announced_delimiter(text: &[u8]) -> Option<(u8, usize)> {
    let length = memchr::memchr(b'\n', text)? + 1;
    match text[..length].strip_prefix(b"sep=")? {
        [delimiter, b'\n'] | [delimiter, b'\r', b'\n'] => Some((*delimiter, length)),
        _ => None,
    }
}

impl<'a> Samples<'a> {
    fn new(text: &'a [u8], delimiter: Option<u8>, reading: &Reading) -> Self {
        let is_data_only = reading.is_data_only;
        let has_quotes = reading.has_quotes != Some(false);
        let mut split = dialect::samples(text, delimiter, has_quotes);
        split.sort_by_cached_key(|sample| std::cmp::Reverse(sample.rating()));
        let whole = Sample::new(text, NO_DELIMITER, has_quotes);
        Self { text, is_delimiter_given: delimiter.is_some(), is_data_only, split, whole }
    }

    fn find(&self, column: &Column) -> Result<Table, String> {
        match column {
            Column::Name(name) => self.by_name(name.trim()),
            Column::Number(number) => self.by_number(*number, Some(false)),
            Column::NameOrNumber { digits, has_header } => self.by_digits(digits, *has_header),
            Column::Several { columns, name } => self.by_list(columns, name.as_deref()),
        }
    }

    fn by_list(&self, columns: &[Column], name: Option<&str>) -> Result<Table, String> {
        let mut tables = columns.iter().map(|column| self.find(column));
        let first = tables.next().unwrap_or_else(|| Err("no column was given".to_owned()));
        let joined = first.and_then(|first| tables.try_fold(first, |all, next| all.join(next?)));

        // Prefer to read a header line `a,b` as two columns, rather than as one column named `a,b`.
        let names_one_column = |name: &&str| {
            let is_whole_line = |header: Header| header.sample.syntax.delimiter == NO_DELIMITER;
            self.header(name).is_some_and(|header| joined.is_err() || !is_whole_line(header))
        };
        name.map(str::trim).filter(names_one_column).map_or(joined, |name| self.by_name(name))
    }

    fn by_name(&self, name: &str) -> Result<Table, String> {
        let Some(header) = self.header(name) else {
            if matches!(self.text.trim_ascii_start(), [b'{' | b'[', ..]) {
                return Err(format!(
                    "no column is named `{name}`; if it is JSON, give --json {name}"
                ));
            }
            return Err(format!(
                "no column is named `{name}` in the first row, `{}`; a table without a header \
                 needs the column's number, and an unusual delimiter needs --delimiter",
                self.first_row()
            ));
        };
        let mut table = self.table_of(&header);

        let cells: Vec<_> = header.row().cells().collect();
        if cells.iter().filter(|cell| **cell == cells[header.column]).count() > 1 {
            let number = header.column + 1;
            table.warnings.push(format!(
                "several columns are named `{name}`, and column {number} was counted; \
                 --csv NUMBER --header counts another"
            ));
        }

        let is_single_column = header.sample.syntax.delimiter == NO_DELIMITER;
        let splits_rows_below =
            |sample: &&Sample| sample.fitting_rows().count() * 2 >= sample.rows.len();
        if let Some(other) = self.split.iter().find(splits_rows_below).filter(|_| is_single_column)
        {
            table.warnings.push(format!(
                "its header has one column, so whole lines were counted, although they contain `{}`",
                other.syntax.delimiter.escape_ascii()
            ));
        }
        Ok(table)
    }

    /// The header row that contains `name`. A row with several columns is preferred to a line that
    /// contains only the name, because that line may be a title.
    fn header(&self, name: &str) -> Option<Header<'_>> {
        let headers = self.split.iter().filter_map(|sample| Header::find(sample, name));
        let headers = headers.filter(|header| self.is_delimiter_given || header.width() > 1);
        headers.min_by_key(|header| header.row().start).or_else(|| Header::find(&self.whole, name))
    }

    fn by_digits(&self, digits: &str, has_header: bool) -> Result<Table, String> {
        let number = digits.parse().unwrap_or(usize::MAX);
        let header = self.header(digits).filter(Header::is_first_row_of_table);
        let Some(header) = header else {
            return self.by_number(number, has_header.then_some(true));
        };

        let is_also_a_number = (1..=header.width()).contains(&number);
        if has_header || !is_also_a_number {
            return self.by_name(digits);
        }

        let (mut table, warning) = if header.looks_like_data(number) {
            let warning = format!(
                "`{digits}` was read as the number of a column, although the first row has it, \
                 too; --header treats it as a name, and --no-header confirms the number"
            );
            (self.by_number(number, Some(false))?, warning)
        } else {
            let warning = format!(
                "`{digits}` was read as the name of column {}, since the first row has it; \
                 --header confirms that, and --no-header treats it as a number",
                header.column + 1
            );
            (self.table_of(&header), warning)
        };
        table.warnings.push(warning);
        Ok(table)
    }

    /// `has_header` is `None` if the user has not said whether the table has a header.
    fn by_number(&self, number: usize, has_header: Option<bool>) -> Result<Table, String> {
        let doubt = match self.best_sample(number) {
            Choice::Clear(sample) if sample.has_column(number) => {
                return Ok(self.numbered_table(sample, number, has_header));
            }
            Choice::Clear(_) => format!(
                "there is no column {number} in the first row, `{}`; columns count from 1, \
                 and an unusual delimiter needs --delimiter",
                self.first_row()
            ),
            Choice::Tie([first, second]) => format!(
                "two delimiters fit `{}` equally well; add {} or {}",
                self.first_row(),
                delimiter_option(first.syntax.delimiter),
                delimiter_option(second.syntax.delimiter)
            ),
        };

        // If the rows do not determine the delimiter, assume a comma.
        let commas = Sample::new(self.text, b',', self.whole.syntax.has_quotes);
        if self.is_delimiter_given || !commas.has_column(number) {
            return Err(doubt);
        }
        let mut table = self.numbered_table(&commas, number, has_header);
        table.warnings.push(UNCLEAR_DELIMITER.to_owned());
        Ok(table)
    }

    /// The table for counting column `number` of `sample`, which has that column.
    fn numbered_table(&self, sample: &Sample, number: usize, has_header: Option<bool>) -> Table {
        // Detect title rows above the table. Spreadsheets pad a title with delimiters to the table's width, so it looks
        // like a data row with only one filled cell. Such a padded row is taken as a title only if a blank line follows
        // it, or if a table of more than two columns is known to have a header.
        let is_title = |row: &Row, next: &Row| {
            let is_set_apart =
                row.end < next.start || (has_header == Some(true) && sample.width > 2);
            let is_padded_title = row.filled_cells() == 1 && is_set_apart;
            sample.width > 1 && (row.fields.len() == 1 || row.is_comment() || is_padded_title)
        };
        let titles =
            sample.rows.array_windows().take_while(|[row, next]| is_title(row, next)).count();
        let is_table = |rows: &[Row]| rows.iter().all(|row| row.fields.len() == sample.width);
        let has_titles = titles > 0 && is_table(&sample.rows[titles..]);

        let rows = &sample.rows[if has_titles { titles } else { 0 }..];
        let width = if is_table(rows) { sample.width } else { usize::MAX };
        let warning = has_titles.then(|| {
            format!(
                "the lines above the table were not counted; the first is `{}`",
                self.first_row()
            )
        });
        let layout = sample.layout(number - 1, width);
        let mut table = Table::new(layout, rows[0].start);
        table.warnings.extend(warning);

        if has_header == Some(true) {
            self.skip_header(&mut table, rows);
        } else if has_header.is_none() && looks_like_header(&rows[0], &rows[1..]) {
            table.warnings.push(format!(
                "the row `{}` looks like a header, and was counted; --header leaves it out, and \
                 --no-header confirms that it is data",
                excerpt(self.text_of(&rows[0]))
            ));
        }
        table
    }

    fn table_of(&self, header: &Header) -> Table {
        let layout = header.sample.layout(header.column, header.width());
        let mut table = Table::new(layout, 0);
        self.skip_header(&mut table, &header.sample.rows[header.index..]);
        table
    }

    /// Moves the start of `table` below its header, which is the first of `rows`, and records the header so that a
    /// repetition can be recognised. `table` must have exactly one counted column.
    fn skip_header(&self, table: &mut Table, rows: &[Row]) {
        let header = &rows[0];
        table.rows_start = header.end;
        let layout = &mut table.layouts[0];
        let names = NamesMark::new(header, layout.column);
        layout.header = Some(HeaderMark::new(self.text_of(header), names));
        let name = header.cells().nth(layout.column).map(Cow::into_owned);
        let name = name.filter(|name| !name.is_empty() && !self.is_data_only);
        table.column_names = name.map(|name| vec![name]);

        let [_, second, below @ ..] = rows else { return };
        if !continues_header(header, second, below) {
            return;
        }
        if self.is_data_only {
            table.rows_start = second.end;
        } else {
            table.warnings.push(format!(
                "the row `{}` looks like units or a second row of the header, and was counted; \
                 --data-only leaves it out",
                excerpt(self.text_of(second))
            ));
        }
    }

    fn text_of(&self, row: &Row) -> &[u8] {
        &self.text[row.start..row.end]
    }

    fn best_sample(&self, number: usize) -> Choice<'_> {
        // A delimiter other than a comma may occur in only a few rows, as semicolons might in a one-column list. Ignore
        // such a delimiter, unless the user has named it or asks for a column after the first.
        let is_plausible = |sample: &&Sample| {
            self.is_delimiter_given
                || sample.syntax.delimiter == b','
                || sample.is_regular()
                || number > 1
        };
        let mut plausible = self.split.iter().filter(is_plausible);
        let Some(best) = plausible.next() else { return Choice::Clear(&self.whole) };

        match plausible.next().filter(|second| second.rating() == best.rating()) {
            None => Choice::Clear(best),
            Some(second) => Choice::Tie([best, second]),
        }
    }

    fn first_row(&self) -> String {
        let text = self.text.trim_ascii_start();
        excerpt(&text[..memchr::memchr(b'\n', text).unwrap_or(text.len())])
    }
}

impl<'a> Header<'a> {
    /// Finds the header that has `name` among the first rows of `sample`.
    ///
    /// A header has more non-empty cells than any row above it. That distinguishes it from a data
    /// row that happens to contain `name`, and from a title that happens to be `name`.
    fn find(sample: &'a Sample<'a>, name: &str) -> Option<Self> {
        let mut found: Option<Self> = None;
        let mut filled_above = 0;

        for (index, row) in sample.rows.iter().enumerate().take(TITLE_ROWS_MAX + 1) {
            let filled = row.filled_cells();
            if filled > filled_above {
                let column = row
                    .cells()
                    .position(|cell| cell == name)
                    .or_else(|| row.cells().position(|cell| is_same_name(&cell, name)));
                let has_table_width = row.fields.len() == sample.width;
                if let Some(column) = column.filter(|_| found.is_none() || has_table_width) {
                    found = Some(Self { sample, index, column });
                    if has_table_width && filled > 1 {
                        break;
                    }
                }
            }
            if !row.is_comment() {
                filled_above = filled_above.max(filled);
            }
        }
        found
    }

    fn row(&self) -> &Row<'a> {
        &self.sample.rows[self.index]
    }

    fn width(&self) -> usize {
        self.row().fields.len()
    }

    /// Whether this header is the first row of the table. That is the case if every row above it looks like a title, by
    /// having fewer fields or only one filled cell.
    fn is_first_row_of_table(&self) -> bool {
        let is_title = |row: &Row| row.fields.len() < self.width() || row.filled_cells() == 1;
        self.sample.rows[..self.index].iter().all(is_title)
    }

    /// Decides an ambiguous `--csv NUMBER` when a cell of this row equals `number`. Returns `true` if the row is more
    /// likely data, so that `number` is a column position, than a header that has `number` as a column name.
    fn looks_like_data(&self, number: usize) -> bool {
        let cells: Vec<_> = self.row().cells().collect();
        let rows_below = &self.sample.rows[self.index + 1..];
        let below =
            |column: usize| rows_below.iter().filter_map(move |row| row.cells().nth(column));
        let is_number = |cell: &str| cell.parse::<f64>().is_ok();

        // The row is a header if the number stands above a column of words. It is also a header if it has a label
        // followed by consecutive numbers, such as years.
        let stands_above_words =
            below(self.column).any(|cell| !cell.is_empty() && !is_number(&cell));
        let numbers: Vec<u64> = cells.iter().filter_map(|cell| cell.parse().ok()).collect();
        let counts_upwards = numbers.array_windows().all(|&[a, b]| a.checked_add(1) == Some(b));
        if stands_above_words || (numbers.len() > 1 && counts_upwards && !is_number(&cells[0])) {
            return false;
        }

        let has_recurring_word = cells.iter().enumerate().any(|(column, cell)| {
            !cell.is_empty() && !is_number(cell) && below(column).any(|other| other == *cell)
        });
        // If `number` selects the same column as a name and as a position, assume data. Treating the row as a header
        // would change nothing except to drop it from the count.
        self.column + 1 == number || has_recurring_word || is_number(&cells[0])
    }
}
