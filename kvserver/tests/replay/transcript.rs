//! The lines that say what a log has done, and their digest.

/// Keeps only the digest of its lines. It also prints them if `OARLOCK_TRANSCRIPT` is set.
pub(crate) struct Transcript {
    hasher: crc32fast::Hasher,
    is_printed: bool,
}

impl Default for Transcript {
    fn default() -> Self {
        let is_printed = std::env::var_os("OARLOCK_TRANSCRIPT").is_some();
        Self { hasher: crc32fast::Hasher::new(), is_printed }
    }
}

impl Transcript {
    pub(crate) fn note(&mut self, line: &str) {
        if self.is_printed {
            println!("{line}");
        }
        self.hasher.update(line.as_bytes());
        self.hasher.update(b"\n");
    }

    /// Notes every byte of an encoded value.
    pub(crate) fn note_bytes(&mut self, label: &str, bytes: &[u8]) {
        if self.is_printed {
            println!("{label} {}", bytes.escape_ascii());
        }
        self.hasher.update(bytes);
    }

    /// Notes the checksum of a snapshot.
    pub(crate) fn note_state(&mut self, snapshot: &[u8]) {
        self.note(&format!("state {:08x}", crc32fast::hash(snapshot)));
    }

    pub(crate) fn digest(self) -> u32 {
        self.hasher.finalize()
    }
}
