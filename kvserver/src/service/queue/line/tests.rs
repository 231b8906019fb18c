//! Tests of the waiting line for a slow-command slot. The tests pass in the time instead of waiting for it.

use super::*;

/// A line whose requests are letters, and whose times are milliseconds.
struct Scene {
    line: Line,
    start: Instant,
}

impl Scene {
    /// Each request arrives for its group at its time.
    fn new(requests: &[(char, u64, u64)]) -> Self {
        let mut scene = Self { line: Line::default(), start: Instant::now() };
        for &(request, group, millis) in requests {
            scene.join(request, group, millis);
        }
        scene
    }

    fn at(&self, millis: u64) -> Instant {
        self.start + Duration::from_millis(millis)
    }

    fn join(&mut self, request: char, group: u64, millis: u64) {
        self.line.join(group, request.into(), Box::new(|| ()), self.at(millis));
    }

    fn ticket(&self, request: char) -> Ticket {
        self.line.claims.iter().find(|it| it.fingerprint == u64::from(request)).unwrap().ticket
    }

    fn leave(&mut self, request: char, is_wasted: bool, millis: u64) {
        self.line.leave(self.ticket(request), is_wasted, self.at(millis));
    }

    fn time_out(&mut self, request: char, millis: u64) {
        self.line.keep_place(self.ticket(request), self.at(millis));
        self.leave(request, false, millis);
    }

    /// Describes the line as text: the letters of the requests that hold the slot, a slash, and the letters of the
    /// refused requests.
    fn decided(&self) -> String {
        let letters = |is_chosen: fn(ClaimState) -> bool| -> String {
            let chosen = self.line.claims.iter().filter(|it| is_chosen(it.state));
            chosen.map(|it| char::from(it.fingerprint as u8)).collect()
        };
        let granted = letters(|state| matches!(state, ClaimState::Granted { .. }));
        format!("{granted}/{}", letters(|state| state == ClaimState::Refused))
    }
}

#[test]
fn requests_get_the_slot_one_at_a_time_in_the_order_of_arrival() {
    let mut scene = Scene::new(&[('a', 1, 0), ('b', 2, 1), ('c', 1, 2)]);
    assert_eq!(scene.decided(), "a/");
    scene.leave('a', false, 2000);
    assert_eq!(scene.decided(), "b/");
    scene.leave('b', false, 4000);
    assert_eq!(scene.decided(), "c/");
}

#[test]
fn a_request_behind_wasted_uses_of_the_slot_is_refused_before_its_client_times_out() {
    let mut scene = Scene::new(&[('a', 1, 0), ('b', 1, 1), ('c', 1, 2), ('d', 1, 800)]);
    scene.leave('a', true, 900);
    assert_eq!(scene.decided(), "b/c");
    scene.leave('b', true, 1900);
    assert_eq!(scene.decided(), "/cd");
}

#[test]
fn a_full_line_for_the_slot_refuses_a_new_request_at_once() {
    let mut scene = Scene::new(&[('a', 1, 0); WAITING_MAX + 1]);
    scene.join('z', 1, 0);
    assert_eq!(scene.decided(), "a/z");
}

#[test]
fn a_retry_is_not_refused_because_newer_requests_have_filled_the_line() {
    let mut scene = Scene::new(&[('a', 1, 0), ('b', 1, 1)]);
    scene.time_out('b', 900);
    (0..WAITING_MAX).for_each(|_| scene.join('c', 1, 910));
    scene.join('b', 1, 930);
    scene.leave('a', false, 1000);
    assert_eq!(scene.decided(), "b/");
}

#[test]
fn only_a_claim_that_has_waited_wakes_its_queue() {
    let mut scene = Scene::new(&[('a', 1, 0); WAITING_MAX + 2]);
    assert_eq!(scene.decided(), "a/a");
    assert_eq!(scene.line.take_wakes().len(), 0);
    scene.leave('a', false, 1);
    assert_eq!(scene.line.take_wakes().len(), 1);
}

#[test]
fn a_command_of_minutes_holds_up_only_its_own_group() {
    let mut scene = Scene::new(&[('a', 1, 0), ('b', 1, 0), ('c', 2, 0)]);
    scene.line.grant_next(scene.at(4999));
    assert_eq!(scene.decided(), "a/");
    scene.line.grant_next(scene.at(5000));
    assert_eq!(scene.decided(), "ac/");

    scene.leave('c', true, 6000);
    assert_eq!(scene.decided(), "a/");
    scene.leave('a', false, 120_000);
    assert_eq!(scene.decided(), "b/");
}

#[test]
fn a_retry_keeps_its_place_however_long_it_takes_to_arrive() {
    let mut scene = Scene::new(&[('a', 1, 0), ('b', 1, 1), ('c', 1, 2), ('d', 1, 3)]);
    scene.time_out('b', 900);
    scene.leave('a', false, 1000);
    assert_eq!(scene.decided(), "c/");

    scene.join('b', 1, 30_000);
    scene.leave('c', false, 30_500);
    assert_eq!(scene.decided(), "b/");
}

#[test]
fn a_prompt_retry_keeps_its_age_and_is_refused_behind_a_wasted_use() {
    let mut scene = Scene::new(&[('a', 1, 0), ('b', 1, 1), ('c', 1, 2)]);
    scene.time_out('b', 900);
    scene.time_out('c', 900);
    scene.join('b', 1, 930);
    scene.join('c', 1, 1900);
    scene.leave('a', true, 1920);
    assert_eq!(scene.decided(), "c/b");
}
