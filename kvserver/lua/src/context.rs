//! The parts of a run that lie outside Lua's heap: the host that executes the script's commands,
//! the replies of those commands, and the settings that the script can change.

/// Executes the commands of a script.
pub trait Host {
    /// Executes `command`, which holds a command's name followed by its arguments.
    ///
    /// Returns the reply and the command's cost in steps (of about 20 ns each). The cost excludes
    /// the copying of arguments and reply, which this crate charges for. The reply and the cost
    /// must be the same on every node.
    fn call(&mut self, command: &[&[u8]]) -> (Reply, u64);

    /// Returns new limits for the running script, or `None` to keep the current ones. Limits can only be raised.
    /// `steps_taken` is the number of steps that the script has used so far.
    ///
    /// This method is called when the script starts, and after each of its commands. The result must be the same on
    /// every node.
    fn limits(&self, _steps_taken: u64) -> Option<Limits> {
        None
    }

    /// Lets the host stream a long reply, instead of building all of it in `call`.
    ///
    /// For each array, set or map in the last reply, the interpreter first converts the items that it already contains.
    /// It then calls this method for additional items, until the method returns `None`. If an item is itself a
    /// collection, the following calls fill that inner collection first. For a map, keys and values alternate.
    fn next_item(&mut self) -> Option<Reply> {
        None
    }

    /// Whether a command of this name exists. `redis.acl_check_cmd` asks this.
    fn knows(&self, _name: &[u8]) -> bool {
        true
    }

    /// Whether the script may run `command`, and the cost of that check in steps. It is called by
    /// `redis.acl_check_cmd`.
    fn allows(&self, _command: &[&[u8]]) -> (bool, u64) {
        (true, 0)
    }

    /// Tells the host whether the script wants RESP3 replies from now on, because some commands
    /// then reply in a different structure.
    ///
    /// It is called by `redis.setresp`. Each run begins with RESP2.
    fn set_resp3(&mut self, _is_resp3: bool) {}
}

/// The total budget that a [`Host`] grants to one run. Limits can only be raised.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    pub(crate) steps: u64,
    pub(crate) memory_bytes: usize,
}

impl Limits {
    /// A budget of `steps`, and of `memory_bytes` for live values. The memory is capped at 1 GiB.
    pub fn new(steps: u64, memory_bytes: usize) -> Self {
        Self { steps, memory_bytes: memory_bytes.min(1 << 30) }
    }
}

/// The reply of a command or of a script, in the types of RESP3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// No value.
    Null,
    /// True or false.
    Boolean(bool),
    /// An integer.
    Integer(i64),
    /// A floating-point number, as text.
    Double(String),
    /// An integer of any size, as text.
    BigNumber(String),
    /// A byte string.
    Bulk(Vec<u8>),
    /// The name of a format, such as `txt`, and a text in that format.
    Verbatim([u8; 3], Vec<u8>),
    /// One line, such as `OK`.
    Status(String),
    /// An error message whose first word is the error code, such as `ERR`.
    Error(String),
    /// A list.
    Array(Vec<Reply>),
    /// An unordered collection.
    Set(Vec<Reply>),
    /// Pairs of key and value.
    Map(Vec<(Reply, Reply)>),
}

/// The settings that a script can change. Each run begins with the defaults.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    /// The state of `math.random`.
    pub(crate) random: u64,
    /// Whether replies are converted by the rules of RESP3, after `redis.setresp(3)`.
    pub(crate) is_resp3: bool,
    pub(crate) json: JsonSettings,
}

/// The options of `cjson`, named as in its manual.
#[derive(Clone, Copy)]
pub(crate) struct JsonSettings {
    pub(crate) encode_max_depth: i32,
    pub(crate) decode_max_depth: i32,
    pub(crate) encode_number_precision: i32,
    pub(crate) encode_invalid_numbers: Switch,
    pub(crate) decode_invalid_numbers: Switch,
    pub(crate) encode_keep_buffer: Switch,
    /// Whether an array that is too sparse is encoded as an object. Otherwise it is an error.
    pub(crate) sparse_convert: Switch,
    /// An array is too sparse if its largest index exceeds this multiple of its element count.
    pub(crate) sparse_ratio: i32,
    /// An array whose largest index is at most this is never too sparse.
    pub(crate) sparse_safe: i32,
}

/// The value of an on/off option of `cjson`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Switch {
    Off,
    On,
    /// For `encode_invalid_numbers`: NaN and infinity are encoded as `null`.
    Null,
}

/// The maximum nesting depth of JSON, even if a script configures a higher one. The encoder and the decoder are
/// recursive, so deeper nesting could overflow the thread's stack.
pub(crate) const JSON_DEPTH_MAX: i32 = 1000;

impl Settings {
    /// The defaults, with `math.random` seeded by `seed`.
    pub(crate) fn new(seed: u64) -> Self {
        // Consecutive seeds must not give similar random numbers. The generator has 48 bits.
        let mix = |n: u64| (n ^ (n >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let random = mix(mix(mix(!seed))) >> 16;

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
        Self { random, is_resp3: false, json }
    }
}
