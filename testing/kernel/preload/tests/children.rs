//! Child processes share their parent's virtual time and network, and otherwise behave as on Linux.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};

use oarlock_kernel::Host;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, setrlimit};

fn child(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_simulated_child"));
    command.args(arguments).envs(oarlock_kernel_preload::environment());
    command
}

/// Starts a child that connects to the returned listener.
fn start_client(role: &str) -> (Child, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (child(&[role, &address]).spawn().unwrap(), listener)
}

fn accept(listener: &TcpListener) -> TcpStream {
    let (stream, _) = listener.accept().unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    stream
}

fn read_byte(mut stream: &TcpStream) -> Result<u8, ErrorKind> {
    let mut byte = [0];
    stream.read_exact(&mut byte).map(|()| byte[0]).map_err(|error| error.kind())
}

#[track_caller]
fn assert_echoes(mut stream: &TcpStream) {
    stream.write_all(&[7]).unwrap();
    assert_eq!(read_byte(stream), Ok(7));
}

fn signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).unwrap();
}

#[virtual_time::test]
fn a_child_sleeps_in_virtual_time_and_has_the_wall_clock_of_its_host() {
    let host = Host::new(1);
    host.set_wall_error_millis(-600_000);
    let output = host.enter(|| child(&["time-in-an-hour"]).output()).unwrap();

    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), (now - 600).to_string());
    assert_eq!(oarlock_kernel::elapsed().as_secs(), 3600);
}

#[virtual_time::test]
fn pipes_carry_more_than_they_hold() {
    let input: Vec<u8> = (0..=u8::MAX).cycle().take(300_000).collect();
    let mut command = child(&["copy-input"]);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();

    child.stdin.take().unwrap().write_all(&input).unwrap();
    assert!(child.wait_with_output().unwrap().stdout == input);
}

#[virtual_time::test]
fn a_stopped_child_replies_after_it_continues_and_a_killed_one_closes_its_sockets() {
    let (mut child, listener) = start_client("echo");
    let mut stream = accept(&listener);
    assert_echoes(&stream);

    signal(&child, Signal::STOP);
    stream.write_all(&[1]).unwrap();
    assert_eq!(read_byte(&stream), Err(ErrorKind::WouldBlock));
    signal(&child, Signal::CONT);
    assert_eq!(read_byte(&stream), Ok(1));

    assert_eq!(child.try_wait().unwrap(), None);
    signal(&child, Signal::TERM);
    assert_eq!(read_byte(&stream), Err(ErrorKind::UnexpectedEof));
    assert_eq!(child.wait().unwrap().signal(), Some(Signal::TERM.as_raw()));
}

#[virtual_time::test]
fn the_run_goes_on_after_a_child_has_crashed_in_its_turn() {
    let no_core_dump = Rlimit { current: Some(0), ..getrlimit(Resource::Core) };
    setrlimit(Resource::Core, no_core_dump).unwrap();

    let status = child(&["abort"]).status().unwrap();
    assert_eq!(status.signal(), Some(Signal::ABORT.as_raw()));
}

#[virtual_time::test]
fn exec_closes_the_sockets_and_the_new_program_is_simulated() {
    let (mut child, listener) = start_client("exec");
    assert_eq!(read_byte(&accept(&listener)), Err(ErrorKind::UnexpectedEof));
    assert_echoes(&accept(&listener));
    child.kill().unwrap();
    child.wait().unwrap();
}

#[virtual_time::test]
fn a_grandchild_is_simulated_and_is_killed_with_its_parent() {
    let (mut child, listener) = start_client("spawn");
    let stream = accept(&listener);
    assert_echoes(&stream);

    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(read_byte(&stream), Err(ErrorKind::UnexpectedEof));
}

#[test]
fn a_seed_decides_the_order_of_the_threads_of_all_processes() {
    use virtual_time::process;

    if !process::is_own_process() {
        return process::run(process::command_for(&process::this_executable()));
    }
    let run = |seed| {
        oarlock_kernel::run(seed, || {
            let (mut child, listener) = start_client("race");
            let order = [(); 4].map(|()| read_byte(&accept(&listener)));
            assert!(child.wait().unwrap().success());
            (order, oarlock_kernel::fingerprint())
        })
    };

    let runs = [1, 2, 3, 4].map(run);
    assert_eq!([1, 2, 3, 4].map(run), runs);
    assert!(runs.iter().any(|(order, _)| *order != runs[0].0), "{runs:?}");
}
