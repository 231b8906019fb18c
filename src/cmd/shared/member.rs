//! Parses a member in a flag.

use oarlock_cli::address::warn;
use oarlock_server::Member;

/// Parses `ID=PEER_ADDR` or `ID=PEER_ADDR/CLIENT_ADDR`, and prints the warnings.
pub(crate) fn parse_member(text: &str) -> Result<Member, String> {
    Member::parse(text, warn)
}
