//! The opcodes that begin the records of an RDB file other than keys.

/// In Valkey, a slot that is being migrated to this server. Redis uses the same number for modules' metadata on keys.
pub(super) const SLOT_IMPORT: u8 = 243;
pub(super) const SLOT_SIZES: u8 = 244;
pub(super) const FUNCTIONS: u8 = crate::rdb::format::LIBRARY;
pub(super) const MODULE_DATA: u8 = 247;
pub(super) const IDLE_TIME: u8 = 248;
pub(super) const FREQUENCY: u8 = 249;
pub(super) const PROPERTY: u8 = 250;
pub(super) const DATABASE_SIZES: u8 = 251;
pub(super) const EXPIRY_MILLIS: u8 = 252;
pub(super) const EXPIRY_SECONDS: u8 = 253;
pub(super) const SELECT: u8 = 254;
pub(super) const END: u8 = 255;
