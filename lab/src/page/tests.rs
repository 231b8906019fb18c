//! The page of a small record in which a peer votes for a log that is longer but older.

use std::assert_matches;
use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use super::{AFTERMATH_MICROS, render, shortened, without_aftermath};
use crate::record::{Event, Failure, Kind, Record};

const MARKUP: &str = "</script><!--<img src=x onerror=alert(1)>";

fn state(server: usize, term: u64, role: &str, vote: usize, log: &[(u64, u64)]) -> Value {
    json!({
        "kind": "state", "server": server, "term": term, "role": role, "voted_for": vote,
        "commit_index": 1, "snapshot_index": 0, "snapshot_term": 0, "log": log,
    })
}

/// The four events of a call from S0 to S1 that succeeds.
fn call(id: u64, method: &str, args: Value, reply: Value) -> [Value; 4] {
    [
        json!({
            "kind": "call", "id": id, "from": 0, "to": 1, "method": method, "bytes": 9, "args": args,
        }),
        json!({ "kind": "deliver", "id": id }),
        json!({ "kind": "reply", "id": id, "bytes": 2, "reply": reply }),
        json!({ "kind": "return", "id": id, "fate": "ok" }),
    ]
}

fn wrong_vote() -> Record {
    let mut events = vec![json!({ "kind": "begin", "title": MARKUP, "servers": 2 })];
    events.extend(call(1, "AppendEntries", json!({ "entries": [] }), json!({ "success": true })));
    events.push(state(1, 2, "follower", 1, &[(1, 1), (2, 1)]));
    events.push(state(0, 3, "candidate", 0, &[(1, 4)]));
    events.extend(call(2, "RequestVote", json!({ MARKUP: MARKUP }), json!({ "granted": true })));
    events.push(state(1, 3, "follower", 0, &[(1, 1), (2, 1)]));

    let at_time = |(t, mut event): (u64, Value)| {
        event["t"] = t.into();
        serde_json::from_value(event).unwrap()
    };
    let events = (0..).zip(events).map(at_time).collect();
    let failure =
        Failure { t: 11, ..Failure::rule_violation("section 5.4.1", MARKUP.to_owned(), &[1, 0]) };
    Record { test: MARKUP.to_owned(), seed: u64::MAX, failure: Some(failure), events }
}

#[test]
fn a_students_text_cannot_close_the_script_element() {
    let page = render(&wrong_vote());
    assert_eq!(page.matches("</script").count(), 2);
    assert!(!page.contains("<img") && !page.contains("<!--"));
    assert!(!page.contains("://"), "the page loads nothing");
}

#[test]
fn a_long_run_loses_its_oldest_messages_and_no_state() {
    let record = wrong_vote();
    assert_eq!(shortened(&record, 8), record);

    let events = shortened(&record, 4).events;
    assert_matches!(&events[1].kind, Kind::Log { text, .. } if text.contains("left out"));
    assert_eq!(events[2..], record.events[5..]);
}

#[test]
fn the_page_keeps_only_the_final_states_from_long_after_the_cause() {
    let mut record = wrong_vote();
    record.events[1..].iter_mut().for_each(|event| event.t += AFTERMATH_MICROS);
    assert_eq!(without_aftermath(&record), record);

    record.events[0] = Event { t: 0, kind: Kind::Cause { text: String::new() } };
    let events = without_aftermath(&record).events;
    let kinds: Vec<_> = events[2..].iter().map(|event| &event.kind).collect();
    assert_eq!(kinds, [&record.events[6].kind, &record.events[11].kind]);
}

#[test]
#[ignore = "needs chromium"]
fn a_browser_shows_the_wrong_vote_and_both_logs() {
    let folder = std::env::temp_dir().join(format!("oarlock-lab-page-{}", std::process::id()));
    fs::create_dir(&folder).unwrap();
    fs::write(folder.join("page.html"), render(&wrong_vote())).unwrap();

    let mut chromium = Command::new("chromium");
    chromium.args(["--headless", "--disable-gpu", "--no-first-run", "--disable-sync"]);
    chromium.args(["--disable-background-networking", "--disable-component-update"]);
    // Chromium refuses to start its sandbox as root.
    if Command::new("id").arg("-u").output().unwrap().stdout == b"0\n" {
        chromium.arg("--no-sandbox");
    }
    chromium.args(["--user-data-dir=profile", "--dump-dom", "page.html"]).current_dir(&folder);
    let output = chromium.output().expect("chromium is on the PATH");
    fs::remove_dir_all(&folder).unwrap();

    let dom = String::from_utf8_lossy(&output.stdout);
    let shown = dom.split("<script id=\"record\"").next().unwrap();
    let expected = [
        "seed 18446744073709551615",
        "class=\"failed\">&lt;/script&gt;&lt;!--&lt;img src=x",
        "<li class=\"state wrong\"><time class=\"\">0.000 s</time><span class=\"\">S1 is follower in term 3, votes for S0<",
        "heartbeats (1)",
        "<li class=\"failure current\">",
    ];
    for piece in expected {
        assert!(shown.contains(piece), "no {piece:?} in {shown}\n{output:?}");
    }
    assert_eq!(shown.matches("<tr class=\"blamed\">").count(), 2);
    assert_eq!(shown.matches("<td class=\"entry").count(), 4 + 2);
    assert!(!shown.contains("<img") && !shown.contains("AppendEntries"));
}
