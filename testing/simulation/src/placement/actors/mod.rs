//! The actors of the simulation: the clients, the administrator, and the threads of a node, whose
//! decisions all come from production code.

mod administrator;
mod clients;
mod migrator;
mod report_collector;
mod supervisor;
