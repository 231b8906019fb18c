//! Kills a client with `CLIENT KILL` at a random node, in the middle of a pipeline of scripts. Then
//! overwrites the key that the scripts write (the *repair*), and checks that no script overwrites
//! it again.

use std::time::Duration;

use oarlock_cli::resp::Reply;
use oarlock_kernel::elapsed;

use crate::engine::counters::Counter;
use crate::engine::invariant::Invariant;
use crate::engine::random::{millis, secs};
use crate::nodes::client::{Client, Clients, Outcome, TAGS, text_of};
use crate::nodes::excuse::Excuse;
use crate::nodes::long_script::LongScript;
use crate::nodes::world::{World, name_of, note};

/// The number of scripts in the pipeline. The node sends each script to the leader as a separate request, because slow
/// commands are executed one at a time.
const SCRIPTS: usize = 6;
const SCRIPT_TIME: Duration = millis(10);

/// `CLIENT KILL` replies only when the killed client's request in flight has finished, but waits at most this long for
/// it.
const KILL_WAIT_MAX: Duration = secs(10);

pub(super) fn run(world: &'static World) {
    let mut operators = Clients::new(world);
    let mut repaired = Vec::new();
    for number in (0..).take_while(|_| world.has_faults()) {
        let key = format!("{}repaired.{number}", world.pick(&TAGS));
        let scripts_run = world.begin_excuse(Excuse::LongCommand);
        repaired.extend(kill_and_repair(world, &mut operators, &key).map(|kill| (key, kill)));
        scripts_run.end_in(secs(1));
        world.pause(millis(500)..secs(3));
    }

    for (key, kill) in repaired {
        let value = text_of(&operators.ask_when_healed(&format!("GET {key}")));
        world.require(Invariant::KilledClientsWriteNoMore, value == "repair", || {
            format!("{key} was set by a {value} after {kill}")
        });
    }
}

/// Starts a client that sends scripts that write `key`, kills that client, and then overwrites `key` (the repair). If
/// the repaired value must survive, returns a description of the kill for use in a failure message. Returns `None` if
/// the outcome leaves nothing to check.
fn kill_and_repair(world: &'static World, operators: &mut Clients, key: &str) -> Option<String> {
    let mut victim = Client::victim(world, world.any_node(), Excuse::KilledClient);
    let Outcome::Done(info) = victim.ask("CLIENT INFO") else { return None };
    let info = text_of(&info);
    let addr = info.split(' ').find_map(|field| field.strip_prefix("addr="))?;

    // Let another client send slow scripts first. Slow commands run one at a time, so the victim's scripts queue behind
    // those. The repair is a fast command, and can therefore overtake the victim's scripts.
    let began = elapsed();
    let mut bystander = Client::new(world, world.any_node());
    let beside = LongScript::new(&world.plan, SCRIPT_TIME, &format!("{key}.beside"));
    let script = LongScript::new(&world.plan, SCRIPT_TIME, key);
    bystander.send(&vec![beside.command; SCRIPTS / 2]).ok()?;
    victim.send(&vec![script.command; SCRIPTS]).ok()?;
    world.pause(Duration::ZERO..script.time * 6);

    let operator = operators.any();
    let killer = operator.node;
    let is_killed =
        operator.ask(&format!("CLIENT KILL ADDR {addr}")) == Outcome::Done(Reply::Integer(1));
    let killed_at = elapsed();
    if !is_killed || !operator.ask(&format!("SET {key} repair")).is_done() {
        return None;
    }
    world.count(Counter::ClientsKilled);

    // A script with an unknown outcome may legitimately still take effect, within the time bound
    // for such writes.
    let outcomes: Vec<Outcome> = (0..SCRIPTS).map(|_| victim.receive()).collect();
    note(format_args!("the killed writer of {key} has got {outcomes:?}"));
    let faults = world.faults_during(began..elapsed());
    let is_in_doubt = outcomes.contains(&Outcome::Unknown)
        || faults.into_iter().any(|fault| fault.ends(victim.node))
        || killed_at >= began + KILL_WAIT_MAX;
    (!is_in_doubt).then(|| {
        format!("{} had killed it at {} by {killed_at:?}", name_of(killer), name_of(victim.node))
    })
}
