//! Copies files between the processes of a job.
//!
//! Each process serves the files that its own tasks wrote. A coordinator also serves the input.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use crossbeam_channel::{Receiver, Sender, unbounded};
use oarlock_rpc::tcp::{EndOptions, Secret, TcpEnd};
use oarlock_rpc::{Completion, End, Service, UnknownMethod, codec};
use oarlock_sync::threads::Thread;
use parking_lot::Mutex;

use super::folder::{FileName, Folder};
use super::message::{Inputs, READ, ReadRequest};

/// The most bytes that one request asks for.
const CHUNK_BYTES: u32 = 4 << 20;

/// The number of threads that read files for other processes.
const READER_THREADS: usize = 2;

/// How often a chunk is requested before its file counts as missing.
const TRIES: u32 = 5;

/// Serves a job's files to other processes. A request identifies a file by a [`FileName`] instead of a path, so it
/// cannot read any file outside the job.
pub(super) struct FileService(Sender<(ReadRequest, Completion)>);

impl FileService {
    /// Starts the reader threads, which end when the service is dropped.
    pub(super) fn start(folder: &Folder, inputs: Arc<Inputs>) -> io::Result<Self> {
        let (sender, requests) = unbounded();
        for _ in 0..READER_THREADS {
            let requests = requests.clone();
            let folder = folder.clone();
            let inputs = Arc::clone(&inputs);
            Thread::needed("job-files")
                .spawn_detached(move || serve(&requests, &folder, &inputs))?;
        }
        Ok(Self(sender))
    }
}

impl Service for FileService {
    fn handle(&self, method: &str, args: &[u8], reply: Completion) -> Result<(), UnknownMethod> {
        if method != READ.name {
            return Err(UnknownMethod(method.to_owned()));
        }
        match codec::decode::<ReadRequest>(args) {
            // The send cannot fail: the readers live as long as the service.
            Ok(request) => drop(self.0.send((request, reply))),
            Err(error) => log::warn!(target: "JOB", "a request for a file cannot be read: {error}"),
        }
        Ok(())
    }
}

/// The body of a reader thread.
fn serve(requests: &Receiver<(ReadRequest, Completion)>, folder: &Folder, inputs: &Inputs) {
    for (request, reply) in requests {
        match read_chunk(&request, folder, inputs) {
            Ok(bytes) => reply.reply(bytes),
            // The caller gets no reply, and treats the file as lost.
            Err(error) => log::warn!(target: "JOB", "{:?} cannot be read: {error}", request.file),
        }
    }
}

fn read_chunk(request: &ReadRequest, folder: &Folder, inputs: &Inputs) -> io::Result<Vec<u8>> {
    let path = match request.file {
        FileName::Input { map, piece } => {
            let split = inputs.splits.get(map as usize);
            let piece = split.and_then(|split| split.pieces.get(piece as usize));
            piece.ok_or(io::ErrorKind::NotFound)?.path.clone()
        }
        written_by_task => folder.file(written_by_task),
    };
    let file = File::open(path)?;

    let mut bytes = vec![0; request.len.min(CHUNK_BYTES) as usize];
    let mut filled = 0;
    while filled < bytes.len() {
        match file.read_at(&mut bytes[filled..], request.offset + filled as u64)? {
            0 => break,
            count => filled += count,
        }
    }
    bytes.truncate(filled);
    Ok(bytes)
}

/// Why a file could not be fetched.
#[derive(Debug)]
pub(super) enum FetchError {
    /// The process that should have the file does not answer, or has lost the file.
    Missing,
    /// This process cannot write the copy, or cannot start a connection.
    Local(io::Error),
}

impl From<io::Error> for FetchError {
    fn from(error: io::Error) -> Self {
        Self::Local(error)
    }
}

/// The process that a file is fetched from.
#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// The coordinator in this process.
    Local(&'a dyn End),
    /// The process that listens at this address.
    Remote(&'a str),
}

/// A range of the bytes of a file.
#[derive(Clone, Copy)]
pub(super) struct FileRange {
    pub(super) file: FileName,
    pub(super) start: u64,
    /// `None` stands for the end of the file.
    pub(super) end: Option<u64>,
}

impl FileRange {
    pub(super) fn whole(file: FileName) -> Self {
        Self { file, start: 0, end: None }
    }
}

/// Fetches files, and keeps one connection to each process that it has fetched from.
pub(super) struct Fetcher {
    secret: Option<Secret>,
    /// The connections, by address.
    connections: Mutex<BTreeMap<String, Arc<TcpEnd>>>,
}

impl Fetcher {
    pub(super) fn new(secret: Option<Secret>) -> Self {
        Self { secret, connections: Mutex::default() }
    }

    /// Copies `range` to the same offsets of the file `copy`.
    pub(super) fn fetch(
        &self,
        origin: Origin<'_>,
        range: FileRange,
        copy: &File,
    ) -> Result<(), FetchError> {
        let mut offset = range.start;
        loop {
            let remaining = range.end.map_or(u64::MAX, |end| end - offset);
            let len = remaining.min(CHUNK_BYTES.into()) as u32;
            let bytes = self.request(origin, &ReadRequest { file: range.file, offset, len })?;

            copy.write_all_at(&bytes, offset)?;
            offset += bytes.len() as u64;
            if bytes.len() < len as usize || range.end == Some(offset) {
                return Ok(());
            }
        }
    }

    /// Requests one chunk.
    ///
    /// Each retry uses a new connection. A call on the broken connection would fail immediately, whereas a call on a
    /// new one waits for the attempt to connect.
    fn request(&self, origin: Origin<'_>, request: &ReadRequest) -> Result<Vec<u8>, FetchError> {
        let args = codec::encode(request).expect("plain data can be encoded");
        let address = match origin {
            Origin::Local(end) => return end.call(READ, args).wait().ok_or(FetchError::Missing),
            Origin::Remote(address) => address,
        };

        for _ in 0..TRIES {
            let connection = self.connection(address)?;
            if let Some(bytes) = connection.call(READ, args.clone()).wait() {
                return Ok(bytes);
            }
            // Dropped outside the lock, because dropping a connection joins its threads.
            let broken = self.connections.lock().remove(address);
            drop(broken);
        }
        Err(FetchError::Missing)
    }

    fn connection(&self, address: &str) -> io::Result<Arc<TcpEnd>> {
        let mut connections = self.connections.lock();
        if let Some(connection) = connections.get(address) {
            return Ok(Arc::clone(connection));
        }

        let mut options = EndOptions::client(address);
        options.secret.clone_from(&self.secret);
        let connection = Arc::new(TcpEnd::connect(options)?);
        connections.insert(address.to_owned(), Arc::clone(&connection));
        Ok(connection)
    }
}
