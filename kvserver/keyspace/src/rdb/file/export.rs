//! Writes RDB files: of a keyspace, or of payloads that a server's `DUMP` has returned.

use std::cell::{Cell, RefCell};
use std::io::{self, BufWriter, Read, Write};
use std::ops::Range;

use crc::{Digest, Table};

use super::destination::{Destination, IncompatibleServers};
use super::{opcode, values};
use crate::budget::Budget;
use crate::commands::stream::value::Stream;
use crate::database::Database;
use crate::key::{DATABASES, Kind, slot_positions};
use crate::keyspace::Keyspace;
use crate::operation::OpError;
use crate::rdb::dialect::{Dialect, ExpiringFields};
use crate::rdb::encode;
use crate::rdb::format::value_type;
use crate::rdb::payload::{CRC, TRAILER_BYTES};
use crate::rdb::writer::Writer;

/// The header of Redis 7.0. Later versions also accept their own types under this header.
const REDIS_HEADER: &[u8] = b"REDIS0010";
const VALKEY_HEADER: &[u8] = b"VALKEY080";

const BUFFER_BYTES: usize = 256 << 10;

/// Writes an RDB file key by key.
pub struct RdbWriter<W: Write> {
    out: BufWriter<ChecksumWriter<W>>,
    db: Option<u64>,
    is_valkey: bool,
    destination: Option<Destination>,
}

/// Computes the checksum of all that is written.
struct ChecksumWriter<W> {
    out: W,
    digest: Digest<'static, u64, Table<16>>,
}

impl<W: Write> Write for ChecksumWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = self.out.write(bytes)?;
        self.digest.update(&bytes[..len]);
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl<W: Write> RdbWriter<W> {
    /// Begins a file for values with Redis's types, or with Valkey's.
    pub fn begin(out: W, is_valkey: bool) -> io::Result<Self> {
        let mut out =
            BufWriter::with_capacity(BUFFER_BYTES, ChecksumWriter { out, digest: CRC.digest() });
        out.write_all(if is_valkey { VALKEY_HEADER } else { REDIS_HEADER })?;
        Ok(Self { out, db: None, is_valkey, destination: None })
    }

    /// The same writer, configured so that [`export`] encodes values for `destination`.
    #[must_use]
    pub fn for_server(self, destination: Option<Destination>) -> Self {
        Self { destination, ..self }
    }

    /// Writes a key whose value is in the `DUMP` payload `payload`, and consumes all `payload_len` bytes.
    ///
    /// If the value's type is unknown, the value is replaced by a placeholder that holds only the type's number. A
    /// reader of the file could not find the end of such a value.
    pub fn copy_payload(
        &mut self,
        (db, key): (u64, &[u8]),
        expiry_millis: Option<u64>,
        mut payload: impl Read,
        payload_len: u64,
    ) -> io::Result<()> {
        let value_len = payload_len.checked_sub(1 + TRAILER_BYTES as u64);
        let value_len = value_len.ok_or_else(|| io::Error::other("a payload is too short"))?;
        let mut value_type = [0];
        payload.read_exact(&mut value_type)?;

        let mut value = payload.by_ref().take(value_len);
        if values::is_known(value_type[0], self.is_valkey) {
            self.begin_key((db, key), expiry_millis, value_type[0])?;
            io::copy(&mut value, &mut self.out)?;
        } else {
            self.begin_key((db, key), expiry_millis, values::PLACEHOLDER)?;
            self.out.write_all(&value_type)?;
            io::copy(&mut value, &mut io::sink())?;
        }
        payload.read_exact(&mut [0; TRAILER_BYTES])
    }

    /// Writes a library of functions.
    pub fn functions(&mut self, code: &[u8]) -> io::Result<()> {
        self.encode(&Budget::unlimited(), |writer| {
            writer.bytes(&[opcode::FUNCTIONS])?;
            writer.string(code)
        })
    }

    /// Ends the file, and returns its destination.
    pub fn finish(mut self) -> io::Result<W> {
        self.out.write_all(&[opcode::END])?;
        let ChecksumWriter { mut out, digest } =
            self.out.into_inner().map_err(io::IntoInnerError::into_error)?;
        out.write_all(&digest.finalize().to_le_bytes())?;
        Ok(out)
    }

    fn begin_key(
        &mut self,
        (db, key): (u64, &[u8]),
        expiry_millis: Option<u64>,
        value_type: u8,
    ) -> io::Result<()> {
        let is_other_db = self.db.replace(db) != Some(db);
        self.encode(&Budget::unlimited(), |writer| {
            if is_other_db {
                writer.bytes(&[opcode::SELECT])?;
                writer.length(db)?;
            }
            if let Some(millis) = expiry_millis {
                writer.bytes(&[opcode::EXPIRY_MILLIS])?;
                writer.bytes(&millis.min(i64::MAX.unsigned_abs()).to_le_bytes())?;
            }
            writer.bytes(&[value_type])?;
            writer.string(key)
        })
    }

    /// Calls `encode` with a writer that passes its bytes straight to the file.
    fn encode(
        &mut self,
        budget: &Budget,
        encode: impl FnOnce(&mut Writer<'_>) -> Result<(), OpError>,
    ) -> io::Result<()> {
        let out = RefCell::new(&mut self.out);
        let failure = Cell::new(None);
        let sink = |bytes: &[u8]| {
            out.borrow_mut().write_all(bytes).map_err(|error| {
                failure.set(Some(error));
                OpError::AnswerTooLarge
            })
        };
        let encoded = encode(&mut Writer { sink: Some(&sink), ..Writer::new(budget) });
        encoded
            .map_err(|error| failure.take().unwrap_or_else(|| io::Error::other(error.to_string())))
    }
}

/// What [`export`] has written.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Exported {
    /// How many keys the file has.
    pub keys: u64,
    /// Whether some elements had been popped, but their clients had not yet acknowledged them. The file does not
    /// contain those elements.
    pub lacks_leases: bool,
    /// The servers that cannot use the file.
    pub incompatible_servers: IncompatibleServers,
    has_libraries: bool,
}

/// Writes the keys that `keyspace` has in `slots` to `file`, and counts them in `exported`. `on_key` is called with the
/// count after each key.
///
/// Each group has its own clock, so deadlines are converted to Unix times with the clock of `keyspace`.
pub fn export(
    (keyspace, slots): (&Keyspace, &[Range<u16>]),
    file: &mut RdbWriter<impl Write>,
    exported: &mut Exported,
    mut on_key: impl FnMut(u64),
) -> io::Result<()> {
    // All groups have the same libraries of functions.
    if !std::mem::replace(&mut exported.has_libraries, true) {
        keyspace
            .settings()
            .libraries()
            .iter()
            .try_for_each(|library| file.functions(&library.code))?;
    }

    let mut data = Database::reading(keyspace, keyspace.clock);
    data.budget = Budget::unlimited();

    let positions_in = |db| slots.iter().filter_map(move |slots| slot_positions(db, slots));
    let positions = (0..DATABASES).flat_map(positions_in);
    for record in positions.flat_map(|positions| keyspace.tree.iter_range(positions)) {
        let Some(key) = record.key.of_client() else { continue };
        let Some(value) = record.value.filter(|value| keyspace.is_alive(value)) else { continue };
        data.db = record.key.space();

        let expiry_millis = value.deadline.map(|deadline| keyspace.clock.unix_millis_of(deadline));
        let dialect = match file.destination {
            Some(Destination(dialect)) => dialect,
            None if value.kind == Kind::Stream => Stream::open_or_new(&data, key)
                .and_then(|stream| exported.incompatible_servers.choose_dialect(&stream))
                .map_err(|error| io::Error::other(error.to_string()))?,
            None => Dialect::FOR_DUMP,
        };
        let value_type = encode::type_of(value, dialect);
        if value_type == value_type::HASH_EXPIRING {
            exported.incompatible_servers.all_but_redis_7_4 |= file.destination.is_none();
            if dialect.expiring_fields == ExpiringFields::Unknown {
                return Err(io::Error::other(format!(
                    "fields of the hash \"{}\" expire, which needs Redis 7.4 or Valkey 9.0; name such a server, \
                     or HPERSIST the fields",
                    key.escape_ascii()
                )));
            }
        }
        file.begin_key((data.db.into(), key), expiry_millis, value_type)?;
        file.encode(&data.budget, |writer| {
            writer.dialect = dialect;
            match value_type {
                value_type::STRING => writer.string(value.bytes),
                _ => encode::content(&data, key, value.kind, writer),
            }
        })?;
        exported.keys += 1;
        on_key(exported.keys);
    }
    exported.lacks_leases |= keyspace.pending_leases().records > 0;
    Ok(())
}
