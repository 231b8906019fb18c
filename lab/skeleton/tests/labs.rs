//! Runs the suites on your code. The tests themselves are in `suites/lab/src`.

oarlock_lab::raft_tests!(labs::raft::Raft);
oarlock_lab::kv_tests!(labs::kv::Server, labs::kv::Clerk);
