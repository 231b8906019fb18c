//! How [`Dialect::Three`](crate::Dialect::Three) differs from the newest dialect.
//!
//! Existing logs contain scripts of this dialect. If you change a value in `rules.rs`, add its old
//! value here.

use super::rules::{Costs, LATEST, Rules};

pub(super) static RULES: Rules = THREE;

pub(super) const THREE: Rules = Rules {
    has_valkey_names: false,
    costs: Costs { string_argument: 30, ..LATEST.costs },
    ..LATEST
};
