//! The commands on parts of strings.

use std::ops::Range;

use crate::bytes::Bytes;
use crate::commands::call::{Call, Replied};
use crate::commands::plan::{SYNTAX, integer};
use crate::reply::Reply;

/// The most that the lengths of the two values of `LCS` may be when multiplied: other commands wait meanwhile.
const LCS_CELLS_MAX: usize = 1 << 22;

/// The items from `first` to `last` of `len`. Negative numbers count from the end.
pub(super) fn range(first: i64, last: i64, len: usize) -> Range<usize> {
    let at = |n: i64| {
        let distance = usize::try_from(n.unsigned_abs()).unwrap_or(usize::MAX);
        if n < 0 { len.saturating_sub(distance) } else { distance.min(len) }
    };
    at(first)..(at(last) + 1).clamp(at(first), len)
}

/// `GETRANGE key first last`.
pub(crate) fn getrange(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let (first, last) = (integer(&words[2])?, integer(&words[3])?);
    let is_reversed = last < first && first < 0;
    let value = call.data.get(&words[1]).filter(|_| !is_reversed).unwrap_or_default();
    let range = range(first, last, value.len());
    call.data.budget.spend(range.len())?;
    Ok(Reply::bulk(&call.data.get(&words[1]).unwrap_or_default()[range]))
}

/// `SETRANGE key offset bytes`.
pub(crate) fn setrange(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let at = usize::try_from(integer(&words[2])?).map_err(|_| "ERR offset is out of range")?;
    let (key, new) = (&words[1], &words[3]);
    if !new.is_empty() {
        let end = at.saturating_add(new.len());
        call.data.edit(key, end, |bytes| bytes[at..end].copy_from_slice(new))?;
    }
    Ok(Reply::count(call.data.get(key).map_or(0, <[u8]>::len)))
}

/// `LCS key key [LEN] [IDX] [MINMATCHLEN n] [WITHMATCHLEN]`.
pub(crate) fn lcs(call: &mut Call<'_>, words: &[Bytes]) -> Replied {
    let (mut only_len, mut indexes, mut with_len, mut len_min) = (false, false, false, 0);
    let mut options = words[3..].iter();
    while let Some(option) = options.next() {
        match option.to_ascii_uppercase().as_slice() {
            b"LEN" => only_len = true,
            b"IDX" => indexes = true,
            b"WITHMATCHLEN" => with_len = true,
            b"MINMATCHLEN" => {
                len_min = integer(options.next().ok_or(SYNTAX)?)?.try_into().unwrap_or(0);
            }
            _ => return Err(SYNTAX.into()),
        }
    }
    if only_len && indexes {
        return Err("ERR If you want both the length and indexes, please just use IDX.".into());
    }
    let cells =
        (call.data.work_on(&words[1])? + 1).saturating_mul(call.data.work_on(&words[2])? + 1);
    if cells > LCS_CELLS_MAX {
        return Err(format!(
            "ERR String too long for LCS: the product of the lengths exceeds {LCS_CELLS_MAX}"
        ));
    }
    call.data.budget.work(cells)?;
    let [a, b] = [1, 2].map(|n| call.data.get(&words[n]).unwrap_or_default());
    let pairs = common(a, b);
    if only_len {
        return Ok(Reply::count(pairs.len()));
    }
    if !indexes {
        return Ok(Reply::Bulk(pairs.iter().rev().map(|[i, _]| a[*i]).collect()));
    }
    let runs = pairs.chunk_by(|later, earlier| *later == earlier.map(|at| at + 1));
    let matches = runs.filter(|run| run.len() >= len_min).map(|run| {
        let spans =
            run[0].map(|last| Reply::Array([last + 1 - run.len(), last].map(Reply::count).into()));
        Reply::Array(spans.into_iter().chain(with_len.then(|| Reply::count(run.len()))).collect())
    });
    Ok(Reply::map([
        ("matches", Reply::Array(matches.collect())),
        ("len", Reply::count(pairs.len())),
    ]))
}

/// Where in `a` and `b` the bytes of a longest common subsequence are, the last one first.
fn common(a: &[u8], b: &[u8]) -> Vec<[usize; 2]> {
    // The length of the subsequence for each pair of prefixes: no more than the root of the number of cells.
    let mut lens = vec![0_u16; (a.len() + 1) * (b.len() + 1)];
    let at = |i: usize, j: usize| i * (b.len() + 1) + j;
    for (i, left) in a.iter().enumerate() {
        let (above, row) = lens[at(i, 0)..at(i + 2, 0)].split_at_mut(b.len() + 1);
        for j in 0..b.len() {
            row[j + 1] = if *left == b[j] { above[j] + 1 } else { above[j + 1].max(row[j]) };
        }
    }
    let (mut i, mut j, mut pairs) = (a.len(), b.len(), Vec::new());
    while i > 0 && j > 0 {
        if a[i - 1] == b[j - 1] {
            (i, j) = (i - 1, j - 1);
            pairs.push([i, j]);
        } else if lens[at(i - 1, j)] > lens[at(i, j - 1)] {
            i -= 1;
        } else {
            j -= 1;
        }
    }
    pairs
}
