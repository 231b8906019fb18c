//! The quick set of the model checker.

use oarlock_model_checker::{check, scenarios};

#[test]
fn no_order_of_events_in_the_quick_set_violates_an_invariant() {
    for scenario in scenarios::quick() {
        if let Err(failure) = check(&scenario, |_| {}) {
            panic!("scenario {} fails:\n{failure}", scenario.name);
        }
    }
}
