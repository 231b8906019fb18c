//! All that [`Dialect::Two`](crate::Dialect::Two) does differently. Logs hold its scripts, so a change of a
//! present value must name the old one here.

use super::rules::{LATEST, Numbers, Rules};
use crate::elementary;

pub(super) static RULES: Rules =
    Rules { numbers: Numbers { folded_pow: elementary::system_pow, ..LATEST.numbers }, ..LATEST };
