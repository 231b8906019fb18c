//! Scenes of the sharded services.

mod arrivals;
mod theatre;

pub use arrivals::*;
pub use theatre::ShardTheatre;
