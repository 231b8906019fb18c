//! Checks during the measurement that no read returns a stale value.
//!
//! Every value contains its key and the sequence number of its write. A read is *stale* if it returns write A, although
//! a write B began after A was acknowledged, and B was acknowledged before the read was sent. This is the part of
//! linearizability that can be checked cheaply and online.

use std::collections::VecDeque;
use std::io::Write as _;
use std::time::Instant;

use super::workload::key_name;

/// The number of answered writes that are remembered for each key.
const WRITES_KEPT: usize = 64;

/// One write.
#[derive(Clone, Copy, Debug)]
struct Write {
    number: u64,
    sent: Instant,
    /// `None` while the write is in flight, or if its answer was lost.
    answered: Option<Instant>,
}

#[derive(Clone, Debug, Default)]
struct KeyHistory {
    /// The key's recent writes, oldest first.
    writes: VecDeque<Write>,
    /// The latest send time among the key's acknowledged writes. A write that was acknowledged before this time has
    /// been overwritten.
    settled: Option<Instant>,
    /// The latest acknowledgement time among the writes that were dropped from `writes`.
    forgotten_until: Option<Instant>,
}

/// The recent writes of all keys.
pub(super) struct Checker {
    /// Empty if the workload has no reads.
    keys: Vec<KeyHistory>,
    next: u64,
    /// A reusable buffer for the value of a write. Only its first `HEAD_BYTES` bytes change from one write to the next.
    value: Vec<u8>,
}

/// The length of a value's head: the write's number in hexadecimal, a space, the key, a space.
const HEAD_BYTES: usize = 16 + 1 + 14 + 1;
/// The byte that fills a value after its head.
const FILLER: u8 = b'.';

impl Checker {
    /// Creates a checker for `keys` keys. `is_read` says whether the workload has reads. If it has none, the checker
    /// only numbers the writes, and keeps no history.
    pub(super) fn new(keys: usize, value_bytes: usize, is_read: bool) -> Self {
        let keys = if is_read { keys } else { 0 };
        Self { keys: vec![KeyHistory::default(); keys], next: 1, value: vec![FILLER; value_bytes] }
    }

    /// Builds the value for write `number` of `key`.
    pub(super) fn value(&mut self, number: u64, key: &[u8]) -> &[u8] {
        let mut head = &mut self.value[..HEAD_BYTES];
        write!(head, "{number:016x} ").expect("there is room");
        head[..key.len()].copy_from_slice(key);
        head[key.len()..].copy_from_slice(b" ");
        &self.value
    }

    /// Notes that a write is sent, and returns its number.
    pub(super) fn begin(&mut self, key: usize, now: Instant) -> u64 {
        let number = self.next;
        self.next += 1;

        let Some(KeyHistory { writes, forgotten_until, .. }) = self.keys.get_mut(key) else {
            return number;
        };
        writes.push_back(Write { number, sent: now, answered: None });
        while writes.len() > WRITES_KEPT && writes[0].answered.is_some() {
            *forgotten_until = (*forgotten_until).max(writes[0].answered);
            writes.pop_front();
        }
        number
    }

    /// Notes that write `number` was answered.
    pub(super) fn answered(&mut self, key: usize, number: u64, now: Instant) {
        let Some(history) = self.keys.get_mut(key) else { return };
        if let Some(write) = history.writes.iter_mut().find(|write| write.number == number) {
            write.answered = Some(now);
            history.settled = history.settled.max(Some(write.sent));
        }
    }

    /// The latest send time among the acknowledged writes of `key`. Call this when a read is sent, and pass the result
    /// to [`check`](Self::check) together with the read's reply.
    pub(super) fn settled(&self, key: usize) -> Option<Instant> {
        self.keys[key].settled
    }

    /// Checks that the `value` that a read of `key` returned is not stale. `settled` is what the method `settled`
    /// returned when the read was sent.
    pub(super) fn check(
        &self,
        key: usize,
        settled: Option<Instant>,
        value: Option<&[u8]>,
    ) -> Result<(), String> {
        let key_name = key_name(key);
        let name = key_name.escape_ascii();
        let Some(value) = value else {
            return match settled {
                Some(_) => Err(format!("{name}: nothing, though a write had been answered")),
                None => Ok(()),
            };
        };

        let Some(number) = self.number_in(value, &key_name) else {
            let shown = String::from_utf8_lossy(&value[..value.len().min(48)]);
            // Until a write of this run is answered, the key may hold a value of an earlier run.
            return match settled {
                None => Ok(()),
                Some(_) => {
                    Err(format!("{name}: {} bytes that were never written: {shown}", value.len()))
                }
            };
        };

        let KeyHistory { writes, forgotten_until, .. } = &self.keys[key];
        let is_stale = match writes.iter().find(|write| write.number == number) {
            Some(write) => write.answered.zip(settled).is_some_and(|(end, settled)| end < settled),
            None if number >= self.next => settled.is_some(),
            // The write is no longer remembered. That alone does not make the read stale, because many writes may
            // complete while its reply is in transit.
            None => *forgotten_until < settled,
        };
        if is_stale { Err(format!("{name}: write {number}, which is too old")) } else { Ok(()) }
    }

    /// The number of the write that produced `value`. `None` if the value is damaged, or of another
    /// key.
    fn number_in(&self, value: &[u8], key: &[u8]) -> Option<u64> {
        let (head, rest) = value.split_at_checked(HEAD_BYTES)?;
        let (number, name) = head.split_at(16);
        let name = name.strip_prefix(b" ")?.strip_suffix(b" ")?;
        if name != key || rest != &self.value[HEAD_BYTES..] {
            return None;
        }
        u64::from_str_radix(std::str::from_utf8(number).ok()?, 16).ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const BYTES: usize = 64;

    fn checker() -> Checker {
        Checker::new(1, BYTES, true)
    }

    fn value(number: u64, key: usize) -> Vec<u8> {
        checker().value(number, &key_name(key)).to_vec()
    }

    fn value_of(number: u64) -> Vec<u8> {
        value(number, 0)
    }

    #[test]
    fn a_write_that_was_overwritten_before_the_read_is_too_old() {
        let mut checker = checker();
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(checker.check(0, checker.settled(0), None), Ok(()));
        assert_eq!(checker.begin(0, at(1)), 1);
        let before = checker.settled(0);
        checker.answered(0, 1, at(2));
        assert!(checker.check(0, checker.settled(0), None).is_err());
        let between = checker.settled(0);
        assert_eq!(checker.begin(0, at(3)), 2);
        assert_eq!(checker.begin(0, at(3)), 3);
        checker.answered(0, 2, at(5));
        let after = checker.settled(0);
        // The first had ended before the second began.
        assert!(checker.check(0, after, Some(&value_of(1))).is_err());
        assert_eq!(checker.check(0, between, Some(&value_of(1))), Ok(()));
        assert_eq!(checker.check(0, before, None), Ok(()));
        // The second and third were under way together, the third still is.
        for number in [2, 3] {
            assert_eq!(checker.check(0, after, Some(&value_of(number))), Ok(()));
        }
        checker.answered(0, 3, at(6));
        assert_eq!(checker.check(0, checker.settled(0), Some(&value_of(2))), Ok(()));
    }

    #[test]
    fn a_slow_read_may_return_a_write_that_the_checker_no_longer_remembers() {
        let mut checker = checker();
        let start = Instant::now();
        let mut at_first = None;
        for nth in 1..=2 * WRITES_KEPT as u64 {
            let now = start + Duration::from_millis(nth);
            let number = checker.begin(0, now);
            checker.answered(0, number, now);
            at_first = at_first.or(checker.settled(0));
        }
        assert_eq!(checker.check(0, at_first, Some(&value_of(1))), Ok(()));
        assert!(checker.check(0, checker.settled(0), Some(&value_of(1))).is_err());
    }

    #[test]
    fn a_value_that_was_never_written_is_wrong() {
        let mut checker = checker();
        let now = Instant::now();
        let number = checker.begin(0, now);
        checker.answered(0, number, now);
        let settled = checker.settled(0);
        let mut broken = value_of(number);
        broken[60] = b'!';
        let another = value(number, 1);
        for wrong in [&broken[..], &another, &value_of(number)[..63], b"", &value_of(number + 7)] {
            assert!(checker.check(0, settled, Some(wrong)).is_err());
        }
        assert_eq!(checker.check(0, settled, Some(&value_of(number))), Ok(()));
        let shown = String::from_utf8(value_of(26)).unwrap();
        assert_eq!(shown, format!("000000000000001a bench:00000000 {}", ".".repeat(32)));
    }

    #[test]
    fn writes_are_not_remembered_if_the_workload_has_no_reads() {
        let mut checker = Checker::new(1, BYTES, false);
        let now = Instant::now();
        assert_eq!((checker.begin(0, now), checker.begin(0, now)), (1, 2));
        checker.answered(0, 1, now);
        assert!(checker.keys.is_empty());
    }
}
