//! All that [`Dialect::Three`](crate::Dialect::Three) does differently. Logs hold its scripts, so a change of a
//! present value must name the old one here.

use super::rules::{LATEST, Prices, Rules};

pub(super) static RULES: Rules = THREE;

pub(super) const THREE: Rules = Rules {
    has_names_of_valkey: false,
    prices: Prices { string_argument: 30, ..LATEST.prices },
    ..LATEST
};
