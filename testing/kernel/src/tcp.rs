//! TCP between hosts, as a program on Linux sees it.
//!
//! A socket queues the bytes that it sends, and a timer moves them to the peer's socket after the network's latency.
//! Bytes are acknowledged at the moment of their arrival. While the link is cut, the timer is set again at doubling
//! intervals, like TCP's retransmission timer. A reset (RST) is sent only once, and is never retransmitted.
//!
//! On a link with limited bandwidth, each socket has at most one segment in the link's queue at a time. The sockets
//! therefore share the link round-robin, and a short message waits for at most one segment of each other socket.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::c_int;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::Range;
use std::time::Duration;

use libc::{EADDRINUSE, EADDRNOTAVAIL, EAGAIN, ECONNREFUSED, ECONNRESET, EINVAL};
use libc::{ENETUNREACH, ENOTCONN, EPIPE, ETIMEDOUT};

use crate::host::Host;
use crate::links::Links;
use crate::number_map::NumberMap;
use crate::scheduler::{ObjectId, Scheduler, Timer};

/// The value of `errno` after a call that failed.
pub(crate) type Errno = c_int;

/// The size of each socket's receive buffer. It is also the default size of the send buffer.
const BUFFER_BYTES: usize = 128 << 10;
/// The most bytes that a socket queues on a link with limited bandwidth.
const SEGMENT_BYTES: usize = 16 << 10;
/// What Linux sends before it needs an acknowledgement: ten packets.
const INITIAL_WINDOW_BYTES: usize = 10 * 1460;
const FIRST_RETRANSMISSION: Duration = Duration::from_millis(200);
/// A connection without `TCP_USER_TIMEOUT` breaks when nothing was acknowledged for this long.
const SILENCE_MAX: Duration = Duration::from_secs(924);
const FIRST_EPHEMERAL_PORT: u16 = 32768;

/// The options of a socket that have an effect here, with Linux's defaults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Options {
    pub(crate) is_nonblocking: bool,
    pub(crate) read_timeout: Option<Duration>,
    pub(crate) write_timeout: Option<Duration>,
    pub(crate) user_timeout: Option<Duration>,
    /// `SO_LINGER` with a time of zero.
    pub(crate) resets_on_close: bool,
    pub(crate) keeps_alive: bool,
    pub(crate) idle_before_probe: Duration,
    pub(crate) probe_interval: Duration,
    pub(crate) probes_max: u32,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            is_nonblocking: false,
            read_timeout: None,
            write_timeout: None,
            user_timeout: None,
            resets_on_close: false,
            keeps_alive: false,
            idle_before_probe: Duration::from_secs(7200),
            probe_interval: Duration::from_secs(75),
            probes_max: 9,
        }
    }
}

#[derive(Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    New,
    /// A UDP socket. It can be bound and connected, and carries nothing.
    Datagram,
    /// It has the connections that were not accepted yet.
    Listening(VecDeque<ObjectId>),
    Connecting,
    Connected(ObjectId),
    /// It was reset, refused or timed out, or no longer listens.
    Broken,
}

#[derive(Default)]
struct Sending {
    /// The bytes that the other side has not acknowledged.
    bytes: VecDeque<u8>,
    /// How many of those have arrived, although their acknowledgement was lost.
    arrived_bytes: usize,
    /// How many of the bytes that have not arrived yet are waiting in the queue of a link with limited bandwidth.
    queued_bytes: usize,
    is_shut: bool,
    is_end_acknowledged: bool,
    has_timer: bool,
    /// Since when the link has been found cut.
    silent_since: Option<Duration>,
}

#[derive(Default)]
pub(crate) struct Socket {
    pub(crate) options: Options,
    pub(crate) local: Option<SocketAddrV4>,
    pub(crate) error: Option<Errno>,
    host: Host,
    send_buffer_bytes: usize,
    peer: Option<SocketAddrV4>,
    state: State,
    sending: Sending,
    received: VecDeque<u8>,
    /// Whether no more bytes will be received.
    is_at_end: bool,
    /// Whether the program has closed the socket's last descriptor. The socket still exists until its remaining bytes
    /// have been sent.
    is_closed: bool,
    /// How many keep-alive probes in a row were not answered; `None` if no timer for probes is set.
    lost_probes: Option<u32>,
}

impl Socket {
    pub(crate) fn peer(&self) -> Result<SocketAddrV4, Errno> {
        let is_connected = matches!(self.state, State::Connected(_) | State::Datagram);
        self.peer.filter(|_| is_connected).ok_or(ENOTCONN)
    }

    pub(crate) fn is_connecting(&self) -> bool {
        self.state == State::Connecting
    }

    pub(crate) fn unread_bytes(&self) -> usize {
        self.received.len()
    }

    /// Whether it can still take bytes from its peer.
    fn is_receiving(&self) -> bool {
        self.state != State::Broken && !self.is_closed
    }

    /// The number of bytes that the peer has not acknowledged, as the `TIOCOUTQ` ioctl reports it. An unacknowledged
    /// FIN counts as one byte.
    pub(crate) fn unacknowledged_bytes(&self) -> usize {
        self.sending.bytes.len() + usize::from(self.has_end_to_send())
    }

    fn has_end_to_send(&self) -> bool {
        self.sending.is_shut && !self.sending.is_end_acknowledged
    }

    /// The flags that `poll` and `epoll` report, as `tcp_poll` in Linux computes them.
    pub(crate) fn readiness(&self) -> c_int {
        let flag = |is_set: bool, flags: c_int| if is_set { flags } else { 0 };
        let ended = libc::EPOLLIN | libc::EPOLLRDHUP;
        let error = flag(self.error.is_some(), libc::EPOLLERR);
        match &self.state {
            State::New | State::Datagram => libc::EPOLLOUT | libc::EPOLLHUP,
            State::Listening(pending) => flag(!pending.is_empty(), libc::EPOLLIN),
            State::Connecting => 0,
            State::Connected(_) => {
                let has_room = self.sending.bytes.len() < self.send_buffer_bytes;
                flag(!self.received.is_empty(), libc::EPOLLIN)
                    | flag(self.is_at_end, ended)
                    | flag(has_room || self.sending.is_shut, libc::EPOLLOUT)
                    | flag(self.is_at_end && self.sending.is_shut, libc::EPOLLHUP)
            }
            State::Broken => ended | libc::EPOLLOUT | libc::EPOLLHUP | error,
        }
    }
}

pub(crate) struct Network {
    pub(crate) latency: Range<Duration>,
    /// The capacity for sending that new sockets get.
    pub(crate) send_buffer_bytes: usize,
    /// The sockets whose readiness may have changed. The kernel takes each socket from this queue, and wakes the
    /// threads that wait for it.
    pub(crate) changed: VecDeque<ObjectId>,
    pub(crate) links: Links,
    /// Whether all new sockets are on host 0.
    pub(crate) is_shared: bool,
    sockets: NumberMap<ObjectId, Socket>,
    listeners: BTreeMap<(Host, u16, Ipv4Addr), ObjectId>,
    ports_given: u16,
}

impl Default for Network {
    fn default() -> Self {
        Self {
            latency: Duration::from_micros(50)..Duration::from_micros(400),
            send_buffer_bytes: BUFFER_BYTES,
            changed: VecDeque::new(),
            links: Links::default(),
            is_shared: false,
            sockets: NumberMap::default(),
            listeners: BTreeMap::new(),
            ports_given: 0,
        }
    }
}

/// The socket operations that a program calls. None of them blocks: if an operation cannot proceed yet, it fails with
/// `EAGAIN`.
impl Network {
    pub(crate) fn get(&self, id: ObjectId) -> Option<&Socket> {
        self.sockets.get(&id)
    }

    pub(crate) fn socket(&mut self, id: ObjectId) -> &mut Socket {
        self.sockets.get_mut(&id).expect("a descriptor names a socket that exists")
    }

    pub(crate) fn open(&mut self, id: ObjectId, host: Host, is_datagram: bool) {
        let host = if self.is_shared { Host::default() } else { host };
        let state = if is_datagram { State::Datagram } else { State::New };
        let send_buffer_bytes = self.send_buffer_bytes;
        self.sockets.insert(id, Socket { host, send_buffer_bytes, state, ..Socket::default() });
    }

    pub(crate) fn bind(&mut self, id: ObjectId, mut address: SocketAddrV4) -> Result<(), Errno> {
        let host = self.socket(id).host;
        if !address.ip().is_unspecified() && host_at(*address.ip(), host) != Some(host) {
            return Err(EADDRNOTAVAIL);
        }
        if self.is_in_use(id, address) {
            return Err(EADDRINUSE);
        }

        if address.port() == 0 {
            self.ports_given = (self.ports_given + 1) % FIRST_EPHEMERAL_PORT;
            address.set_port(FIRST_EPHEMERAL_PORT + self.ports_given);
        }
        self.socket(id).local = Some(address);
        Ok(())
    }

    /// Whether another socket of the same protocol prevents this one from binding to `address`. As with `SO_REUSEADDR`,
    /// a TCP socket does so only if it is listening.
    fn is_in_use(&self, id: ObjectId, address: SocketAddrV4) -> bool {
        let Socket { host, ref state, .. } = self.sockets[&id];
        if *state == State::Datagram {
            let mut others = self.sockets.values().filter(|other| other.state == State::Datagram);
            return others.any(|other| other.host == host && other.local == Some(address));
        }

        let port = address.port();
        let mut on_port = self
            .listeners
            .range((host, port, Ipv4Addr::UNSPECIFIED)..=(host, port, Ipv4Addr::BROADCAST));
        on_port.any(|(&(_, _, ip), _)| {
            ip == *address.ip() || ip.is_unspecified() || address.ip().is_unspecified()
        })
    }

    pub(crate) fn listen(&mut self, id: ObjectId) -> Result<(), Errno> {
        let socket = self.socket(id);
        let local = socket.local.ok_or(EINVAL)?;
        let place = (socket.host, local.port(), *local.ip());
        if socket.state == State::New {
            socket.state = State::Listening(VecDeque::new());
            self.listeners.insert(place, id);
        }
        Ok(())
    }

    /// Returns the new socket, and the address of its peer.
    pub(crate) fn accept(&mut self, id: ObjectId) -> Result<(ObjectId, SocketAddrV4), Errno> {
        let State::Listening(pending) = &mut self.socket(id).state else { return Err(EINVAL) };
        let accepted = pending.pop_front().ok_or(EAGAIN)?;
        Ok((accepted, self.socket(accepted).peer.expect("it was connected")))
    }

    pub(crate) fn connect(
        &mut self,
        id: ObjectId,
        mut peer: SocketAddrV4,
        scheduler: &mut Scheduler,
    ) -> Result<(), Errno> {
        if peer.ip().is_unspecified() {
            peer.set_ip(Ipv4Addr::LOCALHOST);
        }
        let host = self.socket(id).host;
        host_at(*peer.ip(), host).ok_or(ENETUNREACH)?;
        let source = if peer.ip().is_loopback() { Ipv4Addr::LOCALHOST } else { host.address() };
        self.bind(id, SocketAddrV4::new(source, 0))?;

        let socket = self.socket(id);
        socket.peer = Some(peer);
        if socket.state == State::New {
            socket.state = State::Connecting;
            self.send_soon(id, scheduler);
        }
        Ok(())
    }

    pub(crate) fn send(
        &mut self,
        id: ObjectId,
        bytes: &[u8],
        scheduler: &mut Scheduler,
    ) -> Result<usize, Errno> {
        let socket = self.socket(id);
        if let Some(error) = socket.error.take() {
            return Err(error);
        }
        if socket.sending.is_shut || !matches!(socket.state, State::Connected(_)) {
            return Err(EPIPE);
        }

        let count = bytes.len().min(socket.send_buffer_bytes - socket.sending.bytes.len());
        if count == 0 && !bytes.is_empty() {
            return Err(EAGAIN);
        }
        socket.sending.bytes.extend(&bytes[..count]);
        self.send_soon(id, scheduler);
        Ok(count)
    }

    /// Reads at most `len` received bytes, and passes them to `copy` in one or more slices. As in Linux, bytes that
    /// arrived before a reset can still be read.
    pub(crate) fn receive(
        &mut self,
        id: ObjectId,
        len: usize,
        peeks: bool,
        scheduler: &mut Scheduler,
        copy: impl FnMut(&[u8]),
    ) -> Result<usize, Errno> {
        let socket = self.socket(id);
        if socket.received.is_empty() {
            return match socket.state {
                _ if socket.is_at_end => Ok(0),
                State::Broken => socket.error.take().map_or(Ok(0), Err),
                State::Connected(_) => Err(EAGAIN),
                _ => Err(ENOTCONN),
            };
        }

        let was_full = socket.received.len() >= BUFFER_BYTES;
        let count = len.min(socket.received.len());
        pieces(&socket.received, 0..count).into_iter().for_each(copy);
        if !peeks {
            socket.received.drain(..count);
        }
        if was_full && let State::Connected(remote) = socket.state {
            self.send_soon(remote, scheduler);
        }
        Ok(count)
    }

    pub(crate) fn shutdown(
        &mut self,
        id: ObjectId,
        how: c_int,
        scheduler: &mut Scheduler,
    ) -> Result<(), Errno> {
        self.changed.push_back(id);
        let socket = self.socket(id);
        match socket.state {
            State::Listening(_) => self.stop_listening(id, scheduler),
            State::Connecting => self.fail(id, ECONNRESET),
            State::Connected(_) => {
                socket.is_at_end |= how != libc::SHUT_WR;
                socket.sending.is_shut |= how != libc::SHUT_RD;
                self.send_soon(id, scheduler);
            }
            _ => return Err(ENOTCONN),
        }
        Ok(())
    }

    /// As in Linux, a socket that is closed with unread bytes resets its connection.
    pub(crate) fn close(&mut self, id: ObjectId, scheduler: &mut Scheduler) {
        let socket = self.socket(id);
        let resets = socket.options.resets_on_close || !socket.received.is_empty();
        match socket.state {
            State::Connected(remote) if resets => self.send_reset(id, remote),
            State::Connected(_) => {
                socket.is_closed = true;
                socket.sending.is_shut = true;
                return self.send_soon(id, scheduler);
            }
            State::Listening(_) => self.stop_listening(id, scheduler),
            _ => {}
        }
        self.sockets.remove(&id);
    }

    /// Removes all sockets of `host`, and tells no peer.
    pub(crate) fn forget(&mut self, host: Host) {
        self.sockets.retain(|_, socket| socket.host != host);
        self.listeners.retain(|(place, ..), _| *place != host);
    }

    /// Sets the timer for keep-alive probes, if the options ask for them and none is set.
    pub(crate) fn follow_options(&mut self, id: ObjectId, scheduler: &mut Scheduler) {
        let socket = self.socket(id);
        if socket.options.keeps_alive && socket.lost_probes.is_none() {
            socket.lost_probes = Some(0);
            // Defer the first probe, because programs set the idle time right after they enable keep-alive.
            scheduler.set_timer(scheduler.now + Duration::from_secs(1), Timer::Probe(id));
        }
    }

    fn stop_listening(&mut self, id: ObjectId, scheduler: &mut Scheduler) {
        self.listeners.retain(|_, listener| *listener != id);
        let state = std::mem::replace(&mut self.socket(id).state, State::Broken);
        let State::Listening(pending) = state else { return };
        for unaccepted in pending {
            self.socket(unaccepted).options.resets_on_close = true;
            self.close(unaccepted, scheduler);
        }
    }
}

/// What happens between the hosts.
impl Network {
    fn send_soon(&mut self, id: ObjectId, scheduler: &mut Scheduler) {
        if let Some(socket) = self.sockets.get_mut(&id)
            && !socket.sending.has_timer
        {
            socket.sending.has_timer = true;
            let arrival = scheduler.now + scheduler.draw(&self.latency);
            scheduler.set_timer(arrival, Timer::Transmit(id));
        }
    }

    /// The host of the socket, and that of its peer.
    fn hosts(&self, id: ObjectId) -> (Host, Host) {
        let Socket { host, peer, .. } = self.sockets[&id];
        (host, peer.and_then(|peer| host_at(*peer.ip(), host)).unwrap_or(host))
    }

    fn reaches_peer(&self, id: ObjectId) -> bool {
        let (own, other) = self.hosts(id);
        !self.links.get(own, other).is_cut
    }

    /// Whether the socket's packets, or their acknowledgements, are lost.
    fn is_cut_off(&self, id: ObjectId) -> bool {
        let (own, other) = self.hosts(id);
        self.links.get(own, other).is_cut || self.links.get(other, own).is_cut
    }

    /// Handles [`Timer::Transmit`].
    pub(crate) fn transmit(&mut self, id: ObjectId, scheduler: &mut Scheduler) {
        let Some(socket) = self.sockets.get_mut(&id) else { return };
        socket.sending.has_timer = false;
        let has_work = match socket.state {
            State::Connecting => true,
            State::Connected(_) => socket.unacknowledged_bytes() > 0,
            _ => false,
        };

        if has_work && self.is_cut_off(id) {
            if self.socket(id).sending.silent_since.is_none() {
                self.send_first_window(id);
            }
            self.retransmit_later(id, scheduler);
        } else if has_work {
            self.socket(id).sending.silent_since = None;
            match self.socket(id).state {
                State::Connected(remote) => self.send_over_link(id, remote, scheduler),
                _ => self.establish(id, scheduler),
            }
        }

        let is_done = |socket: &Socket| socket.is_closed && socket.unacknowledged_bytes() == 0;
        if self.sockets.get(&id).is_some_and(is_done) {
            self.sockets.remove(&id);
        }
    }

    fn retransmit_later(&mut self, id: ObjectId, scheduler: &mut Scheduler) {
        let socket = self.socket(id);
        let since = *socket.sending.silent_since.get_or_insert(scheduler.now);
        let limit = since + socket.options.user_timeout.unwrap_or(SILENCE_MAX);
        if scheduler.now >= limit {
            return self.fail(id, ETIMEDOUT);
        }

        socket.sending.has_timer = true;
        socket.sending.queued_bytes = 0;
        let pause = scheduler.now.saturating_sub(since) + FIRST_RETRANSMISSION;
        scheduler.set_timer(limit.min(scheduler.now + pause), Timer::Transmit(id));
    }

    fn establish(&mut self, id: ObjectId, scheduler: &mut Scheduler) {
        let Socket { host, local, peer, .. } = *self.socket(id);
        let target = peer.expect("it is connecting");
        let host = host_at(*target.ip(), host).expect("`connect` has checked the address");
        let listener_at = |ip| self.listeners.get(&(host, target.port(), ip));
        let Some(&listener) =
            listener_at(*target.ip()).or_else(|| listener_at(Ipv4Addr::UNSPECIFIED))
        else {
            return self.fail(id, ECONNREFUSED);
        };

        let remote = scheduler.new_number();
        let state = State::Connected(id);
        let send_buffer_bytes = self.send_buffer_bytes;
        let socket = Socket {
            host,
            local: peer,
            peer: local,
            state,
            send_buffer_bytes,
            ..Socket::default()
        };
        self.sockets.insert(remote, socket);
        self.socket(id).state = State::Connected(remote);
        if let State::Listening(pending) = &mut self.socket(listener).state {
            pending.push_back(remote);
        }
        self.changed.extend([id, listener]);
    }

    /// Delivers the bytes of socket `id` that have finished crossing the link. If the link's bandwidth is limited, also
    /// queues the socket's next segment on the link.
    fn send_over_link(&mut self, id: ObjectId, remote: ObjectId, scheduler: &mut Scheduler) {
        let (own, other) = self.hosts(id);
        let queued_bytes = std::mem::take(&mut self.socket(id).sending.queued_bytes);
        if self.links.get(own, other).bytes_per_second.is_none() {
            return self.deliver(id, remote, usize::MAX);
        }

        self.deliver(id, remote, queued_bytes);
        let room = self.room_at(remote).unwrap_or(0);
        let Some(Socket { sending, .. }) = self.sockets.get_mut(&id) else { return };
        sending.queued_bytes = sending.bytes.len().min(room).min(SEGMENT_BYTES);
        if sending.queued_bytes > 0 {
            sending.has_timer = true;
            let arrival = self.links.link(own, other).enqueue(sending.queued_bytes, scheduler.now);
            scheduler.set_timer(arrival, Timer::Transmit(id));
        }
    }

    /// The free space in the receive buffer of socket `id`. Returns `None` if the socket no longer accepts data, so
    /// that sending to it causes a reset.
    fn room_at(&self, id: ObjectId) -> Option<usize> {
        let socket = self.sockets.get(&id).filter(|socket| socket.is_receiving())?;
        Some(BUFFER_BYTES.saturating_sub(socket.received.len()))
    }

    /// Lets at most `count_max` bytes arrive, and acknowledges all that has arrived.
    fn deliver(&mut self, id: ObjectId, remote: ObjectId, count_max: usize) {
        let has_bytes = !self.socket(id).sending.bytes.is_empty();
        let is_remote_broken = self.get(remote).is_none_or(|other| other.state == State::Broken);
        let room = match self.room_at(remote) {
            Some(room) => room,
            // The peer has closed its socket gracefully. It still acknowledges a FIN, as long as no data precedes the
            // FIN.
            None if !has_bytes && self.sockets[&id].is_at_end => {
                self.socket(id).sending.is_end_acknowledged = true;
                return;
            }
            None if !has_bytes && !is_remote_broken => 0,
            None => {
                self.fail(remote, ECONNRESET);
                return self.fail(id, ECONNRESET);
            }
        };

        self.let_arrive(id, remote, room.min(count_max));
        let sending = &mut self.socket(id).sending;
        sending.bytes.drain(..std::mem::take(&mut sending.arrived_bytes));
        sending.is_end_acknowledged = sending.is_shut && sending.bytes.is_empty();
        self.changed.push_back(id);
    }

    /// Copies at most `count_max` more bytes from socket `id` to its peer `remote`. Also delivers the FIN if no bytes
    /// remain before it.
    fn let_arrive(&mut self, id: ObjectId, remote: ObjectId, count_max: usize) {
        let [Some(Socket { sending, .. }), Some(other)] =
            self.sockets.get_disjoint_mut([&id, &remote])
        else {
            return;
        };

        let start = sending.arrived_bytes;
        sending.arrived_bytes += count_max.min(sending.bytes.len() - start);
        for piece in pieces(&sending.bytes, start..sending.arrived_bytes) {
            other.received.extend(piece);
        }
        other.is_at_end |= sending.is_shut && sending.arrived_bytes == sending.bytes.len();
        self.changed.push_back(remote);
    }

    /// Delivers the bytes that a socket can send without waiting for an acknowledgement.
    fn send_first_window(&mut self, id: ObjectId) {
        if let State::Connected(remote) = self.sockets[&id].state
            && let Some(room) = self.room_at(remote)
            && self.reaches_peer(id)
        {
            self.let_arrive(id, remote, room.min(INITIAL_WINDOW_BYTES));
        }
    }

    /// The reset follows the packets that were already on their way.
    fn send_reset(&mut self, id: ObjectId, remote: ObjectId) {
        if self.reaches_peer(id) {
            self.send_first_window(id);
            self.fail(remote, ECONNRESET);
        }
    }

    /// Handles [`Timer::Probe`].
    pub(crate) fn probe(&mut self, id: ObjectId, scheduler: &mut Scheduler) {
        let Some(&Socket { state: State::Connected(remote), options, lost_probes, .. }) =
            self.sockets.get(&id)
        else {
            return;
        };

        let lost_probes = if self.is_cut_off(id) { lost_probes.unwrap_or(0) + 1 } else { 0 };
        // With a user time-out, Linux does not count the probes.
        let probes_max = if options.user_timeout.is_some() { 1 } else { options.probes_max };
        if lost_probes > probes_max {
            return self.fail(id, ETIMEDOUT);
        }
        let is_forgotten = self.get(remote).is_none_or(|other| other.state == State::Broken);
        if lost_probes == 0 && is_forgotten && !self.socket(id).is_at_end {
            return self.fail(id, ECONNRESET);
        }

        self.socket(id).lost_probes = Some(lost_probes);
        let pause =
            if lost_probes > 0 { options.probe_interval } else { options.idle_before_probe };
        scheduler.set_timer(scheduler.now + pause, Timer::Probe(id));
    }

    fn fail(&mut self, id: ObjectId, error: Errno) {
        let Some(socket) = self.sockets.get_mut(&id) else { return };
        if socket.is_closed {
            self.sockets.remove(&id);
        } else if socket.state != State::Broken {
            socket.state = State::Broken;
            socket.error =
                Some(if error == ECONNRESET && socket.is_at_end { EPIPE } else { error });
            self.changed.push_back(id);
        }
    }
}

/// The bytes in `range` of a queue, which stores them in up to two pieces.
fn pieces(bytes: &VecDeque<u8>, range: Range<usize>) -> [&[u8]; 2] {
    let (front, back) = bytes.as_slices();
    let split = front.len();
    [
        &front[range.start.min(split)..range.end.min(split)],
        &back[range.start.saturating_sub(split)..range.end.saturating_sub(split)],
    ]
}

/// The host that a socket of `own` reaches at `address`.
fn host_at(address: Ipv4Addr, own: Host) -> Option<Host> {
    if address.is_loopback() { Some(own) } else { Host::at(address) }
}
