//! The threads of a node, which act by the shipped rules alone, and the clients and the administrator.

mod administrator;
mod clients;
mod migrator;
mod supervisor;
mod surveyor;
