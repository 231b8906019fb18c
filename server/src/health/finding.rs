//! A finding: one problem, described in a sentence, together with advice on how to fix it.

use serde::{Deserialize, Serialize};

/// The kind of problem. Nodes exchange these names, and alerting rules match on them, so a name must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    DivergedReplica,
    ReplicasDisagree,
    DamagedFile,
    LostMajority,
    NoLeader,
    OwnerlessSlots,
    WritesRefused,
    MaxmemoryReached,
    DiskLimitReached,
    ForeignNode,
    NotAMember,
    DeadNode,
    LostNode,
    LostGroup,
    MissingGroup,
    FullDisk,
    CutOff,
    LaggingMember,
    SlowDisk,
    LongCommand,
    TooLittleMemory,
    StuckChange,
    StuckMove,
    TooFewVoters,
    MissingZone,
    MaxmemoryNear,
    DiskLimitNear,
    CertificateExpired,
    CertificateExpires,
    CertificateLacksHost,
    RenewalRefused,
    ClientsPaused,
    BackupFailed,
    BackupOverdue,
    BackupPlaceFails,
    ArchiveFailed,
    ArchiveFull,
    ArchiveGap,
    /// A finding of a later version.
    #[serde(other)]
    Other,
}

impl Kind {
    /// Whether the finding is about corrupt or diverged data, as opposed to availability.
    pub fn is_damage(self) -> bool {
        matches!(self, Self::DivergedReplica | Self::ReplicasDisagree | Self::DamagedFile)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Some keys cannot be read or cannot be written, a node's clients cannot connect, or a replica's data is wrong.
    Critical,
    /// All keys are served.
    Warning,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: Kind,
    pub severity: Severity,
    /// The node that the finding is about, if it is about one.
    pub node: Option<u64>,
    /// The groups that are affected.
    pub groups: Vec<u64>,
    pub sentence: String,
    /// Advice on how to fix the problem, in full sentences.
    #[serde(rename = "cure")]
    pub fix: String,
    /// The command that `fix` ends with, if there is one to type.
    pub command: Option<String>,
}

impl Finding {
    /// A warning about no particular node or group.
    pub fn new(kind: Kind, sentence: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            kind,
            severity: Severity::Warning,
            node: None,
            groups: Vec::new(),
            sentence: sentence.into(),
            fix: fix.into(),
            command: None,
        }
    }

    /// Whether the finding's node would not serve again after a restart.
    pub(crate) fn prevents_start(&self) -> bool {
        matches!(
            (self.kind, self.severity),
            (Kind::CertificateExpired, Severity::Critical) | (Kind::RenewalRefused, _)
        )
    }

    /// Returns the same finding with a command for the operator to run.
    #[must_use]
    pub fn with_command(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }
}

/// The name that JSON has for a variant without fields.
pub fn name_of(variant: impl Serialize) -> String {
    let json = serde_json::to_value(variant).unwrap_or_default();
    json.as_str().unwrap_or_default().to_owned()
}

/// `text` with a capital as its first letter.
pub fn capitalized(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect()
}
