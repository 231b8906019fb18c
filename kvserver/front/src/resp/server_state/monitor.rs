//! The state of one `MONITOR` client, which polls all nodes for the commands that they have
//! received.

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use oarlock_keyspace::Bytes;

use super::clients::Client;
use super::question::Question;
use super::survey::{Survey, Surveys};
use crate::listeners::taps::Taps;

/// How often the other nodes are asked for their lines.
const SURVEY_INTERVAL: Duration = Duration::from_millis(50);

/// Dropping it closes its tap at this node.
pub(in crate::resp) struct Monitor {
    id: u64,
    waker: Waker,
    taps: Arc<Taps>,
    survey: Option<Arc<Survey>>,
    /// When the survey fails, or the next one begins.
    pub(in crate::resp) due_at: Instant,
}

impl Monitor {
    pub(in crate::resp) fn new(client: &Arc<Client>, taps: Arc<Taps>, now: Instant) -> Self {
        let waker = Waker::from(Arc::clone(client));
        taps.read(client.id, Some(waker.clone()), now);
        Self { id: client.id, waker, taps, survey: None, due_at: now }
    }

    /// The new lines; `None` if a node has had no room for some. There are no `surveys` without other nodes.
    pub(in crate::resp) fn fetch(
        &mut self,
        surveys: Option<&Surveys>,
        now: Instant,
    ) -> Option<Vec<Bytes>> {
        let question = Question::Commands { monitor: self.id };
        let mut lines = self.taps.read(self.id, None, now)?;
        if let Some(survey) = self.survey.take_if(|it| it.is_complete() || it.deadline <= now) {
            lines.extend(survey.findings(&question).filter(|it| it.count == 0)?.items);
            self.due_at = now + SURVEY_INTERVAL;
        } else if self.due_at <= now {
            self.survey = surveys.map(|it| it.begin([question].into(), self.waker.clone()));
            self.due_at = self.survey.as_ref().map_or(now + SURVEY_INTERVAL, |it| it.deadline);
        }
        Some(lines)
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.taps.close(self.id);
    }
}
