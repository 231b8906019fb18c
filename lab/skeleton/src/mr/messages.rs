//! The messages between a worker and the coordinator. Their fields are yours to choose; an enum
//! gives you several kinds of request.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reply {}
