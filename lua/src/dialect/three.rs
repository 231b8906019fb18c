//! How [`Dialect::Three`](crate::Dialect::Three) differs from the newest dialect.
//!
//! Existing logs contain scripts of this dialect. If you change a value in `rules.rs`, add its old
//! value here.

use super::rules::{LATEST, Prices, Rules};

pub(super) static RULES: Rules = THREE;

pub(super) const THREE: Rules = Rules {
    has_names_of_valkey: false,
    prices: Prices { string_argument: 30, ..LATEST.prices },
    ..LATEST
};
