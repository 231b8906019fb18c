//! What a running script has outside Lua's heap: the host that executes its commands, and its settings.

/// Executes the commands of a script.
pub trait Host {
    /// Executes a command of one word or more. Returns the reply, and the steps (of about 20 ns) that the command took
    /// besides copying its words and its reply. Both must be the same at every node.
    fn call(&mut self, words: &[&[u8]]) -> (Reply, u64);

    /// Whether there is a command of this name.
    fn knows(&self, _name: &[u8]) -> bool {
        true
    }
}

/// The reply of a command or of a script, in the types of RESP3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// No value.
    Null,
    /// True or false.
    Boolean(bool),
    /// A whole number.
    Integer(i64),
    /// A floating-point number, as text.
    Double(String),
    /// A whole number of any size, as text.
    BigNumber(String),
    /// A byte string.
    Bulk(Vec<u8>),
    /// A text and its format, such as `txt`.
    Verbatim([u8; 3], Vec<u8>),
    /// One line, such as `OK`.
    Status(String),
    /// A failure, with its code as the first word.
    Error(String),
    /// A list.
    Array(Vec<Reply>),
    /// A list whose order means nothing.
    Set(Vec<Reply>),
    /// Names and values.
    Map(Vec<(Reply, Reply)>),
}

/// What a script can set. Each run begins with the defaults.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    /// The state of `math.random`.
    pub(crate) random: u64,
    pub(crate) is_resp3: bool,
    pub(crate) json: JsonSettings,
}

/// The options of `cjson`, under its names.
#[derive(Clone, Copy)]
pub(crate) struct JsonSettings {
    pub(crate) encode_max_depth: i32,
    pub(crate) decode_max_depth: i32,
    pub(crate) encode_number_precision: i32,
    pub(crate) encode_invalid_numbers: Switch,
    pub(crate) decode_invalid_numbers: Switch,
    pub(crate) encode_keep_buffer: Switch,
    pub(crate) sparse_convert: Switch,
    pub(crate) sparse_ratio: i32,
    pub(crate) sparse_safe: i32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Switch {
    Off,
    On,
    Null,
}

/// JSON nests no deeper, whatever a script sets: each level takes room on the thread's stack.
pub(crate) const JSON_DEPTH_MAX: i32 = 1000;

impl Settings {
    pub(crate) fn new(seed: u64) -> Self {
        // Seeds that follow each other must not give similar numbers.
        let mix = |n: u64| (n ^ (n >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let json = JsonSettings {
            encode_max_depth: JSON_DEPTH_MAX,
            decode_max_depth: JSON_DEPTH_MAX,
            encode_number_precision: 14,
            encode_invalid_numbers: Switch::Off,
            decode_invalid_numbers: Switch::On,
            encode_keep_buffer: Switch::On,
            sparse_convert: Switch::Off,
            sparse_ratio: 2,
            sparse_safe: 10,
        };
        Self { random: mix(mix(mix(!seed))) >> 16, is_resp3: false, json }
    }
}
