//! Runs scripts that take seconds, as the cleanup of a large backlog does. All other clients of the group wait.

use crate::engine::counters::Counter;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Clients, TAGS};
use crate::nodes::excuse::Excuse;
use crate::nodes::long_script::LongScript;
use crate::nodes::world::World;

pub(super) fn run(world: &'static World) {
    let mut clients = Clients::new(world);
    loop {
        world.pause_during_faults(millis(500)..secs(6));
        if !world.has_faults() {
            return;
        }

        let key = format!("{}worked-off", world.pick(&TAGS));
        let script = LongScript::new(&world.plan, world.duration(secs(1)..secs(12)), &key);
        let script_runs = world.begin_excuse(Excuse::LongCommand);
        let client = clients.any();
        if client.send(&[script.command]).is_ok() && client.receive().is_done() {
            world.count(Counter::LongScripts);
        }

        // Keep excusing delays for one more run of the script. The followers may start executing the script only when
        // the leader has finished it.
        script_runs.end_in(script.time);
    }
}
