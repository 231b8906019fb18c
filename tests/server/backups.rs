//! A backup is made while clients write, and is restored, as `docs/operations.md` describes.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use redis::Commands as _;

use crate::processes::{Nodes, Start, run_err, run_ok, wait_for};

#[test]
fn a_backup_has_every_write_that_was_answered_before_it_and_none_without_those_before() {
    let args = ["--snapshot-log-bytes", "65536"].map(str::to_owned).to_vec();
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = Nodes::start_in(dir, Start { args, ..Start::default() });
    let parent = nodes.path().to_path_buf();
    let place = |id: usize| parent.join(format!("backup-{id}")).display().to_string();
    wait_for("a write", || nodes.redis(1).set_ex::<_, _, ()>("session", "1", 1000).ok());
    let (over, answered) = (AtomicBool::new(false), AtomicU32::new(0));
    let answered_before = std::thread::scope(|scope| {
        let mut connection = nodes.redis(1);
        let (over, answered) = (&over, &answered);
        scope.spawn(move || {
            while !over.load(Ordering::SeqCst) {
                let number = answered.load(Ordering::SeqCst);
                let set: redis::RedisResult<()> = connection.set(number, "x".repeat(1000));
                answered.fetch_add(u32::from(set.is_ok()), Ordering::SeqCst);
            }
        });
        let before = [1, 2, 3].map(|id| {
            wait_for("it has taken a snapshot", || {
                let status = nodes.status(id)?;
                let own = &status["members"][id - 1]["status"];
                (own["first_index"].as_u64()? > 1).then_some(())
            });
            let before = answered.load(Ordering::SeqCst);
            let said = run_ok(&["backup", &place(id), "--addr", &nodes.client_addr(id)]);
            assert!(said.contains("read again and whole"), "{said}");
            before
        });
        over.store(true, Ordering::SeqCst);
        before
    });
    // It is no node's directory, and not overwritten.
    let error = run_err(&["backup", &place(1), "--addr", &nodes.client_addr(1)]);
    assert!(error.contains("is there already"), "{error}");
    let mut args = nodes.serve_args(1);
    args[4] = place(1);
    let error = run_err(&args.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(error.contains("a backup") && error.contains("log new-cluster"), "{error}");

    let backups = [1, 2, 3].map(place);
    for (backup, before) in backups.iter().zip(answered_before) {
        let new = nodes.new_place();
        fs::rename(backup, nodes.dir_of(new)).unwrap();
        let dir = nodes.dir_of(new).display().to_string();
        run_ok(&["log", "new-cluster", &dir, &nodes.member(new)]);
        nodes.start_node(new);
        let mut connection = nodes.redis(new);
        wait_for("it serves alone", || connection.set::<_, _, ()>("after", "1").ok());
        assert!((500..=1000).contains(&connection.ttl::<_, i64>("session").unwrap()));
        assert!(connection.pexpire::<_, bool>("session", 1).unwrap());
        wait_for("it expires", || connection.exists("session").ok().filter(|is: &bool| !is));
        let keys: u32 = redis::cmd("DBSIZE").query(&mut connection).unwrap();
        assert!(keys > before, "{keys} keys, {before} were answered before");
        for number in 0..keys - 1 {
            assert!(connection.exists::<_, bool>(number).unwrap(), "{number} of {keys}");
        }
    }
}
