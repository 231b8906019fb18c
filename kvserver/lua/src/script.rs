//! Compiles and runs scripts.
//!
//! Each thread has one Lua state for each dialect that it has used. Compiling a script yields an *image*: a
//! byte-for-byte copy of that state's heap, which contains the compiled function. The image is cached. Running the
//! script restores the heap from the image, and calls the function.
//!
//! An image depends only on the source, and the cost of a run depends only on its input. So a
//! script cannot tell whether its image came from the cache.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::marker::PhantomData;
use std::rc::Rc;
use std::sync::Arc;

use crate::cache::{self, CACHE_BYTES_MAX, Compiled};
use crate::context::{Host, Reply, Settings};
use crate::convert::{pop_reply, single_line};
use crate::dialect::{Dialect, RunStart};
use crate::frame::{ERROR_HANDLER, ERROR_POSITION, ERROR_TEXT, GLOBALS, locate_error};
use crate::functions::{self, Contents, Function, LoadError};
use crate::library;
use crate::library::redis::sha1_hex;
use crate::vm::heap::{Image, mapping};
use crate::vm::interpreter::Vm;
use crate::vm::memory::RUN_BYTES_MAX;
use crate::vm::meter::{Exceeded, SOURCE_BYTES_MAX, STEPS_MAX};
use crate::vm::stack::{self, Fault, Item, Stack};

thread_local! {
    static ENGINES: RefCell<BTreeMap<Dialect, Engine>> = const { RefCell::new(BTreeMap::new()) };
}

/// Checks that this process could currently allocate [`PROCESS_BYTES_MAX`], the memory that scripts
/// may need regardless of the number of threads.
///
/// The memory is released again immediately. A server should call this function at startup, because the process aborts
/// if the operating system later refuses memory to a script.
pub fn check_memory() -> io::Result<()> {
    mapping::check_available(PROCESS_BYTES_MAX)
}

/// The memory that scripts may need in one process. It covers the cache of compiled scripts, and one script that uses
/// its whole memory limit and returns a reply of the same size.
///
/// Each thread that runs scripts needs another 1 MiB, or 4 MiB during a run.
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
        if let Some(script) = self.cached(source).filter(|it| it.library.is_none()) {
            return Ok(script);
        }

        let (declares_writes, body) = parse_shebang(source)?;
        let image = self.vm.derive(&self.libraries, STEPS_MAX, |lua| {
            lua.compile(body, b"@user_script")?;
            // Collecting garbage before the image is taken postpones the next collection, so that a short run of the
            // script needs none.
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
            library: None,
        });
        cache::lock().insert(source, script.clone());
        Ok(script)
    }

    /// Takes the library for `source` from the cache, or runs its code within `steps_max` and caches it.
    fn load(&mut self, source: &[u8], steps_max: u64) -> Result<Arc<Compiled>, LoadError> {
        if let Some(library) = self.cached(source).filter(|it| it.library.is_some()) {
            return if library.compile_steps <= steps_max {
                Ok(library)
            } else {
                Err(LoadError::OutOfSteps)
            };
        }

        let loaded = functions::load(&mut self.vm, &self.libraries, source, steps_max)?;
        let library = Arc::new(Compiled {
            dialect: self.dialect,
            image: loaded.image,
            hash: String::new(),
            code_scan_steps: loaded.code_scan_steps,
            compile_steps: loaded.steps,
            declares_writes: None,
            library: Some(loaded.contents),
        });
        cache::lock().insert(source, library.clone());
        Ok(library)
    }

    fn cached(&self, source: &[u8]) -> Option<Arc<Compiled>> {
        cache::lock().get(self.libraries.heap(), source)
    }
}

/// A loaded library of functions. It can be used only on the thread that loaded it.
pub struct Library(Arc<Compiled>, PhantomData<Rc<()>>);

impl Library {
    /// Loads `source` within `steps_max`. The result does not depend on the cache.
    pub fn load(source: &[u8], dialect: Dialect, steps_max: u64) -> Result<Self, LoadError> {
        Ok(Self(Engine::with(dialect, |engine| engine.load(source, steps_max))?, PhantomData))
    }

    /// A lower bound for the cost, in steps, of calling any function of a library. `load_steps` is what loading that
    /// library has cost.
    pub fn least_steps(load_steps: u64, dialect: Dialect) -> u64 {
        (dialect.rules().costs.start)(&RunStart {
            compile_steps: load_steps,
            image_bytes: 0,
            is_cached: true,
            is_function: true,
        })
    }

    /// The steps that loading takes.
    pub fn steps(&self) -> u64 {
        self.0.compile_steps
    }

    /// The name in the first line.
    pub fn name(&self) -> &str {
        &self.contents().name
    }

    /// The functions, in the order of their registration.
    pub fn functions(&self) -> &[Function] {
        &self.contents().functions
    }

    /// The script that calls the function at `position`, if there is one.
    pub fn script(&self, position: usize) -> Option<Script> {
        self.functions().get(position)?;
        Some(Script { compiled: self.0.clone(), function: Some(position), thread: PhantomData })
    }

    fn contents(&self) -> &Contents {
        self.0.library.as_ref().expect("the engine has loaded a library")
    }
}

/// A compiled script. It can be used only on the thread that compiled it.
#[derive(Clone)]
pub struct Script {
    compiled: Arc<Compiled>,
    /// In a library: the position of the function that a run calls.
    function: Option<usize>,
    thread: PhantomData<Rc<()>>,
}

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
    /// Whether an earlier run has already paid for compiling the script. If so, this run pays only a fraction of that
    /// cost. Like the other fields, the value must be the same on every node, so it must not depend on this process's
    /// cache.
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
    /// The steps that the run took, including the cost of compiling.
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
        Ok(Self { compiled, function: None, thread: PhantomData })
    }

    /// [`Dialect::compile_steps`] for [`Dialect::One`].
    pub fn compile_steps(source: &[u8]) -> u64 {
        Dialect::One.compile_steps(source)
    }

    /// A lower bound for the cost, in steps, of running `source`. It is computed without compiling the script.
    /// `is_cached` must be the value that the run's [`ScriptInput`] will have.
    pub fn least_steps(source: &[u8], dialect: Dialect, is_cached: bool) -> u64 {
        // The cache does not affect the result. A hit only avoids scanning the source to compute its compile cost.
        let cached = Engine::with(dialect, |engine| engine.cached(source));
        let known_steps =
            cached.filter(|it| it.library.is_none()).map(|script| script.compile_steps);
        let compile_steps = known_steps.unwrap_or_else(|| dialect.compile_steps(source));
        (dialect.rules().costs.start)(&RunStart {
            compile_steps,
            image_bytes: 0,
            is_cached,
            is_function: false,
        })
    }

    /// The [`Dialect::compile_steps`] of this script's source.
    pub fn steps(&self) -> u64 {
        self.compiled.compile_steps
    }

    /// The SHA-1 of the source, by which `EVALSHA` identifies the script. For a function of a
    /// library, it returns the function's name instead.
    pub fn hash(&self) -> &str {
        self.function().map_or(&self.compiled.hash, |function| &function.name)
    }

    /// Whether the flags in the shebang line (`#!lua flags=no-writes`) allow writes, or `None` if
    /// the script has no shebang. The host has to enforce the flags.
    pub fn declares_writes(&self) -> Option<bool> {
        self.function().map(Function::may_write).or(self.compiled.declares_writes)
    }

    fn function(&self) -> Option<&Function> {
        self.compiled.library.as_ref()?.functions.get(self.function?)
    }

    /// Runs the script. This uses up to 1 MiB of the thread's stack, or about 3 MiB if this crate is compiled without
    /// optimisation.
    ///
    /// This function is not reentrant: while `host` executes a command for this script, it must not compile or run
    /// another script.
    pub fn run<B: AsRef<[u8]>>(
        &self,
        input: ScriptInput<'_, B>,
        host: &mut dyn Host,
    ) -> ScriptResult {
        let Compiled { dialect, image, code_scan_steps, .. } = &*self.compiled;
        let result = Engine::with(*dialect, |engine| {
            engine.vm.enter(image, input.steps, *code_scan_steps, Some(host), |lua| {
                let reply = self.execute(lua, &input);
                let reply = reply.unwrap_or_else(|_| Reply::Error("ERR execution failure".into()));

                // An exceeded limit overrides any reply.
                let meter = lua.meter();
                let reply = meter.spend(0).map(|()| reply);
                ScriptResult { reply, steps: meter.steps_taken() }
            })
        });
        oarlock_sync::simulated_process::pass_time_for(result.steps);
        result
    }

    /// Sets `KEYS` and `ARGV`, calls the script's function, and converts its result or its error.
    fn execute<B: AsRef<[u8]>>(
        &self,
        lua: &mut Stack<'_>,
        input: &ScriptInput<'_, B>,
    ) -> stack::Result<Reply> {
        let start = RunStart {
            compile_steps: self.compiled.compile_steps,
            image_bytes: self.compiled.image.len(),
            is_cached: input.is_cached,
            is_function: self.function.is_some(),
        };
        lua.refresh_limits(0);
        lua.spend((lua.rules().costs.start)(&start) as usize)?;
        lua.settings().set(Settings::new(input.seed));
        if let Some(position) = self.function {
            functions::push_callback(lua, position)?;
        }
        for (name, strings) in [(b"KEYS", input.keys), (b"ARGV", input.arguments)] {
            lua.push(Item::Table)?;
            for (index, string) in (1..).zip(strings) {
                lua.push(Item::String(string.as_ref()))?;
                lua.set_element(-2, index)?;
            }
            if self.function.is_none() {
                lua.set_field(GLOBALS, Item::String(name))?;
            }
        }

        // The function of a library takes the two tables as its arguments.
        let arguments = if self.function.is_some() { 2 } else { 0 };
        if lua.call_with_handler(arguments, Some(1), ERROR_HANDLER).is_ok() {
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

/// Parses the optional shebang line. Returns whether its flags allow writes (`None` if there is no shebang), and the
/// Lua code after it. The code still begins with the line break, so that line numbers in error messages match the
/// original source.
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
