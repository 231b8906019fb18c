//! Sends an explanatory error to a client that sends plaintext to a TLS-only address.
//!
//! Each of the client's first commands gets the error. A single error is not enough: some libraries
//! begin with commands whose errors they ignore, and would then report only that the connection was
//! closed.

use oarlock_rpc::tcp::TLS_REQUIRED;

use crate::resp::parse::{ParseLimits, Parser};

/// The connection is closed after this many errors, or this many bytes from the client.
const ERRORS_MAX: usize = 16;
const RECEIVED_BYTES_MAX: u64 = 2 << 10;

pub(in crate::resp) struct PlaintextRefusal {
    parser: Parser,
    commands: usize,
    errors: usize,
}

impl PlaintextRefusal {
    pub(in crate::resp) fn new() -> Self {
        Self { parser: Parser::new(ParseLimits::UNAUTHENTICATED), commands: 0, errors: 0 }
    }

    /// Appends the errors for `received` to `out`. Returns whether to wait for further commands.
    pub(in crate::resp) fn answer(&mut self, received: &[u8], out: &mut Vec<u8>) -> bool {
        self.parser.feed(&received[..received.len().min(RECEIVED_BYTES_MAX as usize)]);
        let is_well_formed = loop {
            match self.parser.next() {
                Ok(Some(_)) => self.commands += 1,
                other => break other.is_ok(),
            }
        };

        // Send at least one error, even if no command was parsed. Oarlock's own tools open with a
        // message that is not a Redis command, and they must get the error too.
        let due = self.commands.clamp(1, ERRORS_MAX);
        out.extend(TLS_REQUIRED.repeat(due - self.errors).bytes());
        self.errors = due;
        is_well_formed && due < ERRORS_MAX && self.parser.fed() < RECEIVED_BYTES_MAX
    }
}
