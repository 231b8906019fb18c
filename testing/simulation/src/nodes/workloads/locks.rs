//! Acquires a lock right after a long script in the same pipeline, while another client tries to
//! acquire it at random nodes.

use std::time::Duration;

use oarlock_cli::resp::{Command, Reply};
use oarlock_kernel::elapsed;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Clients, Outcome, TAGS};
use crate::nodes::excuse::Excuse;
use crate::nodes::long_script::LongScript;
use crate::nodes::world::{World, name_of};

pub(super) fn run(world: &'static World) {
    let mut holders = Clients::new(world);
    let mut rivals = Clients::new(world);
    for number in (0..).take_while(|_| world.has_faults()) {
        world.pause(millis(500)..secs(4));
        let tag = world.pick(&TAGS);
        let lock = format!("{tag}lock.{number}");
        let time_to_live = millis(300 + world.below(1500));

        let script_time = world.duration(millis(200)..secs(3));
        let script = LongScript::new(&world.plan, script_time, &format!("{tag}computed"));
        let set = format!("SET {lock} holder NX PX {}", time_to_live.as_millis());
        let holder = holders.any();
        let sent_at = elapsed();
        let script_runs = world.begin_excuse(Excuse::LongCommand);
        let is_taken = holder.send(&[script.command, Command::from_text(&set)]).is_ok()
            && [(); 2].map(|()| holder.receive()).iter().all(Outcome::is_done);
        script_runs.end_in(script.time);

        if is_taken {
            world.count(Counter::LongScripts);
            contend(world, &mut rivals, &lock, sent_at + script.time + time_to_live);
        }
    }
}

fn contend(world: &World, rivals: &mut Clients, lock: &str, held_until: Duration) {
    while elapsed() < held_until {
        let rival = rivals.any();
        let outcome = rival.ask(&format!("SET {lock} rival NX"));
        let is_taken = matches!(outcome, Outcome::Done(Reply::Status(_)));
        let is_early = is_taken && elapsed() < held_until;
        world.require_unless(
            world.eviction(),
            Invariant::LocksLastBehindLongScripts,
            !is_early,
            || format!("{} has given {lock} to a rival before {held_until:?}", name_of(rival.node)),
        );
        world.pause(millis(50)..millis(150));
    }
}
