//! Moves a few elements back and forth between two lists with `BLMOVE`, at every node. Together the lists must always
//! have each element once.

use std::thread;

use oarlock_cli::resp::Reply;

use crate::engine::invariant::Invariant;
use crate::engine::random::millis;
use crate::nodes::client::{Client, Clients, Outcome, TAGS, number_of};
use crate::nodes::world::{World, name_of};

/// With so few elements, a list is often empty and its clients block.
const ELEMENTS: [i64; 3] = [1, 2, 3];

const CREATE: &str =
    "if redis.call('EXISTS', KEYS[1], KEYS[2]) == 0 then redis.call('RPUSH', KEYS[1], 1, 2, 3) end";

pub(super) fn run(world: &'static World) {
    let tag = world.pick(&TAGS);
    let lists = &[format!("{tag}waiting"), format!("{tag}active")];
    if !Clients::new(world).retry_until_done(&["EVAL", CREATE, "2", &lists[0], &lists[1]]) {
        return;
    }

    thread::scope(|scope| {
        for &front in &world.plan.fronts {
            scope.spawn(move || work(Client::new(world, front), lists));
        }
    });
    world.wait_until_healed();
    check(&mut Client::new(world, world.any_node()), lists);
}

fn work(mut client: Client, lists: &[String; 2]) {
    let world = client.world;
    while world.has_faults() {
        let source = world.below(2) as usize;
        client.ask(&format!("BLMOVE {} {} LEFT RIGHT 1", lists[source], lists[1 - source]));
        if world.permille(300) {
            check(&mut client, lists);
        }
        world.pause(millis(10)..millis(400));
    }
}

fn check(client: &mut Client, lists: &[String; 2]) {
    let [first, second] = lists.each_ref().map(|list| format!("LRANGE {list} 0 -1"));
    let Outcome::Done(reply) = client.ask_all(&["MULTI", &first, &second, "EXEC"]) else { return };

    let mut elements: Vec<i64> =
        reply.items().iter().flat_map(Reply::items).map(number_of).collect();
    elements.sort_unstable();
    client.world.require(Invariant::ListMovesKeepElements, elements == ELEMENTS, || {
        format!("the lists have {elements:?} at {}", name_of(client.node))
    });
}
