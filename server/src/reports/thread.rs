//! The thread `reports`: it begins a round once a second, and sooner if one is requested.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, bounded, never};
use oarlock_kvserver::resp::FrontEnd;
use oarlock_sync::threads::Thread;

use super::poller::{Consumers, Poller};
use super::reporter::Reporter;
use crate::health::monitor::Monitor;
use crate::tls::address::TlsAddress;
use oarlock_backup::schedule::rounds::Rounds;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// A round waits this long for the answers.
const ROUND_TIMEOUT: Duration = Duration::from_millis(900);

/// However many rounds are requested, they begin at least this far apart.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// Starts the thread, which stops when the result is dropped.
///
/// This node uses the other nodes' TLS addresses only if it has one itself, and then passes them to `front`. Likewise,
/// it uses their backup state only if it makes backups itself. `reporter` shows which of the two apply.
pub(crate) fn start(
    reporter: &Reporter,
    rounds: Arc<Rounds>,
    front: Arc<FrontEnd>,
) -> io::Result<Thread> {
    let monitor = Arc::clone(&reporter.monitor);
    let tell_front = move |member, TlsAddress(address)| front.set_tls_addr(member, address);
    let poller = Poller::new(Consumers {
        health: monitor.peers(),
        tls: reporter.tls_address.0.is_some().then(|| Box::new(tell_front) as _),
    });

    let (stop, stopped) = bounded(0);
    let thread = Thread::needed("reports").spawn(move || {
        run(poller, &monitor, &rounds, &stopped);
        rounds.close();
    })?;
    Ok(thread.stopped_by(move || drop(stop)))
}

fn run(mut poller: Poller, monitor: &Monitor, rounds: &Rounds, stop: &Receiver<()>) {
    loop {
        Thread::checkpoint();
        // The order matters. `rounds.begin` clears all pending requests for a round, and `begin_round` then collects
        // the health requests that this round will answer. A health request that arrives too late to be collected
        // therefore still triggers the next round.
        let number = rounds.begin();
        let began = Instant::now();
        let askers = monitor.begin_round();

        let groups = monitor.local_members().into_iter();
        let ends = groups.map(|(group, server)| (group, server.replicated().raft().ends()));
        poller.begin_round(number, ends.collect());
        let Some(round) = poller.finish_round(began + ROUND_TIMEOUT, stop) else { return };
        rounds.end(round);
        monitor.end_round(began, askers);

        let goes_on = poller.pause(began + ROUND_INTERVAL_MIN, &never(), stop)
            && poller.pause(began + ROUND_INTERVAL, rounds.requests(), stop);
        if !goes_on {
            return;
        }
    }
}
