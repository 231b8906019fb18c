//! Prepares the operations of one key for the search.

use std::collections::HashMap;
use std::time::Duration;

use crate::history::{Effect, History};
use crate::invocation::{Event, Invocation, Span, Step, WriteClass};
use crate::prefixes::{Prefixes, State};
use crate::segmentation;
use crate::sources::Sources;

pub(crate) struct Problem<'a> {
    pub(crate) calls: Vec<Invocation>,
    /// `steps` and `spans` have the same indexes as `calls`.
    pub(crate) steps: Vec<Step>,
    pub(crate) spans: Vec<Span>,
    pub(crate) classes: Vec<WriteClass<'a>>,
    /// In the order of time.
    pub(crate) events: Vec<Event>,
    pub(crate) texts: Prefixes<'a>,
    /// The sort keys (see `Prefixes::rank`) of the values that the gets returned, in ascending order. The index of a
    /// get's value in this list is called the get's *slot*.
    pub(crate) ranks: Vec<(usize, usize)>,
    pub(crate) sources: Sources,
    /// Whether a get returned a value that no sequence of this key's writes produces.
    pub(crate) has_unwritten_value: bool,
}

impl<'a> Problem<'a> {
    /// `calls` must all belong to the key with the number `key`.
    pub(crate) fn new(history: &'a History, key: usize, calls: &[Invocation]) -> Self {
        let is_get =
            |call: &Invocation| matches!(history.entry(call.index).effect, Effect::Get { .. });
        let calls: Vec<Invocation> =
            calls.iter().copied().filter(|call| call.returned.is_some() || !is_get(call)).collect();
        let (mut texts, root_and_len) = texts(history, key, &calls);
        let (mut classes, class_of) = classes(history, &calls);
        let has_unwritten_value = !segmentation::analyse(&mut texts, &root_and_len, &mut classes);
        // Leave out a write that never returned and whose text no get can have seen. The history is explained just as
        // well if that write never took effect.
        let is_left_out = |call: usize| {
            class_of[call].is_some_and(|class: usize| {
                calls[call].returned.is_none()
                    && (!classes[class].visible || classes[class].is_no_op())
            })
        };
        let (events, spans) = sort_events(&calls, is_left_out);

        let mut gets: Vec<(usize, State)> = Vec::new();
        for (call, at) in root_and_len.iter().enumerate() {
            if let Some((root, len)) = *at {
                gets.push((call, texts.prefix(root, len)));
            }
        }
        gets.sort_by_key(|&(_, state)| texts.rank(state));
        let ranks: Vec<_> = gets.iter().map(|&(_, state)| texts.rank(state)).collect();
        let mut steps: Vec<Step> = class_of
            .iter()
            .map(|class| Step::Write { class: class.unwrap_or(usize::MAX) })
            .collect();
        for (slot, &(call, state)) in gets.iter().enumerate() {
            steps[call] = Step::Get { state, slot };
        }

        let empty = texts.empty();
        let mut puts = Vec::new();
        for (call, class) in class_of.iter().enumerate() {
            let Some(class) = class.map(|class| &classes[class]).filter(|class| class.is_put)
            else {
                continue;
            };
            let state =
                if class.visible { texts.append(empty, class.text) } else { State::UNOBSERVED };
            puts.push((call, texts.extensions(state, &ranks)));
        }
        let gets: Vec<usize> = gets.into_iter().map(|(call, _)| call).collect();
        let sources = Sources::new(&spans, &gets, &puts);
        Self { calls, steps, spans, classes, events, texts, ranks, sources, has_unwritten_value }
    }
}

/// Collects the values that the gets among `calls` returned. The second result has one element per call. For a get, it
/// identifies the returned value by the index of a root (a stored value that begins with it) and by its length.
fn texts<'a>(
    history: &'a History,
    key: usize,
    calls: &[Invocation],
) -> (Prefixes<'a>, Vec<Option<(usize, usize)>>) {
    let found: Vec<Option<(usize, usize)>> = calls
        .iter()
        .map(|call| match history.entry(call.index).effect {
            Effect::Get { text, len } => Some((text, len)),
            Effect::Put(_) | Effect::Append(_) => None,
        })
        .collect();
    // For each text, the longest prefix that one of these gets returned.
    let mut longest: HashMap<usize, usize> = HashMap::new();
    for &(text, len) in found.iter().flatten() {
        let longest = longest.entry(text).or_default();
        *longest = len.max(*longest);
    }
    let numbers: Vec<usize> = longest.keys().copied().collect();
    let all = history.texts_of(key);
    let slices: Vec<&[u8]> =
        numbers.iter().map(|text| &all[*text].as_bytes()[..longest[text]]).collect();
    let texts = Prefixes::new(&slices);
    let root_of: HashMap<usize, usize> =
        numbers.into_iter().enumerate().map(|(i, text)| (text, texts.root_of(i))).collect();
    let located = found.into_iter().map(|at| at.map(|(text, len)| (root_of[&text], len))).collect();
    (texts, located)
}

/// Groups the writes among `calls` into classes of equal writes. Returns the classes, and the index of each call's
/// class.
fn classes<'a>(
    history: &'a History,
    calls: &[Invocation],
) -> (Vec<WriteClass<'a>>, Vec<Option<usize>>) {
    let mut classes: Vec<WriteClass<'a>> = Vec::new();
    let mut numbers: HashMap<(bool, &'a str), usize> = HashMap::new();
    let class_of = calls
        .iter()
        .map(|call| {
            let (is_put, text) = match &history.entry(call.index).effect {
                Effect::Get { .. } => return None,
                Effect::Put(text) => (true, text),
                Effect::Append(text) => (false, text),
            };
            let number = *numbers.entry((is_put, text)).or_insert(classes.len());
            if number == classes.len() {
                let text = text.as_bytes();
                classes.push(WriteClass { is_put, text, count: 0, visible: false, only_in: None });
            }
            classes[number].count += 1;
            Some(number)
        })
        .collect();
    (classes, class_of)
}

/// Sorts the call and return events of the operations by time, skipping the operations that are left out of the search.
/// Returns the events, and the positions of each operation's two events in that list.
fn sort_events(
    calls: &[Invocation],
    is_left_out: impl Fn(usize) -> bool,
) -> (Vec<Event>, Vec<Span>) {
    let mut events: Vec<(Duration, bool, Event)> = Vec::new();
    for (i, call) in calls.iter().enumerate().filter(|&(i, _)| !is_left_out(i)) {
        // Of equal times, calls come before returns.
        events.push((call.called, false, Event::Call(i)));
        events.extend(call.returned.map(|returned| (returned, true, Event::Return(i))));
    }
    events.sort_by_key(|&(time, is_return, _)| (time, is_return));
    let mut spans = vec![Span { call_at: Span::NEVER, return_at: Span::NEVER }; calls.len()];
    for (i, &(_, _, event)) in events.iter().enumerate() {
        match event {
            Event::Call(call) => spans[call].call_at = i + 1,
            Event::Return(call) => spans[call].return_at = i + 1,
        }
    }
    (events.into_iter().map(|(_, _, event)| event).collect(), spans)
}
