//! Forwards stop requests (signals, or the end of standard input) to the process's node or gateway.
//!
//! While a node is still starting, it may be blocked in a DNS lookup and unable to react. A stop request during that
//! phase therefore exits the process immediately.

use std::io;
use std::os::unix::net::UnixStream;

use oarlock_cli::signals;
use oarlock_server::Handle;
use oarlock_sync::threads::Thread;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::{read, retry_on_intr};
use signal_hook::low_level::pipe;

/// Starts a thread that stops `node` when a stop signal arrives.
///
/// If `watches_stdin` is set, the thread also stops the node when standard input closes, which happens when the parent
/// process exits. If the node is still starting at that time, the process normally exits immediately. With
/// `finishes_start`, the node completes its startup first, so that a startup error is still reported.
pub(crate) fn at_requests(
    node: Handle,
    mut watches_stdin: bool,
    finishes_start: bool,
) -> io::Result<()> {
    let (signalled, write_end) = UnixStream::pair()?;
    for signal in signals::stop_signals() {
        pipe::register(signal, write_end.try_clone()?)?;
    }

    let body = move || -> io::Result<()> {
        Thread::checkpoint();
        let stdin = io::stdin();
        loop {
            let mut sources = vec![PollFd::new(&signalled, PollFlags::IN)];
            sources.extend(watches_stdin.then(|| PollFd::new(&stdin, PollFlags::IN)));
            retry_on_intr(|| poll(&mut sources, None))?;

            if !sources[0].revents().is_empty() {
                retry_on_intr(|| read(&signalled, &mut [0]))?;
                exit_if_opening(&node);
                node.stop();
            } else if !retry_on_intr(|| read(&stdin, &mut [0; 64])).is_ok_and(|count| count > 0) {
                watches_stdin = false;
                if !finishes_start {
                    exit_if_opening(&node);
                }
                log::info!("the program that started this node has ended: stopping");
                node.stop_without_hand_over();
            }
        }
    };
    Thread::needed("signals").spawn_fallible(body).map(Thread::detach)
}

fn exit_if_opening(node: &Handle) {
    if node.is_opening() {
        std::process::exit(0);
    }
}
