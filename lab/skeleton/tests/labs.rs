//! Runs the suites on your code. The tests themselves are in `suites/lab/src`.

use labs::{shardctrler, shardgrp, shardkv, versioned};

oarlock_lab::mapreduce_tests!(labs::mr::MapReduce);
oarlock_lab::versioned_tests!(versioned::Server, versioned::Clerk, versioned::Lock);
oarlock_lab::raft_tests!(labs::raft::Raft);
oarlock_lab::kv_tests!(labs::kv::Server, labs::kv::Clerk);
oarlock_lab::shard_tests!(shardctrler::Server, shardctrler::Clerk, shardkv::Server, shardkv::Clerk);
oarlock_lab::stored_shard_tests!(
    versioned::Server,
    shardgrp::Controller,
    shardgrp::Server,
    shardgrp::Clerk
);
oarlock_lab::rsm_tests!(labs::rsm::Replica<_>, labs::rsmkv::Server, labs::rsmkv::Clerk);

// Accepts filters in the course's spelling, such as `cargo test 2A`.
oarlock_lab::course_filters!();
