//! The permissions for the operations of Oarlock's own tools. ACL rules name them like commands.

use oarlock_keyspace::commands::{Flag, Group, Spec};

/// Something that only an administrator may do. Each is in the categories `@admin` and `@dangerous`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdminRight {
    /// `oarlock|member`: to change the members.
    Member,
    /// `oarlock|group`: to add and remove groups.
    Group,
    /// `oarlock|backup`: to take a backup, which has all keys and the hashes of all passwords.
    Backup,
    /// `oarlock|console`: to see the console, which shows names of keys and slow commands.
    Console,
    /// `oarlock|verify`: to make all replicas read their whole data, and compare it.
    Verify,
}

impl AdminRight {
    pub(in crate::resp) const ALL: [Self; 5] =
        [Self::Member, Self::Group, Self::Backup, Self::Console, Self::Verify];

    /// The name in a rule.
    pub fn name(self) -> &'static str {
        match self {
            Self::Member => "oarlock|member",
            Self::Group => "oarlock|group",
            Self::Backup => "oarlock|backup",
            Self::Console => "oarlock|console",
            Self::Verify => "oarlock|verify",
        }
    }

    /// The command table row against which ACL rules are checked.
    pub(in crate::resp) fn row(self) -> Spec<()> {
        Spec {
            name: self.name(),
            group: Group::Server,
            flags: &[Flag::Admin],
            ..Spec::defaults(())
        }
    }
}
