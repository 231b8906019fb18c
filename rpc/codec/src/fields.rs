//! Writes and reads the integers and byte strings of which snapshots consist.
//!
//! Integers of fixed width are little-endian. A reading error is a sentence that says what is wrong
//! with the bytes; the parameter `what` names the expected item in that sentence.

/// A length or a count as four bytes.
pub fn length(number: usize) -> [u8; 4] {
    u32::try_from(number).expect("every length and count here is bounded").to_le_bytes()
}

/// A cursor over bytes: it holds the bytes that have not been read yet.
#[derive(Clone)]
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    /// Reads the next `N` bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self, what: &str) -> Result<[u8; N], String> {
        let (head, rest) = self.0.split_first_chunk().ok_or_else(|| format!("no {what} left"))?;
        self.0 = rest;
        Ok(*head)
    }

    /// Reads a number of four bytes.
    #[inline]
    pub fn u32(&mut self, what: &str) -> Result<u32, String> {
        self.array(what).map(u32::from_le_bytes)
    }

    /// Reads a number of eight bytes.
    #[inline]
    pub fn u64(&mut self, what: &str) -> Result<u64, String> {
        self.array(what).map(u64::from_le_bytes)
    }

    /// Reads a number in LEB128.
    #[inline]
    pub fn varint(&mut self, what: &str) -> Result<u64, String> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let [byte] = self.array(what)?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(format!("a {what} of more than 64 bits"))
    }

    /// Reads a [`length`] of at most `limit`, and then that many bytes.
    #[inline]
    pub fn bytes(&mut self, what: &str, limit: usize) -> Result<&'a [u8], String> {
        let len = self.u32(what)? as usize;
        if len > limit {
            return Err(format!("{what} of {len} bytes, more than the {limit} allowed"));
        }

        let taken = self.0.split_at_checked(len);
        let (bytes, rest) = taken.ok_or_else(|| format!("{what} of {len} bytes is cut"))?;
        self.0 = rest;
        Ok(bytes)
    }
}
