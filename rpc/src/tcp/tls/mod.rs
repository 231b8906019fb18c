//! TLS 1.2 and 1.3 with rustls: the settings of both sides, made from files in PEM format.
//!
//! | module | job |
//! |---|---|
//! | `certificate` | reads name, dates and purposes of a certificate |
//! | `files` | reads and checks the files, and notices when they change |
//! | `session` | a connection of rustls, and the words for its errors |
//! | `client`, `server` | the settings of each side |

mod certificate;
mod client;
mod files;
mod server;
mod session;

pub use certificate::certificate_end;
pub use client::TlsClient;
pub use files::{TlsFiles, normalized_pem};
pub use server::{ClientCertificates, TlsServer};
