//! All that [`Dialect::Two`](crate::Dialect::Two) does differently from the next dialect. Logs hold its scripts, so
//! nothing here may change.

use super::rules::{Numbers, Rules};
use super::three::THREE;
use crate::elementary;

pub(super) static RULES: Rules =
    Rules { numbers: Numbers { folded_pow: elementary::system_pow, ..THREE.numbers }, ..THREE };
