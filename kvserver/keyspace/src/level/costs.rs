//! The cost of each kind of work that a command does.
//!
//! Costs decide whether a command or script exceeds its limit. So a cost may depend only on numbers that are the same
//! on every replica. For example, it must not depend on whether a key is in the memtable or in a snapshot file.
//!
//! Work that is bounded by the length of the command itself, such as looking up each of its keys, is not charged here,
//! because the length of a request is limited, and a script is charged for each argument.
//! `cargo bench -p oarlock-keyspace --features scripts` compares these costs with measured ones.

/// A kind of work that a command is charged for. All lengths are in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    /// Storing or deleting one key, with `len` new bytes of key and value.
    Write { len: usize },
    /// Storing the expiry index record of a key that has a deadline.
    Deadline { key_len: usize },
    /// Copying bytes of a value for a reply.
    Reply { len: usize },
    /// Copying a value, to write it under another name.
    Duplicate { len: usize },
    /// Changing a value in place, for which it may have to be copied, and padded with zeros.
    Edit { copied: usize, padded: usize },
    /// Changing the expiry of a value of `len` bytes, for which it may have to be copied.
    Expire { len: usize, copied: usize },
    /// Counting or finding bits in a range of a value.
    SearchBits { value_len: usize, range_len: usize },
    /// Combining this many bytes of all sources in `BITOP`.
    CombineBits { len: usize },
    /// One pass over one of the two values of `LCS`.
    Compare { len: usize },
    /// Filling the table of `LCS`.
    CompareAll { cells: usize },
    /// Adding two floating-point numbers that have this many digits together.
    AddFloats { digits: usize },
    /// Parsing a 64-bit floating-point number from a text of this length.
    ParseDouble { len: usize },
    /// Printing a 64-bit floating-point number.
    PrintDouble,
    /// Printing a number with a fixed count of decimals, which may need long arithmetic.
    PrintDecimals,
    /// Converting between geographic coordinates and a score, and computing a distance.
    Locate,
    /// Sorting `count` items, whose keys have `len` bytes together.
    Sort { count: usize, len: usize },
    /// One pass over `count` registers, or runs of registers, of a HyperLogLog.
    Registers { count: usize },
    /// Making the payload of `DUMP` from a value, with its checksum.
    Dump { len: usize },
    /// Appending a string or a number to the payload of a collection.
    EncodeItem { len: usize },
    /// Validating a `RESTORE` payload of `len_max` bytes, or decompressing up to that many bytes.
    Decode { len_max: usize },
    /// Taking a string or a number from a payload.
    DecodeItem,
    /// Taking the value out of a payload that has been decoded.
    Restore { len: usize },
    /// Finding the first key of a scan in every table, and parsing the scan's pattern.
    BeginScan { pattern_len: usize },
    /// Scanning one key. Matching it against the pattern took `comparisons`; the worst case is `comparisons_max`.
    ScanKey { len: usize, comparisons: usize, comparisons_max: usize },
    /// Deleting all keys of a database.
    Flush,
    /// Taking all keys out of two databases.
    Swap { keys: usize, len: usize },
    /// Making a key from a pattern of `SORT`, and finding it.
    FindKey { len: usize },
    /// Building and comparing a key in the tree of a stream's consumer groups. This costs more than in other trees,
    /// because a search first compares eight bytes, and these keys seldom differ in their first eight bytes.
    SearchGroups { len: usize },
    /// Finding a collection, or one of its chunks.
    FindChunk,
    /// Scanning this many elements of one tree node.
    SearchNode { elements: usize },
    /// Taking the next element of a range.
    NextElement,
    /// Searching for a member in a command's own hash table.
    FindSeen { len: usize },
    /// Hashing a field or a member.
    HashField { len: usize },
    /// Keeping one more element, in a tree or in a command's own memory.
    NewElement { len: usize },
    /// Buffering an element until its tree is built, and scanning it again each time a node is split.
    BuildTree { len: usize },
    /// Changing the nodes of a tree from a leaf to the root, and going through the removed elements.
    EditTree { height: usize, removed: usize },
    /// Copying and writing a chunk (a stored tree node) or a collection's value. If `is_kept`, the old version also
    /// stays in memory.
    CopyChunk { len: usize, is_kept: bool },
    /// Remembering a written key, for a rollback and for a migration of its slot.
    KeepKey { len: usize },
    /// Making keyspace notifications, whose channels and texts have this length together.
    Notify { messages: usize, len: usize },
    /// Writing a new chunk, whose elements are charged separately.
    NewChunk,
}

/// The cost of some work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    /// The time, in steps of about 20 ns.
    pub(crate) steps: usize,
    /// The memory that stays allocated until the next snapshot.
    pub(crate) bytes: usize,
}

/// What one `redis.call` of a script has done.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    /// The command's name in the command table; empty if it is not a data command.
    pub(crate) command: &'static str,
    /// The steps of its [`Work`].
    pub(crate) steps: usize,
    /// The total length of the keys and values that it has written or changed.
    pub(crate) written_bytes: usize,
    /// How much of the limit on reply bytes it has used.
    pub(crate) answer_bytes: usize,
}

/// How many bytes, cells, registers or comparisons each kind of loop processes in one step. Filling new memory is
/// slower than copying because of page faults.
const COPIED_BYTES_PER_STEP: usize = 96;
const FILLED_BYTES_PER_STEP: usize = 32;
const SEARCHED_BYTES_PER_STEP: usize = 32;
const CHECKSUMMED_BYTES_PER_STEP: usize = 24;
const DECODED_BYTES_PER_STEP: usize = 12;

const LCS_CELLS_PER_STEP: usize = 10;
const REGISTERS_PER_STEP: usize = 10;
const COMPARISONS_PER_STEP: usize = 6;

/// The steps for writing one key. They cover up to three records: the key's own, and the expiry index records for its
/// old and its new deadline.
const WRITE_STEPS: usize = 70;

/// The memory of a record besides its key and its value: in the memtable, and in the undo log.
const RECORD_BYTES: usize = 256;

/// The memory that the undo log takes for each additional write to the same record.
const REWRITE_BYTES: usize = 96;

const EXPIRE_STEPS: usize = 60;
const REPLY_ITEM_STEPS: usize = 8;
const BEGIN_SCAN_STEPS: usize = 100;
const SCAN_KEY_STEPS: usize = 5;
const FLUSH_STEPS: usize = 10;
const PAYLOAD_ITEM_STEPS: usize = 3;
const FLOAT_STEPS: usize = 200;

/// A number of up to 19 digits is parsed in 64-bit arithmetic. A longer one may need long division.
const QUICK_DOUBLE_BYTES_MAX: usize = 20;
const SLOW_DOUBLE_STEPS: usize = 200;
const STEPS_PER_SLOW_DIGIT: usize = 2;
const PRINT_DOUBLE_STEPS: usize = 5;

const PRINT_DECIMALS_STEPS: usize = 40;
const LOCATE_STEPS: usize = 12;
const FIND_KEY_STEPS: usize = 30;
const SEARCH_GROUPS_STEPS: usize = 50;
/// Besides the memtable, the undo log and the list of written keys each hold a written key.
const KEY_COPIES: usize = 2;

const MESSAGE_STEPS: usize = 15;
const FIND_CHUNK_STEPS: usize = 15;
const SEARCHED_ELEMENTS_PER_STEP: usize = 4;
const EDIT_NODE_STEPS: usize = 10;
const BUILD_TREE_STEPS: usize = 4;
const FIND_SEEN_STEPS: usize = 8;

/// The memory of an element's lengths, and its share of the branches.
const ELEMENT_BYTES: usize = 4;

/// The time to parse and print a number is quadratic in its number of digits.
const SQUARED_DIGITS_PER_STEP: usize = 512;

/// The steps for parsing one byte of a glob pattern. The cost is high because a range such as `[a-z]` sets up to 256
/// bits, one for each byte that it matches.
const STEPS_PER_PATTERN_BYTE: usize = 5;

/// A script is charged a fixed cost for each call, which covers this many steps of the command's work.
const PREPAID_STEPS: usize = 80;

/// The cost of `work` at the highest feature level.
pub(super) fn cost_of(work: Work) -> Cost {
    let time = |steps| Cost { steps, bytes: 0 };
    let memory = |steps, bytes| Cost { steps: steps + bytes / FILLED_BYTES_PER_STEP, bytes };
    match work {
        Work::Write { len } => Cost { bytes: RECORD_BYTES + len, ..memory(WRITE_STEPS, len) },
        Work::Deadline { key_len } => {
            Cost { steps: 0, bytes: RECORD_BYTES + (1 + KEY_COPIES) * key_len }
        }
        Work::Edit { copied, padded } => memory(0, copied + padded),
        Work::Expire { copied, .. } => memory(EXPIRE_STEPS, copied),
        Work::Reply { len } => time(REPLY_ITEM_STEPS + len / COPIED_BYTES_PER_STEP),
        Work::Duplicate { len } | Work::CombineBits { len } | Work::Compare { len } => {
            time(len / COPIED_BYTES_PER_STEP)
        }
        Work::SearchBits { range_len, .. } => time(range_len / SEARCHED_BYTES_PER_STEP),
        Work::CompareAll { cells } => time(cells / LCS_CELLS_PER_STEP),
        Work::AddFloats { digits } => {
            time(FLOAT_STEPS + digits + digits * digits / SQUARED_DIGITS_PER_STEP)
        }
        Work::ParseDouble { len } if len <= QUICK_DOUBLE_BYTES_MAX => Cost::default(),
        Work::ParseDouble { len } => time(SLOW_DOUBLE_STEPS + len * STEPS_PER_SLOW_DIGIT),
        Work::PrintDouble => time(PRINT_DOUBLE_STEPS),
        Work::PrintDecimals => time(PRINT_DECIMALS_STEPS),
        Work::Locate => time(LOCATE_STEPS),
        Work::Sort { count, len } => {
            let rounds = count.checked_ilog2().unwrap_or(0) as usize;
            time(rounds * (count + len / COPIED_BYTES_PER_STEP))
        }
        Work::Registers { count } => time(count / REGISTERS_PER_STEP),
        Work::Dump { len } => time(len / CHECKSUMMED_BYTES_PER_STEP),
        Work::Decode { len_max } => time(len_max / DECODED_BYTES_PER_STEP),
        Work::EncodeItem { len } => time(PAYLOAD_ITEM_STEPS + len / FILLED_BYTES_PER_STEP),
        Work::DecodeItem => time(PAYLOAD_ITEM_STEPS),
        Work::Restore { .. } => Cost::default(),
        Work::BeginScan { pattern_len } => {
            time(BEGIN_SCAN_STEPS + pattern_len * STEPS_PER_PATTERN_BYTE)
        }
        Work::ScanKey { len, comparisons, .. } => {
            time(SCAN_KEY_STEPS + len / COPIED_BYTES_PER_STEP + comparisons / COMPARISONS_PER_STEP)
        }
        Work::Flush => time(FLUSH_STEPS),
        Work::Swap { keys, len } => time(keys * WRITE_STEPS + len / COPIED_BYTES_PER_STEP),
        Work::FindKey { len } => time(FIND_KEY_STEPS + len / DECODED_BYTES_PER_STEP),
        Work::SearchGroups { len } => time(SEARCH_GROUPS_STEPS + len / SEARCHED_BYTES_PER_STEP),
        Work::FindChunk => time(FIND_CHUNK_STEPS),
        Work::SearchNode { elements } => time(1 + elements / SEARCHED_ELEMENTS_PER_STEP),
        Work::NextElement => time(1),
        Work::FindSeen { len } => time(FIND_SEEN_STEPS + len / CHECKSUMMED_BYTES_PER_STEP),
        Work::HashField { len } => time(2 + len / CHECKSUMMED_BYTES_PER_STEP),
        Work::NewElement { len } => memory(2, ELEMENT_BYTES + len),
        Work::BuildTree { len } => memory(BUILD_TREE_STEPS, ELEMENT_BYTES + len),
        Work::EditTree { height, removed } => {
            time((height + 1) * EDIT_NODE_STEPS + removed / SEARCHED_ELEMENTS_PER_STEP)
        }
        Work::CopyChunk { len, is_kept } => Cost {
            steps: WRITE_STEPS + len / COPIED_BYTES_PER_STEP,
            bytes: if is_kept { RECORD_BYTES + len } else { REWRITE_BYTES },
        },
        Work::KeepKey { len } => memory(0, KEY_COPIES * len),
        Work::Notify { messages, len } => {
            memory(messages * MESSAGE_STEPS, messages * RECORD_BYTES + len)
        }
        Work::NewChunk => Cost { bytes: RECORD_BYTES, ..time(2 * WRITE_STEPS) },
    }
}

/// The steps that a script is charged for a call, in addition to the fixed cost of the call and of its arguments.
pub(super) fn steps_of(call: Call) -> usize {
    /// The rate at which feature level 1 charged a script for the bytes that it wrote. The charge for `MSET` is capped
    /// at this rate, so that a script that stayed within its step limit at level 1 still does.
    const WRITTEN_BYTES_PER_STEP: usize = 4;

    let steps = steps_beyond_prepaid(call);
    match call.command {
        "mset" | "msetnx" => steps.min(call.written_bytes / WRITTEN_BYTES_PER_STEP),
        _ => steps,
    }
}

pub(super) fn steps_beyond_prepaid(call: Call) -> usize {
    call.steps.saturating_sub(PREPAID_STEPS)
}

#[cfg(test)]
mod tests;
