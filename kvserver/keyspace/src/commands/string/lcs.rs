//! `LCS`: the longest common subsequence of two strings, by dynamic programming.

use crate::commands::prelude::*;

pub(crate) static COMMANDS: &[DataCommand] = &[DataCommand {
    name: "lcs",
    summary: "Compares two values by their longest common subsequence",
    since: "7.0.0",
    group: Group::String,
    arity: AtLeast(3),
    flags: &[ReadOnly],
    keys: Keys::FIRST_TWO,
    key_flags: &[Ro, Access],
    reply_size: ReplySize::Value,
    handler: lcs,
    ..DEFAULTS
}];

/// The maximum number of cells in the dynamic-programming table, which has one cell for each pair of prefixes of the
/// two strings. It is limited because no other command can run while the table is filled.
const CELLS_MAX: usize = 1 << 22;

/// The positions of one common byte in the first and in the second string.
type Match = [usize; 2];

#[derive(Default)]
struct Options {
    /// `LEN`: reply with the length alone.
    length_only: bool,
    /// `IDX`: reply with the ranges that match.
    ranges: bool,
    /// `WITHMATCHLEN`: add the length to each range.
    range_lengths: bool,
    /// `MINMATCHLEN`: leave out shorter ranges.
    range_len_min: usize,
}

/// `LCS key key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]`
fn lcs(context: &mut Context<'_>, mut args: Args<'_>) -> CommandResult {
    let first_key = args.take()?;
    let second_key = args.take()?;
    let options = parse_options(args)?;

    let data = &mut context.data;
    let mut cells: usize = 1;
    for key in [first_key, second_key] {
        let no_string = |_| CommandError::new("The specified keys must contain string values");
        let len = data.get_or_empty(key).map_err(no_string)?.len();
        data.budget.charge(Work::Compare { len })?;
        cells = cells.saturating_mul(len + 1);
    }
    if cells > CELLS_MAX {
        return Err(CommandError::new(format!(
            "String too long for LCS: the product of the lengths exceeds {CELLS_MAX}"
        )));
    }
    data.budget.charge(Work::CompareAll { cells })?;

    let first = data.get_or_empty(first_key)?;
    let matches = longest_common_subsequence(first, data.get_or_empty(second_key)?);
    Ok(if options.length_only {
        Reply::integer(matches.len())
    } else if options.ranges {
        let ranges = matching_ranges(&matches, &options);
        Reply::map([("matches", ranges), ("len", Reply::integer(matches.len()))])
    } else {
        Reply::Bulk(matches.iter().rev().map(|[in_first, _]| first[*in_first]).collect())
    })
}

fn parse_options(mut args: Args<'_>) -> CommandResult<Options> {
    let mut options = Options::default();
    while let Some(option) = args.take_keyword() {
        match option.as_slice() {
            b"LEN" => options.length_only = true,
            b"IDX" => options.ranges = true,
            b"WITHMATCHLEN" => options.range_lengths = true,
            b"MINMATCHLEN" => options.range_len_min = args.take_integer()?.try_into().unwrap_or(0),
            _ => return Err(CommandError::Syntax),
        }
    }

    if options.length_only && options.ranges {
        let message = "If you want both the length and indexes, please just use IDX.";
        return Err(CommandError::new(message));
    }
    Ok(options)
}

/// The reply for `IDX`: each run of adjacent matches, as its first and last position in both strings.
fn matching_ranges(matches: &[Match], options: &Options) -> Reply {
    let runs = matches.chunk_by(|later, earlier| *later == earlier.map(|position| position + 1));
    let describe = |run: &[Match]| {
        let range = |last: usize| {
            Reply::Array(vec![Reply::integer(last + 1 - run.len()), Reply::integer(last)])
        };
        let mut items = Vec::from(run[0].map(range));
        if options.range_lengths {
            items.push(Reply::integer(run.len()));
        }
        Reply::Array(items)
    };
    Reply::Array(runs.filter(|run| run.len() >= options.range_len_min).map(describe).collect())
}

/// The matches that make up a longest common subsequence, from the last to the first.
fn longest_common_subsequence(first: &[u8], second: &[u8]) -> Vec<Match> {
    // The cell in row `i` and column `j` holds the length of the subsequence of `first[..i]` and
    // `second[..j]`. That length is at most the square root of `CELLS_MAX`, so 16 bits hold it.
    let columns = second.len() + 1;
    let cell = |i: usize, j: usize| i * columns + j;
    let mut lengths = vec![0_u16; (first.len() + 1) * columns];
    for (i, byte) in first.iter().enumerate() {
        let (above, row) = lengths[cell(i, 0)..cell(i + 2, 0)].split_at_mut(columns);
        for j in 0..second.len() {
            row[j + 1] = if *byte == second[j] { above[j] + 1 } else { above[j + 1].max(row[j]) };
        }
    }

    // Walk back from the last cell, along the choices that led to it.
    let mut matches = Vec::new();
    let mut i = first.len();
    let mut j = second.len();
    while i > 0 && j > 0 {
        if first[i - 1] == second[j - 1] {
            i -= 1;
            j -= 1;
            matches.push([i, j]);
        } else if lengths[cell(i - 1, j)] > lengths[cell(i, j - 1)] {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    matches
}
