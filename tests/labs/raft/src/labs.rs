//! The suites of the distributed-systems labs (MIT 6.824, spring 2022, and the tests that later years added), run
//! against Oarlock. The tests themselves are in `oarlock-lab`, which students use too.
//!
//! `cargo test --test labs 2a` runs one part, and `cargo test --test labs` all of them. With `-- --nocapture` each test
//! prints the labs' line of figures: seconds, peers, RPCs, bytes, committed entries.
//!
//! This executable lists every lab test, but links only Raft, so that it builds quickly. [`services`] runs the tests
//! that need more in a second executable.
//!
//! | environment variable | effect |
//! |---|---|
//! | `OARLOCK_TIME` | `virtual` (the default, except under `oarlock lab run`) or `real`; lab 1 always uses real time |
//! | `OARLOCK_SEED` | sets the random choices of a test, and in virtual time also the order of its threads |
//! | `OARLOCK_TRACE` | prints events as they happen: `VOTE,LEAD`, or `all` |
//! | `OARLOCK_PERSISTER` | `disk` (the default) or `memory` |
//! | `OARLOCK_CHECK_SECONDS` | how long the linearizability check of a test may take (1) |
//! | `OARLOCK_CHECK_STRICT` | `1`: a check that runs out of time fails the test |
//! | `OARLOCK_RAFT` | what 2A to 2D test: `oarlock` (the default), or `toy`, the answer in `lab/answers` |
//! | `OARLOCK_SERVICE_LABS` | the path of the second executable, which is then not built |
//! | `OARLOCK_MAPREDUCE` | what lab 1's checks test: `oarlock` (the default), or `toy` |

mod course_filters;
mod rafts;
mod rsms;
mod services;
mod traced_end;

use std::env;

use oarlock_lab::harness::{Rafts, Rsms};
use oarlock_lab::run::Test;
use oarlock_lab::simulated;
use oarlock_lab_harness::run_test;

use self::services::forward;

oarlock_lab::mapreduce_suite!(forward);
oarlock_lab::raft_suites!(run_on_raft);
oarlock_lab::kv_suites!(forward);
oarlock_lab::rsm_suite!(run_on_rsm, 4);

mod versioned {
    use crate::services::{forward, forward_concurrently};

    oarlock_lab::versioned_suite!(forward_concurrently);
    oarlock_lab::kvraft_suites!(forward, 4);
}

mod shards {
    use crate::services::{forward, forwarded_tests};

    oarlock_lab::shard_suites!(forward);
    oarlock_lab::stored_shard_suites!(forward);
    forwarded_tests! {
        rejection_after_a_move_4b,
        partial_move_without_the_old_group_4b,
        balanced_configs_5a,
        restart_in_a_copy_5b,
        crash_at_any_step_5c,
    }
}

fn run_on_raft(test: Test<Rafts>) {
    match env::var("OARLOCK_RAFT").as_deref() {
        Ok("oarlock") | Err(_) => run_test(test, rafts::rafts),
        Ok("toy") => test.run(simulated::rafts::<oarlock_lab_answers::raft::Raft>),
        Ok(other) => panic!(
            "OARLOCK_RAFT={other}: there is no such Raft; there are oarlock, toy. To test your \
             own, make a crate with `oarlock lab new`"
        ),
    }
}

fn run_on_rsm(test: Test<Rsms>) {
    run_test(test, rsms::rsms);
}
