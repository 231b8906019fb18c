//! Tests against mock servers on loopback. Each test supplies its own environment variables, and gives every service
//! that it uses a loopback address.

mod connections;
mod credentials;
mod mock;
mod providers;
