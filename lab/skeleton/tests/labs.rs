//! Runs the suites on your code. The tests themselves are in `suites/lab/src`.

use labs::versioned;

oarlock_lab::mapreduce_tests!(labs::mr::MapReduce);
oarlock_lab::versioned_tests!(versioned::Server, versioned::Clerk, versioned::Lock);
oarlock_lab::raft_tests!(labs::raft::Raft);
oarlock_lab::kv_tests!(labs::kv::Server, labs::kv::Clerk);
