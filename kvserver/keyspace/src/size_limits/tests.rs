//! Tests of the limits that grow with the members' memory.

use crate::collection::tests::TestStore;

#[test]
fn size_limits_follow_the_smallest_members_memory_and_can_be_set_only_within_it() {
    let mut store = TestStore::new();
    store.keyspace.set_member_memory(256 << 20);
    assert_eq!(store.keyspace.settings().size_limits(), super::SizeLimits::FLOOR);

    store.keyspace.set_member_memory(1 << 30);
    store.check(
        "CONFIG GET proto-max-bulk-len => *2 $18 proto-max-bulk-len $8 20971520
         SETRANGE long 20971519 x => :20971520
         APPEND long x => -ERR string exceeds maximum allowed size (proto-max-bulk-len) of 20971520 bytes
         CONFIG SET proto-max-bulk-len 36mb; APPEND long x => +OK :20971521",
    );
    let refusal = store.send("CONFIG SET proto-max-bulk-len 37mb");
    assert!(
        refusal.ends_with("needs 1040 MiB of memory at each member, not 1024 MiB"),
        "{refusal}"
    );
    assert!(store.keyspace.settings().check_member(1000 << 20).is_err());
}

#[test]
fn a_value_stored_under_a_higher_limit_is_kept_and_can_be_renamed_or_swapped() {
    let mut store = TestStore::new();
    store.keyspace.set_member_memory(1 << 30);
    store.check("SETRANGE long 10000000 x");
    store.keyspace.set_member_memory(512 << 20);
    store.restart();
    store.check("SWAPDB 0 1; SWAPDB 0 1; RENAME long moved; STRLEN moved => +OK +OK +OK :10000001");
}
