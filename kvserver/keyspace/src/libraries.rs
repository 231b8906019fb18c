//! The function libraries. Like the users, they are part of the settings, so every group has all of them.
//!
//! ```text
//! record:    u8 255, text the name, text the code, var the steps of its load, the functions
//! function:  text the name, text the flags with spaces between them, u8 whether it has a description, text that one
//! text:      four bytes of length, and the bytes
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::encoding::{Input, length, put_varint};

/// The maximum total size of all library records. They are in the header of every snapshot, and are sent to a group in
/// one log entry.
pub(crate) const LIBRARIES_BYTES_MAX: usize = 2 << 20;

/// The maximum total steps for loading all libraries, which is about 20 s. One `FUNCTION RESTORE` may take that many.
pub(crate) const LIBRARIES_STEPS_MAX: u64 = 1_000_000_000;

/// The first byte of a library's record. A user's record is UTF-8, and therefore never begins with it.
pub(crate) const RECORD_MARK: u8 = 255;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Library {
    pub(crate) name: String,
    pub(crate) code: Vec<u8>,
    pub(crate) load_steps: u64,
    /// In the order of their registration.
    pub(crate) functions: Vec<Function>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Function {
    pub(crate) name: String,
    pub(crate) description: Option<Vec<u8>>,
    pub(crate) flags: Vec<String>,
}

impl Library {
    pub(crate) fn to_record(&self) -> Vec<u8> {
        let mut record = vec![RECORD_MARK];
        put_text(&mut record, self.name.as_bytes());
        put_text(&mut record, &self.code);
        put_varint(&mut record, self.load_steps);
        for Function { name, description, flags } in &self.functions {
            put_text(&mut record, name.as_bytes());
            put_text(&mut record, flags.join(" ").as_bytes());
            record.push(description.is_some().into());
            put_text(&mut record, description.as_deref().unwrap_or_default());
        }
        record
    }

    /// Decodes a library's record, without its leading `RECORD_MARK`.
    pub(crate) fn from_record(bytes: &[u8]) -> Result<Self, String> {
        let mut input = Input(bytes);
        let name = take_string(&mut input)?;
        let code = input.bytes("library", LIBRARIES_BYTES_MAX)?.to_vec();
        let load_steps = input.varint("library")?;

        let mut functions = Vec::new();
        while !input.0.is_empty() {
            let name = take_string(&mut input)?;
            let flags = take_string(&mut input)?.split_whitespace().map(Into::into).collect();
            let is_described = input.array("function")? == [1];
            let description = input.bytes("function", LIBRARIES_BYTES_MAX)?.to_vec();
            functions.push(Function {
                name,
                flags,
                description: is_described.then_some(description),
            });
        }
        Ok(Self { name, code, load_steps, functions })
    }
}

fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    out.extend(length(text.len()));
    out.extend_from_slice(text);
}

fn take_string(input: &mut Input<'_>) -> Result<String, String> {
    Ok(String::from_utf8_lossy(input.bytes("library", LIBRARIES_BYTES_MAX)?).into_owned())
}

/// All libraries of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Libraries {
    by_name: BTreeMap<String, Arc<Library>>,
    /// For each function's name in lower case: its library, and its position there.
    by_function: BTreeMap<Vec<u8>, (Arc<Library>, usize)>,
    /// The length of all records.
    bytes: usize,
}

impl Libraries {
    /// In the order of their names.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.by_name.values().map(Arc::as_ref)
    }

    pub(crate) fn function_count(&self) -> usize {
        self.by_function.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the libraries alone are larger than the setting `maxmemory` allows.
    pub(crate) fn exceed(&self, maxmemory: u64) -> bool {
        maxmemory > 0 && self.bytes as u64 > maxmemory
    }

    /// The library with the function of this `name`, and the function's position there.
    pub(crate) fn find_function(&self, name: &[u8]) -> Option<(&Library, usize)> {
        let (library, position) = self.by_function.get(&name.to_ascii_lowercase())?;
        Some((library, *position))
    }

    /// Adds a library. Fails with a message for the client if its name or a function's name is taken, or if the
    /// libraries would be too large.
    pub(crate) fn insert(&mut self, library: Library) -> Result<(), String> {
        let is_taken =
            |function: &&Function| self.find_function(function.name.as_bytes()).is_some();
        if self.by_name.contains_key(&library.name) {
            return Err(format!("Library {} already exists", library.name));
        }
        if let Some(function) = library.functions.iter().find(is_taken) {
            return Err(format!("Function {} already exists", function.name));
        }
        let bytes = self.bytes + library.to_record().len();
        if bytes > LIBRARIES_BYTES_MAX {
            return Err(format!(
                "all libraries together may have {LIBRARIES_BYTES_MAX} bytes; remove some with FUNCTION DELETE"
            ));
        }

        let library = Arc::new(library);
        for (position, function) in library.functions.iter().enumerate() {
            self.by_function.insert(
                function.name.to_ascii_lowercase().into(),
                (Arc::clone(&library), position),
            );
        }
        self.by_name.insert(library.name.clone(), library);
        self.bytes = bytes;
        Ok(())
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<Arc<Library>> {
        let library = self.by_name.remove(str::from_utf8(name).ok()?)?;
        for function in &library.functions {
            self.by_function.remove(function.name.to_ascii_lowercase().as_bytes());
        }
        self.bytes -= library.to_record().len();
        Some(library)
    }
}
