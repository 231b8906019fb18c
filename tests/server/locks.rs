//! `oarlock lock`, and locks that Redis clients make of scripts.

use std::io::{BufRead as _, BufReader, Read};
use std::process::{Child, Command, Stdio};

use redis::Commands as _;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use crate::support::processes::{Nodes, oarlock, wait_for};

/// Prints the fencing number, and waits for the end of its input.
const JOB: &str = "echo $OARLOCK_FENCING_NUMBER; read line; exit 42";

/// A shell command that leaves behind a process which is hard to kill: it ignores SIGTERM, runs in
/// another session, and is orphaned. The command prints the pid of that process, and the pid of the
/// watchdog process that `oarlock lock` starts to supervise the command.
const STUBBORN: &str =
    "trap '' TERM; echo $PPID $(setsid sleep 300 >/dev/null 2>&1 & echo $!); read line";

fn lock(nodes: &Nodes, flags: &[&str]) -> Command {
    let mut command =
        oarlock(["lock", "job", "--addr", &[1, 2, 3].map(|id| nodes.client_addr(id)).join(",")]);
    command.args(flags).arg("--");
    command
}

struct Holder(Child);

impl Holder {
    fn start(nodes: &Nodes, ttl: &str, script: &str) -> Self {
        Self::spawn(lock(nodes, &["--ttl", ttl]), script)
    }

    fn spawn(mut command: Command, script: &str) -> Self {
        command.args(["sh", "-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(command.stderr(Stdio::piped()).spawn().unwrap())
    }

    fn numbers<const N: usize>(&mut self) -> [i32; N] {
        let line = line(self.0.stdout.as_mut());
        let numbers: Vec<i32> = line.split_whitespace().map(|word| word.parse().unwrap()).collect();
        numbers.try_into().unwrap_or_else(|_| panic!("{line}: {}", self.remark()))
    }

    fn remark(&mut self) -> String {
        line(self.0.stderr.as_mut())
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    fn code(&mut self) -> Option<i32> {
        wait_for("the holder's end", || self.0.try_wait().unwrap()).code()
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn line(pipe: Option<impl Read>) -> String {
    let mut lines = BufReader::with_capacity(1, pipe.unwrap()).lines();
    lines.next().map_or_default(Result::unwrap)
}

fn lives(pid: i32) -> bool {
    test_kill_process(Pid::from_raw(pid).unwrap()).is_ok()
}

fn cluster() -> Nodes {
    let nodes = Nodes::start();
    nodes.leader();
    nodes
}

#[test]
fn the_second_holder_waits_through_renewals_and_a_fail_over() {
    let mut nodes = cluster();
    // The first holder of the lock is given only the address of the node that will be killed.
    let leader = nodes.leader();
    let mut first =
        Holder::spawn(oarlock(["lock", "job", "--addr", &nodes.client_addr(leader), "--"]), JOB);
    let [first_number] = first.numbers();
    let mut second = Holder::start(&nodes, "10s", JOB);
    assert_eq!(second.remark(), "oarlock: waiting for the lock \"job\"");

    nodes.kill(leader);
    let mut redis = nodes.redis(leader % 3 + 1);
    let holder: String = wait_for("an answer", || redis.get("lock:job").ok());
    let impatient = lock(&nodes, &["--wait", "11s"]).arg("true").output().unwrap();
    assert_eq!(impatient.status.code(), Some(7));
    assert_eq!(wait_for("an answer", || redis.get::<_, String>("lock:job").ok()), holder);

    drop(first.0.stdin.take());
    assert_eq!(first.code(), Some(42));
    assert!(second.numbers() > [first_number]);
}

#[test]
fn signals_and_exit_codes_are_passed_on_and_the_lock_is_released() {
    let nodes = cluster();
    let mut holder = Holder::start(&nodes, "1h", "trap 'exit 9' TERM; sleep 300 & echo $!; wait");
    let [sleeper] = holder.numbers();
    let mut waiting = Holder::start(&nodes, "1h", JOB);
    waiting.remark();
    waiting.signal(Signal::TERM);
    assert_eq!(waiting.code(), Some(128 + 15));
    holder.signal(Signal::TERM);
    assert_eq!((holder.code(), lives(sleeper)), (Some(9), false));
    for (command, code) in [
        (&["/no/such/file"][..], 127),
        (&["/"], 126),
        (&["sh", "-c", "kill -9 $$"], 137),
        (&["true"], 0),
    ] {
        let output =
            lock(&nodes, &["--wait", "30s", "--ttl", "1h"]).args(command).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
    }
}

#[test]
fn a_killed_holder_ends_its_command_before_the_next_begins() {
    let nodes = cluster();
    let mut first = Holder::start(&nodes, "10s", STUBBORN);
    let [_, sleeper] = first.numbers();
    first.signal(Signal::KILL);
    let mut second = Holder::start(&nodes, "10s", STUBBORN);
    let [watchdog, next_sleeper] = second.numbers();
    assert!(!lives(sleeper));

    kill_process(Pid::from_raw(watchdog).unwrap(), Signal::KILL).unwrap();
    assert_eq!((second.code(), lives(next_sleeper)), (Some(128 + 9), false));
    Holder::start(&nodes, "10s", JOB).numbers::<1>();
}

#[test]
fn a_lock_that_is_deleted_or_cannot_be_renewed_ends_its_command() {
    let mut nodes = cluster();
    let mut holder = Holder::start(&nodes, "10s", STUBBORN);
    let [_, sleeper] = holder.numbers();
    wait_for("an answer", || nodes.redis(1).del::<_, ()>("lock:job").ok());
    assert_eq!((holder.code(), lives(sleeper)), (Some(6), false));
    assert!(holder.remark().contains("a client has changed it"));

    let mut holder = Holder::start(&nodes, "5s", STUBBORN);
    let [watchdog, sleeper] = holder.numbers();
    kill_process(Pid::from_raw(watchdog).unwrap(), Signal::STOP).unwrap();
    (1..=2).for_each(|id| nodes.kill(id));
    assert_eq!((holder.code(), lives(sleeper)), (Some(6), false));
    assert!(holder.remark().contains("did not renew it in time"));
}

#[test]
#[ignore = "needs strace"]
fn a_command_that_may_not_be_signalled_is_named_and_waited_for() {
    let nodes = cluster();
    let mut command = Command::new("strace");
    command.args([
        "-f",
        "-qq",
        "-o",
        "/dev/null",
        "-e",
        "trace=kill",
        "-e",
        "inject=kill:error=EPERM",
    ]);
    let locking = lock(&nodes, &[]);
    command.arg(locking.get_program()).args(locking.get_args());
    let mut holder = Holder::spawn(command, "echo $PPID $$; read line; exit 42");
    let [watchdog, job] = holder.numbers();

    kill_process(Pid::from_raw(watchdog).unwrap(), Signal::TERM).unwrap();
    let remark = holder.remark();
    assert!(
        remark.starts_with(&format!("oarlock: not permitted to signal process {job} (sh)")),
        "{remark}"
    );
    assert!(lives(job));
}

#[test]
fn a_loaded_script_releases_a_lock_in_a_transaction_after_all_nodes_were_killed() {
    let mut nodes = cluster();
    let release =
        "return redis.call('get', KEYS[1]) == ARGV[1] and redis.call('del', KEYS[1]) or 0";
    let take = "local token = math.random(1e9) .. tostring({}) redis.call('set', KEYS[1], token, 'ex', 600) return token";
    let ask = |words: &[&str]| -> String {
        wait_for("an answer", || redis::Cmd::new().arg(words).query(&mut nodes.redis(1)).ok())
    };
    let (hash, token) = (ask(&["script", "load", release]), ask(&["eval", take, "1", "lock"]));
    (1..=3).for_each(|id| nodes.kill(id));
    (1..=3).for_each(|id| nodes.start_node(id));
    let mut redis = nodes.redis(nodes.leader() % 3 + 1);
    assert_eq!(wait_for("an answer", || redis.get::<_, String>("lock").ok()), token);
    let mut transaction = redis::pipe();
    for token in ["another", &token] {
        transaction.atomic().cmd("evalsha").arg(&[&hash, "1", "lock", token]);
    }
    assert_eq!(transaction.query::<(i64, i64)>(&mut redis).unwrap(), (0, 1));
}

#[test]
fn the_end_of_the_command_sends_no_hang_up_to_a_stopped_process_of_the_caller() {
    let nodes = cluster();
    // The command waits for up to about 5 s until its parent, the watchdog process of
    // `oarlock lock`, has moved to a session of its own.
    let command = "until [ $(cut -d' ' -f6 /proc/$PPID/stat) = $PPID ] || [ $((n += 1)) = 500 ]; \
                   do sleep 0.01; done";
    let script = r#"sleep 300 & kill -STOP $!; "$0" lock job --addr "$1" -- sh -c "$2"
                    grep State /proc/$!/status; kill -KILL $!"#;

    let mut caller = Command::new("setsid");
    caller.args(["--wait", "sh", "-c", script, env!("CARGO_BIN_EXE_oarlock")]);
    let output = caller.args([&nodes.client_addr(1), command]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "State:\tT (stopped)\n");
}
