//! Compiles and runs scripts.
//!
//! A thread has one Lua state for each dialect that it has used. Compiling a script yields an image
//! of that state's heap, which goes into the cache. Running the script restores the image and calls
//! the compiled function.
//!
//! An image depends only on the source, and the price of a run only on its input. So a script
//! cannot tell whether its image came from the cache.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::Arc;

use crate::cache::{self, CACHE_BYTES_MAX, Compiled};
use crate::context::{Host, Reply, Settings};
use crate::convert::{pop_reply, single_line};
use crate::dialect::{Dialect, Start};
use crate::library;
use crate::library::redis::sha1_hex;
use crate::vm::calls::Return;
use crate::vm::heap::{Image, mapping};
use crate::vm::interpreter::Vm;
use crate::vm::memory::RUN_BYTES_MAX;
use crate::vm::meter::{Exceeded, SOURCE_BYTES_MAX, STEPS_MAX};
use crate::vm::stack::{self, Fault, Item, Stack};

// Indexes into the Lua stack of an image. The script's function lies above these two values.
const GLOBALS: i32 = 1;
const ERROR_HANDLER: i32 = 2;

// Indexes into the list that `locate_error` makes of an error.
const ERROR_TEXT: i64 = 1;
const ERROR_POSITION: i64 = 2;

thread_local! {
    static ENGINES: RefCell<BTreeMap<Dialect, Engine>> = const { RefCell::new(BTreeMap::new()) };
}

/// Checks that the system would now give this process the memory that scripts can take, whatever
/// the number of threads: [`PROCESS_BYTES_MAX`]. The check keeps none of it.
///
/// A process stops when a script gets no memory, so a server should call this when it starts.
pub fn check_memory() -> io::Result<()> {
    mapping::check_available(PROCESS_BYTES_MAX)
}

/// The memory that scripts can take from a process: the cache, and one large run with a result as
/// large as its data. Each thread that runs scripts takes 1 MiB more, and 4 MiB during a run.
pub const PROCESS_BYTES_MAX: usize = CACHE_BYTES_MAX + RUN_BYTES_MAX;

/// A Lua state.
struct Engine {
    dialect: Dialect,
    vm: Vm,
    /// The heap with the libraries and no script. Each compilation starts from this image.
    libraries: Image,
}

impl Drop for Engine {
    fn drop(&mut self) {
        cache::lock().remove_heap(self.libraries.heap());
    }
}

impl Engine {
    fn new(dialect: Dialect) -> Self {
        let (vm, libraries) = Vm::new(dialect.rules(), |lua| {
            library::install(lua)?;
            lua.resize(0);
            lua.push_globals()?;
            lua.push_function(locate_error, 0)
        });
        Self { dialect, vm, libraries }
    }

    /// Lends this thread's engine for `dialect` to `action`.
    fn with<T>(dialect: Dialect, action: impl FnOnce(&mut Self) -> T) -> T {
        ENGINES.with_borrow_mut(|engines| {
            action(engines.entry(dialect).or_insert_with(|| Self::new(dialect)))
        })
    }

    /// Takes the script for `source` from the cache, or compiles and caches it. An error is the
    /// message for the client.
    fn compile(&mut self, source: &[u8]) -> Result<Arc<Compiled>, String> {
        if let Some(script) = cache::lock().get(self.libraries.heap(), source) {
            return Ok(script);
        }

        let (declares_writes, body) = parse_shebang(source)?;
        let image = self.vm.derive(&self.libraries, |lua| {
            lua.compile(body, b"@user_script")?;
            // A full collection now postpones the next one, so that a short run needs none.
            lua.collect_garbage()
        });
        let (image, code_scan_steps) = image.map_err(|fault| {
            let reason = match &fault {
                Fault::Message(message) => message,
                _ => "it is too complex",
            };
            format!("ERR Error compiling script (new function): {}", single_line(reason.as_bytes()))
        })?;

        let script = Arc::new(Compiled {
            dialect: self.dialect,
            image,
            hash: sha1_hex(source),
            code_scan_steps,
            compile_steps: self.dialect.compile_steps(source),
            declares_writes,
        });
        cache::lock().insert(source, script.clone());
        Ok(script)
    }
}

/// A compiled script. It belongs to the thread that compiled it.
#[derive(Clone)]
pub struct Script(Arc<Compiled>, PhantomData<Rc<()>>);

/// The input of one run.
#[derive(Debug)]
#[non_exhaustive]
pub struct ScriptInput<'a, B> {
    /// The script's table `KEYS`.
    pub keys: &'a [B],
    /// The script's table `ARGV`.
    pub arguments: &'a [B],
    /// The seed of `math.random`.
    pub seed: u64,
    /// The most steps that the run may take.
    pub steps: u64,
    /// Whether an earlier run has paid for compiling the script, so that this one pays only a
    /// share. Like the other fields it must be the same on every node.
    pub is_cached: bool,
}

impl<'a, B> ScriptInput<'a, B> {
    /// The input of a run that may take [`STEPS_MAX`] steps.
    pub fn new(keys: &'a [B], arguments: &'a [B], seed: u64) -> Self {
        Self { keys, arguments, seed, steps: STEPS_MAX, is_cached: false }
    }
}

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScriptResult {
    /// The script's reply, or the limit that ended the script. A script that fails by itself
    /// replies with a [`Reply::Error`].
    pub reply: Result<Reply, Exceeded>,
    /// The steps that the run took, including the price of compiling.
    pub steps: u64,
}

impl Script {
    /// [`compile`](Self::compile) for [`Dialect::One`].
    pub fn new(source: &[u8]) -> Result<Self, String> {
        Self::compile(source, Dialect::One)
    }

    /// Compiles `source`, or takes the script from the cache. An error is the message for the
    /// client.
    pub fn compile(source: &[u8], dialect: Dialect) -> Result<Self, String> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(format!(
                "ERR the script exceeds {SOURCE_BYTES_MAX} bytes; pass data in ARGV"
            ));
        }

        let compiled = Engine::with(dialect, |engine| engine.compile(source))?;
        Ok(Self(compiled, PhantomData))
    }

    /// [`Dialect::compile_steps`] for [`Dialect::One`].
    pub fn compile_steps(source: &[u8]) -> u64 {
        Dialect::One.compile_steps(source)
    }

    /// A lower bound of the steps of any run of `source`, found without compiling it. `is_cached` is
    /// that of the run's [`ScriptInput`].
    pub fn least_steps(source: &[u8], dialect: Dialect, is_cached: bool) -> u64 {
        // The cache only saves reading the source.
        let heap = Engine::with(dialect, |engine| engine.libraries.heap());
        let known_steps = cache::lock().get(heap, source).map(|script| script.compile_steps);
        let compile_steps = known_steps.unwrap_or_else(|| dialect.compile_steps(source));
        (dialect.rules().prices.start)(&Start { compile_steps, image_bytes: 0, is_cached })
    }

    /// The [`Dialect::compile_steps`] of this script's source.
    pub fn steps(&self) -> u64 {
        self.0.compile_steps
    }

    /// The SHA-1 of the source, by which `EVALSHA` names the script.
    pub fn hash(&self) -> &str {
        &self.0.hash
    }

    /// Whether the flags in the shebang line (`#!lua flags=no-writes`) allow writes, or `None` if
    /// the script has no shebang. The host has to enforce the flags.
    pub fn declares_writes(&self) -> Option<bool> {
        self.0.declares_writes
    }

    /// Runs the script, which takes up to 1 MiB of the thread's stack. If this crate is compiled
    /// without optimisation, it takes about 3 MiB.
    ///
    /// The host must not compile or run a script while it executes a command of this one.
    pub fn run<B: AsRef<[u8]>>(
        &self,
        input: ScriptInput<'_, B>,
        host: &mut dyn Host,
    ) -> ScriptResult {
        let Compiled { dialect, image, code_scan_steps, .. } = &*self.0;
        Engine::with(*dialect, |engine| {
            engine.vm.enter(image, input.steps, *code_scan_steps, Some(host), |lua| {
                let reply = self.execute(lua, &input);
                let reply = reply.unwrap_or_else(|_| Reply::Error("ERR execution failure".into()));

                // An exceeded limit overrides any reply.
                let meter = lua.meter();
                let reply = meter.spend(0).map(|()| reply);
                ScriptResult { reply, steps: meter.steps_taken() }
            })
        })
    }

    /// Sets `KEYS` and `ARGV`, calls the script's function, and converts its result or its error.
    fn execute<B: AsRef<[u8]>>(
        &self,
        lua: &mut Stack<'_>,
        input: &ScriptInput<'_, B>,
    ) -> stack::Result<Reply> {
        let start = Start {
            compile_steps: self.0.compile_steps,
            image_bytes: self.0.image.len(),
            is_cached: input.is_cached,
        };
        lua.review_limits(0);
        lua.spend((lua.rules().prices.start)(&start) as usize)?;
        lua.settings().set(Settings::new(input.seed));
        for (name, strings) in [(b"KEYS", input.keys), (b"ARGV", input.arguments)] {
            lua.push(Item::Table)?;
            for (index, string) in (1..).zip(strings) {
                lua.push(Item::String(string.as_ref()))?;
                lua.set_element(-2, index)?;
            }
            lua.set_field(GLOBALS, Item::String(name))?;
        }

        if lua.call_with_handler(0, Some(1), ERROR_HANDLER).is_ok() {
            return pop_reply(lua);
        }

        lua.push_element(-1, ERROR_TEXT)?;
        let text = single_line(lua.string(-1)?);
        let message = match lua.push_element(-2, ERROR_POSITION)? {
            Item::String(position) => {
                format!("{text} script: {}, on @{}.", self.hash(), single_line(position))
            }
            _ => text,
        };
        Ok(Reply::Error(message))
    }
}

/// The error handler of a run. Turns an uncaught error into a list of the error's text and, if
/// known, its position in the source.
fn locate_error(lua: &mut Stack<'_>) -> stack::Result<Return> {
    let text = match lua.item(1) {
        Item::Table => match lua.push_field(1, Item::String(b"err"))? {
            Item::String(text) => text.to_vec(),
            _ => b"ERR unknown error".to_vec(),
        },
        _ => [b"ERR ", &*library::base::plain_text(lua, 1)?].concat(),
    };

    lua.push(Item::Table)?;
    lua.push(Item::String(&text))?;
    lua.set_element(-2, ERROR_TEXT)?;

    // The innermost callers may be library functions, which have no position, or the comparator
    // that `table.sort` has compiled.
    let is_hidden = |source: &str| source == "sort" && lua.rules().follows_redis_in_corners;
    let mut positions = (1..=3).filter_map(|level| lua.position(level));
    if let Some((source, line)) = positions.find(|(source, _)| !is_hidden(source)) {
        lua.push(Item::String(format!("{source}:{line}").as_bytes()))?;
        lua.set_element(-2, ERROR_POSITION)?;
    }
    Ok(Return::Values(1))
}

/// Returns whether the shebang's flags allow writes (`None` without a shebang), and the Lua source.
/// That source keeps the shebang's line break, so that lines keep their numbers in errors.
fn parse_shebang(source: &[u8]) -> Result<(Option<bool>, &[u8]), String> {
    if !source.starts_with(b"#!") {
        return Ok((None, source));
    }

    let end = memchr::memchr(b'\n', source).ok_or("ERR Invalid script shebang")?;
    let shebang = single_line(&source[..end]);
    let mut options = shebang.split_ascii_whitespace();
    if let Some(engine) = options.next().filter(|engine| *engine != "#!lua") {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }

    let mut may_write = true;
    for option in options {
        let Some(flags) = option.strip_prefix("flags=") else {
            return Err(format!("ERR Unknown lua shebang option: {option}"));
        };
        for flag in flags.split_terminator(',') {
            match flag {
                "no-writes" => may_write = false,
                "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(format!("ERR Unexpected flag in script shebang: {flag}")),
            }
        }
    }
    Ok((Some(may_write), &source[end..]))
}
