//! The controller in its two forms, with one migrator: a replicated service (`machine`, `server`, `clerk`), as in the labs
//! until 2024, and a library whose state lies in a key-value store (`stored`), as since 2025.

pub(crate) mod clerk;
pub(crate) mod machine;
pub(crate) mod server;
pub(crate) mod stored;
