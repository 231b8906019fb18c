//! A controller that is stuck in a change, because a group is down. The suites 5B and 5C cut such
//! a controller off, and let another one take over.

use std::time::Duration;

use super::lab_2025::{FIRST, Lab, SECOND, check_result, describe_change};
use crate::harness::{ChangeResult, Switch};
use crate::rt::{self, JoinHandle, sleep};
use crate::shards::{Config, GroupId};
use crate::trace;

/// A controller's call of `change_to`, on a thread of its own.
pub(super) struct Change<'a> {
    lab: &'a Lab,
    pub(super) next: Config,
    what: String,
    set_cut_off: Switch,
    thread: JoinHandle<ChangeResult>,
}

impl<'a> Change<'a> {
    /// Starts a new controller that makes `group` join or leave, and lets it work on that change
    /// for two seconds.
    pub(super) fn begin(lab: &'a Lab, group: GroupId) -> Self {
        let next = lab.toggled(&lab.query(), group);
        let what = describe_change(&next, group);
        trace!("TEST", "{what}");
        let mut controller = lab.controller();
        let set_cut_off = controller.switch();
        let theirs = next.clone();
        let thread = rt::spawn(move || controller.change_to(theirs));
        sleep(2 * SECOND);
        Self { lab, next, what, set_cut_off, thread }
    }

    /// Crashes the group `down`, and then [begins](Self::begin) a change that needs it.
    #[track_caller]
    pub(super) fn stuck_at(lab: &'a Lab, down: GroupId, group: GroupId) -> Self {
        let before = lab.query();
        lab.crash_group(down);
        let change = Self::begin(lab, group);
        lab.controller().await_change(change.next.num);
        let what = &change.what;
        assert!(!change.thread.is_finished(), "{what} returned while group {down} is down");
        lab.check_current(&before, &format!("{what} has begun, whose moves are not done"));
        change
    }

    /// Cuts the controller off, restarts the group `down`, and has a new controller finish the change.
    #[track_caller]
    pub(super) fn supersede(&self, down: GroupId) {
        trace!("TEST", "the controller is cut off");
        (self.set_cut_off)(true);
        sleep(Duration::from_millis(self.lab.root.random.range(0..=999)));
        self.lab.start_group(down);
        trace!("TEST", "a new controller recovers");
        self.lab.call("Recover".to_owned(), || self.lab.controller().recover());
        self.lab.check_current(&self.next, &format!("Recover of the unfinished {}", self.what));
    }

    /// Connects the controller, if it was cut off, and waits for the end of its call.
    pub(super) fn finish(self) -> ChangeResult {
        trace!("TEST", "the test waits for {}", self.what);
        (self.set_cut_off)(false);
        self.lab.call(self.what, || self.thread.join()).0
    }

    /// Like [`finish`](Self::finish), for a change whose result is certain.
    #[track_caller]
    pub(super) fn finish_as(self, expected: ChangeResult) {
        let what = self.what.clone();
        check_result(self.finish(), expected, &what);
    }
}

/// Runs `rounds` rounds. In each round, a controller gets stuck while it makes a group join or
/// leave, and is then disconnected. A new controller finishes the change, and the group leaves and
/// is shut down. If `reconnects` is set, the old controller is reconnected at the end of its round.
/// Otherwise the old controllers are reconnected after the last round, if at all.
pub(super) fn supersede_controllers(lab: &Lab, rounds: usize, reconnects: bool) {
    let mut cut_off = Vec::new();
    for round in 0..rounds {
        let group = lab.new_group();
        let is_join = round % 2 == 0;
        if !is_join {
            lab.toggle(group);
        }
        // If the shards' old group is down, the controller gets stuck before it has frozen any
        // shard. If their new group is down, it has frozen some.
        let down = if round % 4 < 2 { FIRST } else { group };
        let old = Change::stuck_at(lab, down, group);
        old.supersede(down);
        if is_join {
            lab.toggle(group);
        }
        lab.crash_group(group);

        if reconnects {
            reconnect(lab, [old]);
        } else {
            cut_off.push(old);
        }
        lab.check_all();
    }

    if lab.clients.ends_all_threads() {
        reconnect(lab, cut_off);
        lab.check_all();
    }
}

/// Reconnects the controllers whose changes were finished by another controller.
fn reconnect<'a>(lab: &Lab, superseded: impl IntoIterator<Item = Change<'a>>) {
    let current = lab.query();
    lab.set_hint(
        "a controller whose change was finished by another controller must notice that, and \
         change nothing",
    );
    for old in superseded {
        old.finish();
    }
    lab.check_current(&current, "an old controller came back");
}
