//! How [`Dialect::Two`](crate::Dialect::Two) differs from the next dialect. Existing logs contain
//! scripts of this dialect, so nothing here may change.

use super::rules::{Numbers, Rules};
use super::three::THREE;
use crate::elementary;

pub(super) static RULES: Rules =
    Rules { numbers: Numbers { folded_pow: elementary::system_pow, ..THREE.numbers }, ..THREE };
