//! Tests the stages of a call in simulated time. The tests play the roles of the delivery thread
//! and the handlers.

use std::sync::Arc;

use oarlock_rpc_core::{Call, Completion, Method, Service, UnknownMethod};

use super::*;
use crate::fate::Faults;

const METHOD: Method = Method::urgent("Test.Method");
const REPLY: &[u8] = b"reply";

struct Silent;

impl Service for Silent {
    fn handle(&self, _: &str, _: &[u8], _: Completion) -> Result<(), UnknownMethod> {
        unreachable!("no handler runs in these tests")
    }
}

/// One enabled end that is connected to one server. Both are named `"a"`.
///
/// Times are milliseconds since the start. A method that changes the topology first advances the
/// time to the moment of the change.
struct Sim {
    state: State,
    calls: Calls,
    epoch: Instant,
    end: EndId,
}

/// The caller's view of one call.
struct Probe {
    call: Option<Call>,
    id: CallId,
}

impl Sim {
    fn new(seed: u64) -> Self {
        let mut state = State::new(seed);
        let end = state.topology.make_end("a".to_owned());
        state.topology.connect("a", "a".to_owned());
        let mut sim = Self { state, calls: Calls::default(), epoch: Instant::now(), end };
        sim.add_server(0);
        sim.enable(0, true);
        sim
    }

    fn at(&self, ms: u64) -> Instant {
        self.epoch + Duration::from_millis(ms)
    }

    fn topology_at(&mut self, ms: u64) -> &mut Topology {
        assert_eq!(self.run_until(ms), [], "a handler starts unnoticed");
        &mut self.state.topology
    }

    fn add_server(&mut self, ms: u64) {
        self.topology_at(ms).add_server("a".to_owned(), Arc::new(Silent));
    }

    fn delete_server(&mut self, ms: u64) {
        self.topology_at(ms).delete_server("a");
    }

    fn enable(&mut self, ms: u64, enabled: bool) {
        self.topology_at(ms).enable("a", enabled);
    }

    /// Starts a call with `args_len` bytes, and says whether its handler runs at once.
    fn begin(&mut self, ms: u64, args_len: usize) -> (Probe, bool) {
        let (call, done) = Call::pair();
        let new_call = self.state.new_call(self.end, METHOD, vec![0; args_len], done, self.at(ms));
        let id = new_call.id;
        self.calls.add(new_call);
        let is_handled = self.run_until(ms) == [id];
        (Probe { call: Some(call), id }, is_handled)
    }

    /// Starts a call on a reliable network.
    #[track_caller]
    fn begin_running(&mut self, ms: u64) -> Probe {
        let (probe, is_handled) = self.begin(ms, 0);
        assert!(is_handled, "a reliable call runs at once");
        probe
    }

    /// Completes the calls that are due by `ms`, and returns the calls whose handlers start.
    fn run_until(&mut self, ms: u64) -> Vec<CallId> {
        let now = self.at(ms);
        let mut handled = Vec::new();
        while let Some(action) = self.calls.next_due(&mut self.state, now) {
            match action {
                Action::Complete(done, reply) => done.complete(reply),
                Action::Handle(id, request) => {
                    assert_eq!(request.method, METHOD);
                    handled.push(id);
                }
            }
        }
        handled
    }

    fn use_slot(&mut self, ms: u64, id: CallId, reply: Option<&[u8]>) {
        self.calls.on_reply(id, reply.map(<[u8]>::to_vec), &self.state.topology, self.at(ms));
        assert_eq!(self.run_until(ms), []);
    }

    fn return_from_handler(&mut self, ms: u64, id: CallId) {
        self.calls.on_handler_returned(id, &self.state.topology, self.at(ms));
        assert_eq!(self.run_until(ms), []);
    }

    /// The handler fills its slot and returns.
    fn answer(&mut self, ms: u64, id: CallId) {
        self.use_slot(ms, id, Some(REPLY));
        self.return_from_handler(ms, id);
    }

    fn request_count(&self) -> u64 {
        self.state.topology.server("a").expect("there is a server").request_count()
    }
}

impl Probe {
    fn is_pending(&self) -> bool {
        self.call.as_ref().is_some_and(|call| !call.is_done())
    }

    #[track_caller]
    fn outcome(&mut self) -> Option<Vec<u8>> {
        assert!(!self.is_pending(), "the call is still in flight");
        self.call.take().expect("an outcome is asked for once").wait()
    }

    #[track_caller]
    fn assert_failed(&mut self) {
        assert_eq!(self.outcome(), None);
    }

    #[track_caller]
    fn assert_replied(&mut self) {
        assert_eq!(self.outcome().as_deref(), Some(REPLY));
    }
}

#[test]
fn a_cut_call_fails_at_its_next_multiple_of_100_ms() {
    let cuts: [fn(&mut Sim); 4] = [
        |sim| sim.enable(250, false),
        |sim| sim.delete_server(250),
        |sim| sim.add_server(250),
        |sim| sim.topology_at(250).delete_end("a"),
    ];
    for cut in cuts {
        let mut sim = Sim::new(1);
        let mut probe = sim.begin_running(30);
        cut(&mut sim);
        sim.run_until(329);
        assert!(probe.is_pending(), "checked before 30 + 3 x 100 ms");
        sim.run_until(330);
        probe.assert_failed();
    }
}

#[test]
fn a_running_call_waits_without_limit_and_leaves_no_deadline_behind() {
    let mut sim = Sim::new(1);
    let mut probe = sim.begin_running(0);
    sim.run_until(10_000);
    assert!(probe.is_pending());
    sim.answer(10_001, probe.id);
    probe.assert_replied();
    assert_eq!(sim.calls.next_deadline(), None);
}

#[test]
fn a_call_survives_if_its_link_is_cut_and_restored_between_two_checks() {
    let mut sim = Sim::new(1);
    let mut probe = sim.begin_running(0);
    sim.enable(110, false);
    sim.enable(190, true);
    sim.run_until(290);
    assert!(probe.is_pending());
    sim.answer(295, probe.id);
    probe.assert_replied();
}

#[test]
fn a_call_whose_link_was_restored_is_checked_again_after_another_cut() {
    let mut sim = Sim::new(1);
    let mut probe = sim.begin_running(0);
    sim.enable(110, false);
    sim.enable(120, true);
    sim.run_until(200);
    sim.enable(210, false);
    sim.run_until(299);
    assert!(probe.is_pending());
    sim.run_until(300);
    probe.assert_failed();
}

#[test]
fn a_check_that_is_late_still_sees_the_cut() {
    let mut sim = Sim::new(1);
    let mut probe = sim.begin_running(0);
    sim.enable(110, false);
    sim.state.topology.delete_server("a");
    sim.run_until(206);
    probe.assert_failed();
}

#[test]
fn a_server_added_again_under_its_name_counts_as_a_different_server() {
    let mut sim = Sim::new(1);
    let mut probe = sim.begin_running(0);
    sim.delete_server(10);
    sim.add_server(20);
    sim.run_until(100);
    probe.assert_failed();
}

#[test]
fn the_answer_of_a_cut_server_is_discarded_at_once() {
    let mut sim = Sim::new(1);
    let mut probe = sim.begin_running(0);
    sim.delete_server(10);
    sim.answer(20, probe.id);
    probe.assert_failed();
    assert_eq!(sim.state.total_bytes, 0);
}

#[test]
fn a_reply_after_the_call_has_failed_is_discarded() {
    let mut sim = Sim::new(1);
    let mut probe = sim.begin_running(0);
    sim.enable(10, false);
    sim.run_until(100);
    probe.assert_failed();
    sim.enable(110, true);
    sim.answer(120, probe.id);
    assert_eq!(sim.state.total_bytes, 0);
}

#[test]
fn the_reply_leaves_when_the_slot_is_filled_and_the_handler_has_returned() {
    let mut sim = Sim::new(1);
    let mut returned_first = sim.begin_running(0);
    sim.return_from_handler(0, returned_first.id);
    assert!(returned_first.is_pending());
    sim.use_slot(0, returned_first.id, Some(REPLY));
    returned_first.assert_replied();

    let mut filled_first = sim.begin_running(0);
    sim.use_slot(0, filled_first.id, Some(REPLY));
    assert!(filled_first.is_pending());
    sim.return_from_handler(0, filled_first.id);
    filled_first.assert_replied();

    let mut dropped = sim.begin_running(0);
    sim.return_from_handler(0, dropped.id);
    sim.use_slot(0, dropped.id, None);
    dropped.assert_failed();
}

#[test]
fn a_call_without_a_target_never_arrives_and_fails_by_itself() {
    let mut sim = Sim::new(1);
    sim.enable(0, false);
    let mut probes: Vec<Probe> = (0..200).map(|_| sim.begin(0, 0).0).collect();
    sim.enable(1, true);
    assert!(sim.run_until(98).is_empty(), "a request without a target has arrived");
    let pending = probes.iter().filter(|p| p.is_pending()).count();
    assert!((1..=10).contains(&pending), "{pending} of 200 have the full delay");
    assert!(sim.run_until(99).is_empty());
    probes.iter_mut().for_each(Probe::assert_failed);
    assert_eq!((sim.state.total_count, sim.request_count()), (200, 0));
}

#[test]
fn fault_settings_do_not_touch_calls_on_their_way() {
    let mut sim = Sim::new(1);
    sim.enable(0, false);
    sim.state.faults.long_delays = true;
    let probes: Vec<Probe> = (0..200).map(|_| sim.begin(0, 0).0).collect();
    sim.state.faults.long_delays = false;
    sim.run_until(1000);
    let pending = probes.iter().filter(|p| p.is_pending()).count();
    assert!(pending > 140, "{pending} of 200 left after 1 of 7 s");

    let mut sim = Sim::new(1);
    let mut probe = sim.begin_running(0);
    sim.state.faults = Faults { reliable: false, long_delays: true, long_reordering: true };
    sim.answer(1, probe.id);
    probe.assert_replied();
}

/// Of all calls, 81 % succeed, 10 % are never executed, and 9 % are executed but reported as
/// failed. The failures are fast. The byte count includes the arguments of all calls, but only the
/// delivered replies. The server counts only the executed requests.
#[test]
fn an_unreliable_network_loses_a_tenth_each_way_and_counts_as_it_should() {
    const CALLS: u64 = 10_000;
    let mut sim = Sim::new(42);
    sim.state.faults.reliable = false;
    let mut probes = Vec::new();
    let mut executed = 0;
    for _ in 0..CALLS {
        let (probe, at_once) = sim.begin(0, 7);
        if at_once {
            executed += 1;
            sim.answer(0, probe.id);
        }
        probes.push(probe);
    }
    for ms in 0..=26 {
        for call in sim.run_until(ms) {
            executed += 1;
            sim.answer(ms, call);
        }
    }
    let succeeded = probes.iter_mut().filter_map(Probe::outcome).count() as u64;
    assert!((8000..8200).contains(&succeeded), "{succeeded} of {CALLS} succeeded");
    assert!((8900..9100).contains(&executed), "{executed} of {CALLS} executed");
    assert_eq!(sim.request_count(), executed);
    assert_eq!(sim.state.total_count, CALLS);
    assert_eq!(sim.state.total_bytes, 7 * CALLS + REPLY.len() as u64 * succeeded);
}

/// A call on an unreliable network whose request is not lost, and takes at least 5 ms to arrive.
fn travelling() -> (Sim, Probe) {
    (0..100)
        .find_map(|seed| {
            let mut sim = Sim::new(seed);
            sim.state.faults.reliable = false;
            let (probe, at_once) = sim.begin(0, 0);
            let pending = sim.calls.in_flight.get(&probe.id)?;
            let Stage::ToServer(Request { fate, .. }) = &pending.stage else { return None };
            (!at_once && fate.request_delay >= Duration::from_millis(5)).then_some((sim, probe))
        })
        .expect("four requests in five are delayed that long")
}

#[test]
fn a_request_on_its_way_executes_although_its_sender_is_disconnected_and_its_server_gone() {
    let (mut sim, mut probe) = travelling();
    let old = Arc::clone(sim.state.topology.server("a").expect("there is a server"));
    sim.enable(1, false);
    sim.add_server(2);
    assert_eq!(sim.run_until(26), vec![probe.id]);
    assert_eq!(old.request_count(), 1);
    assert_eq!(sim.request_count(), 0, "the request was for the server before");
    sim.run_until(99);
    assert!(probe.is_pending(), "the call is not checked before 100 ms of the handler's run");
    sim.run_until(126);
    probe.assert_failed();
}

#[test]
fn a_request_is_answered_if_its_link_is_cut_and_restored_in_transit() {
    let (mut sim, mut probe) = travelling();
    sim.enable(1, false);
    assert_eq!(sim.run_until(26), vec![probe.id]);
    sim.enable(30, true);
    sim.run_until(500);
    assert!(probe.is_pending(), "cut and mended between two checks");
    // Its reply may be one of the lost ones; lost or not, the call ends now.
    sim.answer(501, probe.id);
    assert!(!probe.is_pending());
    drop(probe.outcome());
}

/// A call whose handler answered at 10 ms, and whose reply the network holds back.
fn held() -> (Sim, Probe) {
    (0..100)
        .find_map(|seed| {
            let mut sim = Sim::new(seed);
            sim.state.faults.long_reordering = true;
            let probe = sim.begin_running(0);
            sim.answer(10, probe.id);
            probe.is_pending().then_some((sim, probe))
        })
        .expect("two replies in three are held")
}

#[test]
fn a_held_reply_is_delivered_although_its_server_is_deleted_and_its_end_disabled() {
    let (mut sim, mut probe) = held();
    sim.delete_server(20);
    sim.enable(30, false);
    sim.run_until(209);
    assert!(probe.is_pending(), "delivered before 200 ms");
    assert_eq!(sim.state.total_bytes, 0, "counted before it is delivered");
    sim.run_until(10 + 2199);
    probe.assert_replied();
    assert_eq!(sim.state.total_bytes, REPLY.len() as u64);
}

#[test]
fn a_check_that_was_planned_before_the_answer_does_not_release_a_held_reply() {
    let (mut sim, mut probe) = (0..100)
        .find_map(|seed| {
            let mut sim = Sim::new(seed);
            sim.state.faults.long_reordering = true;
            let probe = sim.begin_running(0);
            sim.enable(10, false);
            sim.enable(20, true);
            sim.answer(30, probe.id);
            probe.is_pending().then_some((sim, probe))
        })
        .expect("two replies in three are held");
    sim.run_until(150);
    assert!(probe.is_pending(), "released by the check at 100 ms");
    sim.run_until(30 + 2199);
    probe.assert_replied();
}

#[test]
fn a_shutdown_fails_the_calls_of_every_stage() {
    let (mut sim, travelling) = travelling();
    sim.state.faults = Faults::default();
    let running = sim.begin_running(1);
    sim.enable(2, false);
    let (doomed, _) = sim.begin(2, 0);
    sim.calls.fail_all();
    for mut probe in [travelling, running, doomed] {
        probe.assert_failed();
    }
}
