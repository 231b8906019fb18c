//! Scenes of the sharded services.

mod arrivals;
mod deposed_leaders;
mod repeated_requests;
mod stale_clerks;
mod stalled_movers;
mod theatre;

pub use arrivals::*;
pub use deposed_leaders::*;
pub use repeated_requests::*;
pub use stale_clerks::*;
pub use stalled_movers::*;
pub use theatre::ShardTheatre;
