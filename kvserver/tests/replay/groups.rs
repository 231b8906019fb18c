//! Helpers that let the replay tests cover a sharded cluster.

use oarlock_keyspace::commands::DATA_COMMANDS;
use oarlock_kvserver::sharding::{Key, Scope, ShardCall, ShardState, Sharding, scope_of};
use oarlock_kvserver::{Answer, Answers, KvMachine, Level, Op, keys_of};

/// Describes how the front end routes `op` to a group. The front end refuses commands that need a feature level above
/// `level`, so those are not routed to any particular group.
pub(crate) fn routing_of(op: &Op, level: Level) -> String {
    match op.words() {
        Some(words) if DATA_COMMANDS.resolve_at(level, words).is_err() => {
            format!("Ok({:?}) []", Scope::Any)
        }
        _ => format!("{:?} {:?}", scope_of(op), keys_of(op)),
    }
}

/// An empty store that is one of several groups.
pub(crate) fn one_of_several() -> KvMachine {
    let mut machine = KvMachine::default();
    machine.set_shard_state(Box::new(OneOfSeveral));
    machine
}

/// Makes a store one of several groups, and does nothing else.
#[derive(Debug)]
struct OneOfSeveral;

impl ShardState for OneOfSeveral {
    fn apply(&mut self, _: &mut KvMachine, _: u64, _: ShardCall<'_>) -> Answer {
        Answer::Nil
    }

    fn read(&self, _: &KvMachine, _: &dyn Fn(&[Op]) -> Answers, _: ShardCall<'_>) -> Answer {
        Answer::Nil
    }

    fn note(&mut self, _: &[Key]) {}

    fn sharding(&self) -> Sharding {
        Sharding { is_on: true, slots_held: 1, ..Sharding::default() }
    }

    fn snapshot_extension(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }
}
