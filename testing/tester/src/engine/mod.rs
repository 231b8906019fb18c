//! Virtual time, the faulty network and random draws. Oarlock's own simulations run on them too.

pub mod network;
pub mod queue;
pub mod random;
