//! The macros that turn the suites into the `#[test]` functions of a crate.

/// The tests of 2A to 2D and the [scenes](crate::scenes), for a type that implements
/// [`LabRaft`](crate::LabRaft): `raft_tests!(labs::raft::Raft);`.
#[macro_export]
macro_rules! raft_tests {
    ($raft:ty) => {
        fn run_raft_test(test: $crate::run::Test<$crate::harness::Rafts>) {
            test.run($crate::simulated::rafts::<$raft>);
        }
        $crate::raft_suites!(run_raft_test);

        fn run_scene(test: $crate::run::Test<$crate::scenes::Theatre>) {
            test.run_in_virtual_time($crate::scenes::Theatre::of::<$raft>);
        }
        $crate::scene_suite!(run_scene);
    };
}

/// The tests and scenes of 3A and 3B, for types that implement [`LabKvServer`](crate::LabKvServer) and
/// [`LabKvClerk`](crate::LabKvClerk): `kv_tests!(labs::kv::Server, labs::kv::Clerk);`.
#[macro_export]
macro_rules! kv_tests {
    ($server:ty, $clerk:ty) => {
        fn run_kv_test(test: $crate::run::Test<$crate::harness::Stores>) {
            test.run($crate::simulated::stores::<$server, $clerk>);
        }
        $crate::kv_suites!(run_kv_test);

        fn run_kv_scene(test: $crate::run::Test<$crate::scenes::kv_scenes::KvTheatre>) {
            test.run_in_virtual_time($crate::scenes::kv_scenes::KvTheatre::of::<$server, $clerk>);
        }
        $crate::suite! { run_kv_scene, kv_scenes in scenes:
            replaced_entry_3a,
            stalls_at_random_3a,
            repeated_entry_3a,
            repeat_after_restart_3b,
            repeat_after_install_3b,
        }
    };
}

/// The tests of lab 2 of 2025, for types that implement
/// [`LabVersionedServer`](crate::LabVersionedServer), [`LabVersionedClerk`](crate::LabVersionedClerk)
/// and [`LabLock`](crate::LabLock): `versioned_tests!(Server, Clerk, Lock);`.
#[macro_export]
macro_rules! versioned_tests {
    ($server:ty, $clerk:ty, $lock:ty) => {
        fn run_versioned_test(test: $crate::run::Test<$crate::harness::Versioned>) {
            test.run($crate::simulated::versioned::<$server, $clerk, $lock>);
        }
        $crate::versioned_suite!(run_versioned_test);
    };
}

/// The tests and scenes of 4A and 4B, for types that implement
/// [`LabControllerServer`](crate::LabControllerServer), [`LabControllerClerk`](crate::LabControllerClerk),
/// [`LabShardServer`](crate::LabShardServer) and [`LabShardClerk`](crate::LabShardClerk), in this order.
#[macro_export]
macro_rules! shard_tests {
    ($controller:ty, $admin:ty, $server:ty, $clerk:ty) => {
        fn run_shard_test(test: $crate::run::Test<$crate::simulated::Shards>) {
            test.run($crate::simulated::shards::<$controller, $admin, $server, $clerk>);
        }
        $crate::shard_suites!(run_shard_test);

        fn run_shard_scene(
            test: $crate::run::Test<$crate::scenes::ShardTheatre<$crate::simulated::Shards>>,
        ) {
            test.run_in_virtual_time(
                $crate::scenes::ShardTheatre::of::<$controller, $admin, $server, $clerk>,
            );
        }
        $crate::suite! { run_shard_scene, shard_scenes in scenes:
            uncommitted_shard_4b,
            idle_new_leader_4b,
            deposed_leader_4a,
            deposed_leader_4b,
            stale_clerk_4b,
            refused_append_4b,
            stalled_mover_4b,
            repeated_entry_4b,
            repeat_after_restart_4b,
        }
    };
}

/// The tests and scenes of 5A to 5C, for types that implement
/// [`LabVersionedServer`](crate::LabVersionedServer), [`LabStoredController`](crate::LabStoredController),
/// [`LabKvServer`](crate::LabKvServer) and [`LabGroupClerk`](crate::LabGroupClerk), in this order.
#[macro_export]
macro_rules! stored_shard_tests {
    ($store:ty, $controller:ty, $server:ty, $clerk:ty) => {
        fn run_stored_shard_test(test: $crate::run::Test<$crate::simulated::StoredShards>) {
            test.run($crate::simulated::stored_shards::<$store, $controller, $server, $clerk>);
        }
        $crate::stored_shard_suites!(run_stored_shard_test);

        fn run_stored_shard_scene(
            test: $crate::run::Test<$crate::scenes::ShardTheatre<$crate::simulated::StoredShards>>,
        ) {
            test.run_in_virtual_time(
                $crate::scenes::ShardTheatre::with_stored_shards::<
                    $store,
                    $controller,
                    $server,
                    $clerk,
                >,
            );
        }
        $crate::suite! { run_stored_shard_scene, stored_shard_scenes in scenes:
            uncommitted_shard_5a,
            deposed_leader_5a,
            stale_clerk_5a,
        }
    };
}

/// The tests of 4A to 4C of 2025, for types that implement [`LabRsm`](crate::LabRsm),
/// [`LabKvServer`](crate::LabKvServer) and [`LabRsmClerk`](crate::LabRsmClerk):
/// `rsm_tests!(Replica<_>, Server, Clerk);`. The tests are named 6A to 6C here, because lab 4 is
/// the sharding lab of the 2022 edition.
#[macro_export]
macro_rules! rsm_tests {
    ($replica:ty, $server:ty, $clerk:ty) => {
        fn run_rsm_test(test: $crate::run::Test<$crate::harness::Rsms>) {
            test.run($crate::simulated::rsms::<$replica>);
        }
        $crate::rsm_suite!(run_rsm_test, 6);

        fn run_kvraft_test(test: $crate::run::Test<$crate::harness::VersionedGroup>) {
            test.run($crate::simulated::versioned_group::<$server, $clerk>);
        }
        $crate::kvraft_suites!(run_kvraft_test, 6);

        fn run_rsm_scene(test: $crate::run::Test<$crate::scenes::rsm_scenes::RsmTheatre>) {
            test.run_in_virtual_time(
                $crate::scenes::rsm_scenes::RsmTheatre::of::<$replica, $server, $clerk>,
            );
        }
        $crate::suite! { run_rsm_scene, rsm_scenes in scenes:
            stalls_at_random_6a,
            refused_puts_6b,
            put_of_a_deposed_leader_6b,
            lagging_replica_6c,
            stalls_at_random_6c,
        }
    };
}

/// The tests of lab 1, for a type that implements [`LabMapReduce`](crate::LabMapReduce):
/// `mapreduce_tests!(labs::mr::MapReduce);`.
#[macro_export]
macro_rules! mapreduce_tests {
    ($mapreduce:ty) => {
        fn run_mapreduce_test(test: $crate::run::Test<$crate::Programs>) {
            test.run_in_processes::<$mapreduce>();
        }
        $crate::mapreduce_suite!(run_mapreduce_test);
    };
}

/// Makes the test executable accept filters in the course's spelling, such as `2A`, `2A|2B` or
/// `TestBasicAgree2B`: `course_filters!();`. Such a filter is an error if it matches no test.
#[macro_export]
macro_rules! course_filters {
    () => {
        $crate::course_filters! {
            aliases: &[],
            hint: Some("Parts 3A to 3D of 2025 are 2A to 2D here, and 4A to 4C of 2025 are 6A to 6C."),
        }
    };
    (aliases: $aliases:expr, hint: $hint:expr $(,)?) => {
        const _: () = {
            extern "C" fn apply() {
                $crate::course_filters::CourseFilters { aliases: $aliases, hint: $hint }.apply();
            }

            #[used]
            #[allow(unsafe_code, reason = "the loader calls this section's functions before `main`")]
            #[cfg_attr(target_os = "macos", unsafe(link_section = "__DATA,__mod_init_func"))]
            #[cfg_attr(not(target_os = "macos"), unsafe(link_section = ".init_array"))]
            static BEFORE_MAIN: extern "C" fn() = apply;
        };
    };
}

/// Declares the tests of lab 1. Each test passes its [`Test`](crate::run::Test) to the function
/// `$run`.
#[macro_export]
macro_rules! mapreduce_suite {
    ($run:ident) => {
        $crate::suite! { $run, mapreduce_1 in suites:
            wc_1,
            indexer_1,
            map_parallel_1,
            reduce_parallel_1,
            job_count_1,
            job_count_2022_1,
            early_exit_1,
            early_exit_2022_1,
            crash_worker_1,
            crash_worker_2022_1,
            crash_in_output_1,
        }
    };
}

/// Declares the tests of lab 2 of 2025, for any platform. Each test passes its
/// [`Test`](crate::run::Test) to the function `$run`. One test measures the heap, so this macro
/// also sets the program's global allocator.
#[macro_export]
macro_rules! versioned_suite {
    ($run:ident) => {
        #[global_allocator]
        static MEASURED_HEAP: &$crate::stats_alloc::StatsAlloc<::std::alloc::System> =
            &$crate::stats_alloc::INSTRUMENTED_SYSTEM;

        $crate::suite! { $run, kvsrv_2 in suites:
            reliable_put_2,
            put_concurrent_reliable_2,
            mem_put_many_clients_reliable_2 alone,
            unreliable_net_2,
            lock_reliable_nested_2,
            lock_one_client_reliable_2,
            lock_many_clients_reliable_2,
            lock_one_client_unreliable_2,
            lock_many_clients_unreliable_2,
        }
    };
}

/// The course's tests of 2A to 2D, on any platform. Each passes its [`Test`](crate::run::Test) to
/// the function `$run`.
#[macro_export]
macro_rules! raft_suites {
    ($run:ident) => {
        $crate::suite! { $run, raft_2a in suites:
            initial_election_2a,
            re_election_2a,
            many_elections_2a,
        }
        $crate::suite! { $run, raft_2b in suites:
            basic_agree_2b,
            rpc_bytes_2b,
            follower_failure_2b,
            leader_failure_2b,
            fail_agree_2b,
            fail_no_agree_2b,
            concurrent_starts_2b,
            rejoin_2b,
            backup_2b,
            count_2b,
        }
        $crate::suite! { $run, raft_2c in suites:
            persist1_2c,
            persist2_2c,
            persist3_2c,
            figure_8_2c,
            unreliable_agree_2c,
            figure_8_unreliable_2c,
            reliable_churn_2c,
            unreliable_churn_2c,
        }
        $crate::suite! { $run, raft_2d in suites:
            snapshot_basic_2d,
            snapshot_install_2d,
            snapshot_install_unreliable_2d,
            snapshot_install_crash_2d,
            snapshot_install_un_crash_2d,
            snapshot_all_crash_2d,
            snapshot_init_2d,
        }
    };
}

/// The scenes. Each passes its [`Test`](crate::run::Test) to the function `$run`.
#[macro_export]
macro_rules! scene_suite {
    ($run:ident) => {
        $crate::suite! { $run, scenes in self:
            two_candidates_2a,
            split_votes_2a,
            late_vote_2a,
            deposed_leader_2a,
            timer_after_stale_append_2a,
            stalled_candidate_2a,
            stalled_voter_2a,
            timer_after_refused_vote_2b,
            longer_stale_log_2b,
            stale_tail_2b,
            late_append_2b,
            late_append_reply_2b,
            stalled_leader_2b,
            stalled_follower_2b,
            restart_after_vote_2c,
            restart_after_commit_2c,
            figure_8_staged_2c,
            long_conflict_2c,
            old_snapshot_2d,
            snapshot_before_tail_2d,
            snapshot_over_conflict_2d,
            emptied_log_2d,
            stalled_applier_2d,
            stalls_at_random_2d,
        }
    };
}

/// The course's tests of 3A and 3B, on any platform. Each passes its [`Test`](crate::run::Test) to
/// the function `$run`.
#[macro_export]
macro_rules! kv_suites {
    ($run:ident) => {
        $crate::suite! { $run, kv_3a in suites:
            basic_3a,
            speed_3a alone,
            concurrent_3a,
            unreliable_3a,
            unreliable_one_key_3a,
            one_partition_3a,
            many_partitions_one_client_3a,
            many_partitions_many_clients_3a,
            persist_one_client_3a,
            persist_concurrent_3a,
            persist_concurrent_unreliable_3a,
            persist_partition_3a,
            persist_partition_unreliable_3a,
            persist_partition_unreliable_linearizable_3a,
        }
        $crate::suite! { $run, kv_3b in suites:
            snapshot_rpc_3b,
            snapshot_size_3b,
            speed_3b alone,
            snapshot_recover_3b,
            snapshot_recover_many_clients_3b,
            snapshot_unreliable_3b,
            snapshot_unreliable_recover_3b,
            snapshot_unreliable_recover_concurrent_partition_3b,
            snapshot_unreliable_recover_concurrent_partition_linearizable_3b,
        }
    };
}

/// The tests and scenes of 4A and 4B. Each passes its [`Test`](crate::run::Test) to the function
/// `$run`.
#[macro_export]
macro_rules! shard_suites {
    ($run:ident) => {
        $crate::suite! { $run, shardctrler_4a in suites:
            controller_basic_4a,
            controller_multi_4a,
            controller_minimal_again_4a,
            controller_unreliable_4a,
        }
        $crate::suite! { $run, shardkv_4b in suites:
            static_shards_4b,
            rejection_4b,
            join_leave_4b,
            snapshot_4b,
            miss_change_4b,
            concurrent1_4b,
            concurrent2_4b,
            concurrent3_4b,
            unreliable1_4b,
            unreliable2_4b,
            unreliable3_4b,
            missed_configs_4b,
            repeat_after_move_4b,
            late_handover_4b,
            challenge1_delete_4b,
            challenge2_unaffected_4b,
            challenge2_partial_4b,
        }
    };
}

/// The tests and scenes of 5A to 5C. Each passes its [`Test`](crate::run::Test) to the function
/// `$run`.
#[macro_export]
macro_rules! stored_shard_suites {
    ($run:ident) => {
        $crate::suite! { $run, shardkv_5a in suites:
            init_query_5a,
            static_one_shard_group_5a,
            join_basic_5a,
            delete_basic_5a,
            join_leave_basic_5a,
            shutdown_5a,
            progress_shutdown_5a,
            progress_join_5a,
            many_join_leave_reliable_5a,
            many_join_leave_unreliable_5a,
            one_concurrent_clerk_reliable_5a,
            many_concurrent_clerk_reliable_5a,
            one_concurrent_clerk_unreliable_5a,
            many_concurrent_clerk_unreliable_5a,
        }
        $crate::suite! { $run, shardkv_5b in suites:
            join_leave_5b,
            recover_ctrler_5b,
            restart_in_a_move_5b,
        }
        $crate::suite! { $run, shardkv_5c in suites:
            partition_controller_join_5c,
            late_steps_5c,
            rival_changes_5c,
            concurrent_reliable_5c,
            acquire_lock_concurrent_unreliable_5c,
            partition_recovery_reliable_no_clerk_5c,
            partition_recovery_unreliable_no_clerk_5c,
            partition_recovery_reliable_clerks_5c,
            partition_recovery_unreliable_clerks_5c,
        }
    };
}

/// Declares the tests of the replicated state machine. The first argument, `4` or `6`, selects the
/// lab number in the tests' names.
#[doc(hidden)]
#[macro_export]
macro_rules! rsm_suite {
    ($run:ident, $lab:tt) => {
        $crate::renamed_suite! { $lab, $run, rsm_4a as rsm_6:
            basic_4a as basic_6a,
            concurrent_4a as concurrent_6a,
            leader_failure_4a as leader_failure_6a,
            leader_partition_4a as leader_partition_6a,
            restart_replay_4a as restart_replay_6a,
            shutdown_4a as shutdown_6a,
            restart_submit_4a as restart_submit_6a,
            snapshot_4c as snapshot_6c,
        }
    };
}

/// Declares the tests of versioned puts on Raft. The first argument, `4` or `6`, selects the lab
/// number in the tests' names.
#[doc(hidden)]
#[macro_export]
macro_rules! kvraft_suites {
    ($run:ident, $lab:tt) => {
        $crate::renamed_suite! { $lab, $run, kvraft_4b as kvraft_6b:
            speed_4b as speed_6b alone,
            one_partition_4b as one_partition_6b,
            basic_4b as basic_6b,
            concurrent_4b as concurrent_6b,
            unreliable_4b as unreliable_6b,
            many_partitions_one_client_4b as many_partitions_one_client_6b,
            many_partitions_many_clients_4b as many_partitions_many_clients_6b,
            persist_one_client_4b as persist_one_client_6b,
            persist_concurrent_4b as persist_concurrent_6b,
            persist_concurrent_unreliable_4b as persist_concurrent_unreliable_6b,
            persist_partition_4b as persist_partition_6b,
            persist_partition_unreliable_4b as persist_partition_unreliable_6b,
            persist_partition_unreliable_linearizable_4b
                as persist_partition_unreliable_linearizable_6b,
        }
        $crate::renamed_suite! { $lab, $run, kvraft_4c as kvraft_6c:
            snapshot_rpc_4c as snapshot_rpc_6c,
            snapshot_size_4c as snapshot_size_6c,
            speed_4c as speed_6c alone,
            snapshot_recover_4c as snapshot_recover_6c,
            snapshot_recover_many_clients_4c as snapshot_recover_many_clients_6c,
            snapshot_unreliable_4c as snapshot_unreliable_6c,
            snapshot_unreliable_recover_4c as snapshot_unreliable_recover_6c,
            snapshot_unreliable_recover_concurrent_partition_4c
                as snapshot_unreliable_recover_concurrent_partition_6c,
            snapshot_unreliable_recover_concurrent_partition_linearizable_4c
                as snapshot_unreliable_recover_concurrent_partition_linearizable_6c,
        }
    };
}

/// Like [`suite!`], but the module and each test have two names, written `a as b`. If the first
/// argument is `4`, the names before `as` are used. If it is `6`, the names after `as` are used.
#[doc(hidden)]
#[macro_export]
macro_rules! renamed_suite {
    (4, $run:ident, $module:ident as $to:ident: $($test:ident as $name:ident $($alone:ident)?,)*) => {
        $crate::suite! { $run, $module in suites: $($test $($alone)?,)* }
    };
    (6, $run:ident, $module:ident as $to:ident: $($test:ident as $name:ident $($alone:ident)?,)*) => {
        mod $to {
            $($crate::suite! { @test $run $name ($($alone)?) $crate::suites::$module::$test })*
        }
    };
}

/// Declares a module with one `#[test]` for each listed function. The functions are taken from this
/// library's module of the same name.
#[doc(hidden)]
#[macro_export]
macro_rules! suite {
    ($run:ident, $module:ident in $parent:tt: $($test:ident $($alone:ident)?,)*) => {
        mod $module {
            $($crate::suite! {
                @test $run $test ($($alone)?) $crate::suite!(@body $parent $module $test)
            })*
        }
    };
    (@test $run:ident $test:ident ($($alone:ident)?) $body:expr) => {
        #[test]
        fn $test() {
            super::$run($crate::run::Test {
                name: $crate::run::without_crate(concat!(module_path!(), "::", stringify!($test))),
                runs_alone: !stringify!($($alone)?).is_empty(),
                body: $body,
            });
        }
    };
    (@body self $module:ident $test:ident) => { $crate::$module::$test };
    (@body $parent:ident $module:ident $test:ident) => { $crate::$parent::$module::$test };
}
