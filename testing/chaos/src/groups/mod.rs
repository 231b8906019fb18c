//! Support for rounds with several groups: changes the groups during the faults, and checks that
//! those changes finish.

mod checks;
mod churn;
mod operator;

pub(crate) use checks::{await_healthy_groups, await_replacement, check_healed};
pub(crate) use churn::{churn, place};
pub(crate) use operator::Operator;

/// The fewest replicas with which a group still has a majority after it loses one of them.
pub(crate) const REPLICAS_MIN: usize = 3;
