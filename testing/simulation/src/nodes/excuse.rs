//! [`Excuse`]: the exceptions that `docs/guarantees.md` makes to its guarantees.
//!
//! Every check runs in every mix of features. If one feature may legitimately make the check of
//! another fail, that check names the excuse. A failure that the page does not list as an exception
//! is a bug in the product.

/// A reason for which a check may fail without a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excuse {
    /// Time bounds do not apply on congested links. In a healthy cluster, this does not excuse an
    /// error.
    SlowNetwork,
    /// All clients of a group wait for a long command. In a healthy cluster, this does not excuse
    /// an error either.
    LongCommand,
    Maxmemory,
    Eviction,
    /// A node's memory is too small for its clients' values.
    Overload,
    TakenPermission,
    KilledClient,
    /// The disks of a majority are full.
    FullDisks,
}

impl Excuse {
    /// The text in `docs/guarantees.md` that states this exception.
    pub(super) fn quote(self) -> &'static str {
        match self {
            Self::SlowNetwork => "messages may be lost, delayed, repeated and reordered",
            Self::LongCommand => "no other command runs within it",
            Self::Maxmemory => "above `maxmemory` and on full disks, [writes are refused]",
            Self::Eviction => "Even a `volatile-` policy may take a lock",
            Self::Overload => "a node that gets more work than its memory can hold",
            Self::TakenPermission => "A right that was taken away gives no access to data",
            Self::KilledClient => "A killed client writes no more",
            Self::FullDisks => {
                "While full disks make the group answer writes with `MISCONF`, reads go on"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Excuse::*;

    #[test]
    fn every_excuse_is_quoted_from_the_guarantees_page() {
        let page = include_str!("../../../../docs/guarantees.md");
        let all = [
            SlowNetwork,
            LongCommand,
            Maxmemory,
            Eviction,
            Overload,
            TakenPermission,
            KilledClient,
            FullDisks,
        ];
        for excuse in all {
            assert!(page.contains(excuse.quote()), "{excuse:?}");
        }
    }
}
