//! How the server of an end receives its dials.

/// What the latest dial of an [`End`](crate::End) has found at its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reception {
    /// The intended node is not there.
    Absent,
    /// A process may listen, and has not answered yet. A node that reads its directory is such a process.
    Pending,
    /// The node has accepted the dial.
    Accepted,
    /// A node of another cluster has refused the dial.
    OtherCluster,
    /// A node has refused the dial, because the two do not have the same secret.
    OtherSecret,
    /// A node has refused the dial, because it has another id or speaks another version.
    OtherNode,
}

/// Is told of an end's [`Reception`], until it returns false. It must not block, except on a short lock.
pub type ReceptionWatcher = Box<dyn Fn(Reception) -> bool + Send>;
