//! The permit that a connection needs before it may use a large share of client memory.

/// Whether a connection holds or awaits a permit, and for what purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::resp) enum Permit {
    None,
    Awaited(Purpose),
    Granted(Purpose),
    /// A large write waits for the eviction of keys.
    Parked,
}

/// What a [`Permit`] is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::resp) enum Purpose {
    /// To read the next part of a long pipeline.
    Pipeline,
    /// To receive the large argument that begins at this offset in the input.
    Argument(u64),
    /// To receive and execute a large write, which may have to wait for the eviction of keys.
    Write,
    /// To repeat reads whose results were large.
    Answers,
    /// To keep large replies until they are sent.
    Replies,
}
