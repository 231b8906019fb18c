//! Tests of the checker: small example histories, random histories compared with a brute-force checker, and large
//! histories under a time limit.

mod brute_force;
mod cases;
mod large;
mod notation;
mod random;
