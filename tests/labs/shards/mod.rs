//! The sharding lab in both forms: with a replicated controller (4A and 4B of 2022), and with a
//! controller that is a library (5A to 5C of 2025).

mod checks;
mod lab_2022;
mod lab_2025;
mod shardctrler_4a;
mod shardkv_4b;
mod shardkv_5a;
mod shardkv_5b;
mod shardkv_5c;
