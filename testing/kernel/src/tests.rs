//! Tests of the simulated kernel. The TCP tests also run on real Linux, and must observe the same behaviour there.

use std::collections::HashSet;
use std::env;
use std::fs::{self, File};
use std::hint::black_box;
use std::io::{BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::thread::{self, sleep};
use std::time::{Duration, Instant, SystemTime};

use oarlock_sync::simulated_process::{ProcessLocal, pass_time_for};
use parking_lot::Mutex;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use socket2::SockRef;

use crate::{
    CountingAllocator, Host, cut, cut_one_way, elapsed, fingerprint, heal, run, set_bandwidth,
    set_latency,
};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const SERVER: Host = Host::new(1);
const SECOND: Duration = Duration::from_secs(1);

/// Runs the rest of the test in a process of its own, as [`run`] requires.
macro_rules! own_process {
    () => {
        if has_run_in_child() {
            return;
        }
    };
}

/// Starts this program again for the current test alone, unless it is that child.
///
/// `oarlock-virtual-time` has the same helper, but depends on this crate. Using it here would link the replaced
/// functions of the C library twice.
fn has_run_in_child() -> bool {
    const ALONE: [&str; 2] = ["--exact", "--test-threads=1"];

    if env::args().skip(1).take(ALONE.len()).eq(ALONE) {
        return false;
    }

    // The test harness names a thread after its test.
    let test = thread::current().name().unwrap().to_owned();
    let output = Command::new(env::current_exe().unwrap()).args(ALONE).arg(test).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("1 passed"), "{output:?}");
    true
}

/// Runs `test` on the real Linux and in the simulation, with the two ends of a connection.
fn on_both(test: fn(TcpStream, TcpStream)) {
    let connect_and_test = || {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect_timeout(&listener.local_addr().unwrap(), 60 * SECOND);
        test(near.unwrap(), listener.accept().unwrap().0);
    };
    connect_and_test();
    run(1, connect_and_test);
}

/// Waits until `stream` reports any of `flags`, an error or a hang-up, and returns the reported flags.
fn wait_for(stream: &TcpStream, flags: EventFlags) -> EventFlags {
    let epoll = epoll::create(CreateFlags::CLOEXEC).unwrap();
    epoll::add(&epoll, stream, EventData::new_u64(0), flags).unwrap();
    let mut events = Vec::with_capacity(1);
    epoll::wait(&epoll, rustix::buffer::spare_capacity(&mut events), None).unwrap();
    events[0].flags
}

/// Connects to a thread on [`SERVER`], which then does `work` with its end.
fn connect_to(work: impl FnOnce(TcpStream) + Send + 'static) -> TcpStream {
    SERVER.spawn("server", || work(TcpListener::bind("0.0.0.0:80").unwrap().accept().unwrap().0));
    sleep(SECOND);
    TcpStream::connect((SERVER.address(), 80)).unwrap()
}

fn echo(stream: TcpStream) {
    let mut byte = [0];
    while (&stream).read_exact(&mut byte).is_ok() {
        (&stream).write_all(&byte).unwrap();
    }
}

#[test]
fn a_seed_decides_the_order_of_threads_and_of_hash_sets() {
    own_process!();
    let orders = |seed| {
        run(seed, || {
            let (sender, receiver) = crossbeam_channel::bounded(1);
            for number in 0..8 {
                let sender = sender.clone();
                thread::spawn(move || sender.send(number).unwrap());
            }
            let arrived: Vec<u32> = receiver.iter().take(8).collect();
            let hashed: Vec<u32> = (0..32).collect::<HashSet<u32>>().into_iter().collect();
            (arrived, hashed, fingerprint())
        })
    };

    let first = orders(1);
    let other = orders(2);
    assert_eq!(first, orders(1));
    assert!(first.0 != other.0 && first.1 != other.1 && first.2 != other.2);
}

#[test]
fn the_address_of_a_lock_makes_no_difference() {
    own_process!();
    let contend = |lock: &Mutex<Vec<u32>>| {
        thread::scope(|scope| {
            for number in 0..4 {
                scope.spawn(move || {
                    for _ in 0..50 {
                        let mut order = lock.lock();
                        order.push(number);
                        sleep(SECOND / 5000);
                    }
                });
            }
        });
        lock.lock().clone()
    };

    let locks = [(); 8].map(|()| Mutex::default());
    let orders: HashSet<Vec<u32>> = locks.iter().map(|lock| run(1, || contend(lock))).collect();
    assert_eq!(orders.len(), 1);
}

#[test]
fn a_thread_that_waits_for_a_lock_gets_it_when_the_holder_wakes() {
    own_process!();
    let waited = run(1, || {
        let lock = Arc::new(Mutex::new(()));
        let guard = lock.lock();
        let waiter = thread::spawn({
            let lock = Arc::clone(&lock);
            move || {
                let began = Instant::now();
                assert!(lock.try_lock_for(SECOND).is_none());
                drop(lock.lock());
                began.elapsed()
            }
        });
        sleep(3600 * SECOND);
        drop(guard);
        waiter.join().unwrap()
    });
    assert_eq!(waited.as_secs_f64().round() as i64, 3600);
}

#[test]
fn each_host_has_a_wall_clock_of_its_own() {
    own_process!();
    run(1, || {
        SERVER.set_wall_error_millis(7_200_500);
        let wrong = SERVER.spawn("clock", SystemTime::now).join().unwrap();
        assert_eq!(wrong.duration_since(SystemTime::now()).unwrap().as_secs(), 7200);
    });
}

#[test]
fn a_stream_carries_more_than_its_buffers_hold() {
    own_process!();
    on_both(|mut near, mut far| {
        let bytes: Vec<u8> = (0..1_000_000u32).map(|number| (number % 251) as u8).collect();
        let reader = thread::spawn(move || {
            let mut read = Vec::new();
            far.read_to_end(&mut read).map(|_| read)
        });
        near.write_all(&bytes).unwrap();
        near.shutdown(Shutdown::Write).unwrap();
        assert!(reader.join().unwrap().unwrap() == bytes);
    });
}

#[test]
fn closing_with_unread_bytes_resets_and_earlier_bytes_are_still_read() {
    own_process!();
    on_both(|mut near, mut far| {
        far.write_all(b"a").unwrap();
        near.write_all(b"unread").unwrap();
        wait_for(&far, EventFlags::IN);
        wait_for(&near, EventFlags::IN);
        drop(far);

        assert_eq!(wait_for(&near, EventFlags::empty()), EventFlags::ERR | EventFlags::HUP);
        assert_eq!(near.read(&mut [0; 8]).unwrap(), 1);
        assert_eq!(near.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(near.write(b"b").unwrap_err().kind(), ErrorKind::BrokenPipe);
    });
}

#[test]
fn bytes_to_a_closed_socket_are_accepted_once() {
    own_process!();
    on_both(|mut near, far| {
        drop(far);
        assert_eq!(wait_for(&near, EventFlags::RDHUP), EventFlags::RDHUP);
        near.write_all(b"late").unwrap();

        assert_eq!(wait_for(&near, EventFlags::empty()), EventFlags::ERR | EventFlags::HUP);
        assert_eq!(near.read(&mut [0; 8]).unwrap(), 0);
        assert_eq!(near.take_error().unwrap().unwrap().kind(), ErrorKind::BrokenPipe);
    });
}

#[test]
fn a_shutdown_through_another_descriptor_ends_a_read() {
    own_process!();
    on_both(|mut near, _far| {
        near.set_read_timeout(Some(SECOND / 100)).unwrap();
        assert_eq!(near.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        near.set_read_timeout(None).unwrap();

        let handle = near.try_clone().unwrap();
        let reader = thread::spawn(move || near.read(&mut [0]).unwrap());
        handle.shutdown(Shutdown::Both).unwrap();
        assert_eq!(reader.join().unwrap(), 0);
    });
}

#[test]
fn a_write_to_an_eventfd_ends_one_wait() {
    own_process!();
    on_both(|_, _| {
        let epoll = epoll::create(CreateFlags::CLOEXEC).unwrap();
        let event = eventfd(0, EventfdFlags::NONBLOCK).unwrap();
        epoll::add(&epoll, &event, EventData::new_u64(7), EventFlags::IN | EventFlags::ET).unwrap();
        rustix::io::write(&event, &1u64.to_ne_bytes()).unwrap();

        let wait = || {
            let mut events = Vec::with_capacity(4);
            let room = rustix::buffer::spare_capacity(&mut events);
            epoll::wait(&epoll, room, Some(&Timespec::default())).unwrap()
        };
        assert_eq!([wait(), wait()], [1, 0]);
    });
}

#[test]
fn epoll_reports_sockets_in_the_order_in_which_they_became_ready() {
    own_process!();
    run(1, || {
        set_latency(Duration::ZERO..Duration::ZERO);
        let listener = TcpListener::bind("127.0.0.1:80").unwrap();
        let epoll = epoll::create(CreateFlags::CLOEXEC).unwrap();
        let pairs = [0, 1, 2].map(|token| {
            let near = TcpStream::connect("127.0.0.1:80").unwrap();
            let far = listener.accept().unwrap().0;
            epoll::add(&epoll, &far, EventData::new_u64(token), EventFlags::IN).unwrap();
            (near, far)
        });

        for position in [1, 2, 0] {
            (&pairs[position].0).write_all(b"a").unwrap();
        }
        sleep(SECOND);
        let mut events = Vec::with_capacity(3);
        epoll::wait(&epoll, rustix::buffer::spare_capacity(&mut events), None).unwrap();
        let tokens: Vec<u64> = events.iter().map(|event| { event.data }.u64()).collect();
        assert_eq!(tokens, [1, 2, 0]);
    });
}

#[test]
fn a_cut_link_delays_bytes_and_a_long_cut_breaks_the_connection() {
    own_process!();
    run(1, || {
        let mut stream = connect_to(echo);
        SockRef::from(&stream).set_tcp_user_timeout(Some(5 * SECOND)).unwrap();

        cut(Host::default(), SERVER);
        stream.write_all(b"a").unwrap();
        sleep(2 * SECOND);
        heal(Host::default(), SERVER);
        stream.read_exact(&mut [0]).unwrap();
        // The retransmissions come after 0.2, 0.6, 1.4 and 3 s.
        assert_eq!(elapsed().as_secs(), 4);

        cut(Host::default(), SERVER);
        stream.write_all(b"b").unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(elapsed().as_secs(), 9);
    });
}

#[test]
fn a_link_that_is_cut_one_way_delivers_the_first_bytes_of_the_other_direction_once() {
    own_process!();
    run(1, || {
        let (sender, arrivals) = crossbeam_channel::unbounded();
        let mut stream = connect_to(move |stream| {
            for byte in BufReader::new(stream).bytes() {
                sender.send((byte.unwrap(), elapsed().as_secs())).unwrap();
            }
        });

        cut_one_way(SERVER, Host::default());
        stream.write_all(b"a").unwrap();
        sleep(2 * SECOND);
        stream.write_all(b"b").unwrap();
        heal(SERVER, Host::default());
        sleep(5 * SECOND);

        // Byte `b` arrives at second 4, because it must wait for the retransmission of earlier data, which happens 3 s
        // after the cut.
        assert_eq!(arrivals.try_iter().collect::<Vec<_>>(), [(b'a', 1), (b'b', 4)]);
    });
}

#[test]
fn connections_share_the_bandwidth_of_their_link() {
    own_process!();
    run(1, || {
        let listener = SERVER.spawn("listener", || TcpListener::bind("0.0.0.0:80").unwrap());
        let listener = listener.join().unwrap();
        set_bandwidth(Host::default(), SERVER, Some(1_000_000));

        let transfers = [3_000_000, 1_000_000].map(|len| {
            let mut near = TcpStream::connect((SERVER.address(), 80)).unwrap();
            let mut far = listener.accept().unwrap().0;
            thread::spawn(move || near.write_all(&vec![7; len]).unwrap());
            thread::spawn(move || {
                assert_eq!(far.read_to_end(&mut Vec::new()).unwrap(), len);
                elapsed().as_secs_f64().round() as i64
            })
        });
        assert_eq!(transfers.map(|transfer| transfer.join().unwrap()), [4, 2]);
    });
}

#[test]
fn bytes_that_are_written_just_before_a_reset_arrive() {
    own_process!();
    on_both(|mut near, mut far| {
        SockRef::from(&far).set_linger(Some(Duration::ZERO)).unwrap();
        far.write_all(b"a").unwrap();
        drop(far);

        assert_eq!(near.read(&mut [0; 8]).unwrap(), 1);
        assert_eq!(near.read(&mut [0; 8]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn a_host_that_is_killed_with_a_process_local_lock_blocks_no_other_process() {
    static LOCK: ProcessLocal<Mutex<()>> = ProcessLocal::new(Mutex::default);

    own_process!();
    run(1, || {
        let is_free_at = |host: Host| host.spawn("probe", || !LOCK.is_locked()).join().unwrap();
        SERVER.spawn("holder", || {
            let _guard = LOCK.lock();
            sleep(3600 * SECOND);
        });
        sleep(SECOND);

        assert_eq!([SERVER, Host::new(2)].map(is_free_at), [false, true]);
        SERVER.kill();
        assert!(is_free_at(SERVER));
    });
}

#[test]
fn the_steps_of_a_script_take_time_in_proportion() {
    own_process!();
    run(1, || {
        SERVER.set_hardware(1 << 30, Duration::from_micros(1));
        SERVER.spawn("script", || pass_time_for(3_000_000)).join().unwrap();
        assert_eq!(elapsed().as_secs(), 3);
    });
}

#[test]
fn the_heap_is_counted_for_each_host_until_it_is_killed() {
    own_process!();
    run(1, || {
        let allocate_twice =
            || (0..2).for_each(|_| drop(black_box(vec![1_u8; (5 << 20) + 100_000])));
        SERVER.spawn("allocator", allocate_twice).join().unwrap();

        assert_eq!([SERVER, Host::new(2)].map(|host| host.peak_heap_bytes() >> 20), [5, 0]);
        SERVER.kill();
        assert_eq!(SERVER.peak_heap_bytes(), 0);
    });
}

#[test]
fn a_paused_host_answers_later_and_a_killed_one_never() {
    own_process!();
    run(1, || {
        let mut stream = connect_to(echo);
        stream.set_read_timeout(Some(SECOND)).unwrap();

        SERVER.set_paused(true);
        stream.write_all(b"a").unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        SERVER.set_paused(false);
        assert_eq!(stream.read(&mut [0]).unwrap(), 1);

        SERVER.kill();
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
        let refused = TcpStream::connect((SERVER.address(), 80)).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    });
}

#[test]
fn a_silently_killed_host_is_detected_only_when_data_is_sent_to_it() {
    own_process!();
    run(1, || {
        let mut stream = connect_to(echo);
        stream.set_read_timeout(Some(SECOND)).unwrap();

        SERVER.kill_silently();
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::WouldBlock);
        stream.write_all(b"a").unwrap();
        assert_eq!(stream.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn a_killed_host_loses_the_locks_of_its_files() {
    own_process!();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("lock");
    run(1, || {
        let own = File::create(&path).unwrap();
        let path = path.clone();
        SERVER.spawn("holder", move || {
            let file = File::open(path).unwrap();
            file.try_lock().unwrap();
            sleep(3600 * SECOND);
        });
        sleep(SECOND);

        assert!(own.try_lock().is_err());
        SERVER.kill();
        own.try_lock().unwrap();
    });
}

#[test]
fn a_disk_has_its_configured_capacity_and_speed() {
    own_process!();
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    run(1, || {
        Host::default().change_disk(|disk| {
            disk.free_bytes = 8192;
            disk.slow_files = Some(("/slow".to_owned(), 10 * SECOND));
        });
        fs::write(path("first"), [0; 5000]).unwrap();
        assert_eq!(fs::write(path("second"), [0]).unwrap_err().kind(), ErrorKind::StorageFull);
        fs::remove_file(path("first")).unwrap();
        fs::write(path("second"), [0]).unwrap();
        assert_eq!(elapsed().as_secs(), 0);

        File::create(path("slow")).unwrap().sync_all().unwrap();
        assert_eq!(elapsed().as_secs(), 10);
    });
}

#[test]
fn a_file_is_modified_at_the_wall_time_of_its_host() {
    own_process!();
    run(1, || {
        sleep(3600 * SECOND);
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"data").unwrap();

        let age = file.metadata().unwrap().modified().unwrap().elapsed().unwrap();
        assert!(age < SECOND, "{age:?}");
    });
}

#[test]
fn listeners_on_one_port_are_told_apart_by_their_addresses() {
    own_process!();
    let test = || {
        let first = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = first.local_addr().unwrap().port();
        let second = TcpListener::bind(("127.0.0.2", port)).unwrap();
        assert_eq!(TcpListener::bind(("0.0.0.0", port)).unwrap_err().kind(), ErrorKind::AddrInUse);

        let stream = TcpStream::connect(("127.0.0.2", port)).unwrap();
        assert_eq!(second.accept().unwrap().1, stream.local_addr().unwrap());
        drop(second);
        assert_eq!(
            TcpStream::connect(("127.0.0.2", port)).unwrap_err().kind(),
            ErrorKind::ConnectionRefused
        );
    };
    test();
    run(1, test);
}

/// `rustix` implements `poll` with `ppoll`. The real function would report a simulated socket as invalid, which a
/// caller would mistake for readiness.
#[test]
fn poll_reports_a_hang_up_only_after_the_peer_has_closed() {
    own_process!();
    on_both(|one, other| {
        let has_hung_up = |seconds| {
            let timeout = Timespec { tv_sec: seconds, tv_nsec: 0 };
            poll(&mut [PollFd::new(&other, PollFlags::RDHUP)], Some(&timeout)).unwrap() == 1
        };
        assert!(!has_hung_up(0));
        one.shutdown(Shutdown::Write).unwrap();
        assert!(has_hung_up(60));
    });
}
