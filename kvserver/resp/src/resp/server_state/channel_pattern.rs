//! A pattern of `PSUBSCRIBE`. Matching it costs *work*, which is counted in comparisons of two bytes.

use oarlock_keyspace::Bytes;
use oarlock_keyspace::glob::Pattern;

/// About how much memory a pattern takes for each of its bytes.
pub(super) const PATTERN_BYTE_BYTES: usize = 32;

pub(super) struct ChannelPattern {
    pattern: Pattern,
    /// Every channel that matches the pattern ends with these bytes. Testing them first saves a search.
    suffix: Bytes,
}

impl ChannelPattern {
    pub(super) fn new(pattern: &[u8]) -> Self {
        Self { pattern: Pattern::new(pattern), suffix: literal_suffix(pattern).into() }
    }

    /// Whether the pattern matches `channel`. Takes the comparisons from `work`.
    pub(super) fn matches(&self, channel: &[u8], work: &mut usize) -> bool {
        *work = work.saturating_sub(1);
        if !channel.ends_with(&self.suffix) {
            return false;
        }
        let (is_match, comparisons) = self.pattern.compare(channel);
        *work = work.saturating_sub(comparisons);
        is_match
    }
}

/// Adds up the subscribers of the `patterns` that match `channel`. Once `work` is used up, further patterns
/// are left out.
pub(super) fn count_matches<'a>(
    patterns: impl Iterator<Item = (&'a ChannelPattern, usize)>,
    channel: &[u8],
    work: &mut usize,
) -> usize {
    let mut count = 0;
    for (pattern, subscribers) in patterns {
        if *work == 0 {
            break;
        }
        if pattern.matches(channel, work) {
            count += subscribers;
        }
    }
    count
}

/// The plain bytes with which `pattern` ends.
fn literal_suffix(pattern: &[u8]) -> &[u8] {
    // A class without its `]` reaches to the end.
    if pattern.contains(&b'[') {
        return &[];
    }
    pattern.rsplit(|byte| b"*?\\".contains(byte)).next().unwrap_or_default()
}
