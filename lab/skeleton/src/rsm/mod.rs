//! Room for a replicated state machine: the code that all your services on Raft share.
//!
//! Labs 4 and 5 need your server of 3A and 3B three more times, each time with other commands and
//! another state. Move what is the same into this module. No test names it, so its form is yours.
