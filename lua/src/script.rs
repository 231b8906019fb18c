//! Compiles and runs scripts.
//!
//! Each thread has one Lua state. Compiling a script yields an image of that state's heap, which
//! the thread caches. Running the script restores the image and calls the compiled function.
//!
//! An image depends only on the source, and every run is charged the price of compiling. So a
//! script cannot tell whether its image came from the cache.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::context::{Host, Reply, Settings};
use crate::convert::{pop_reply, single_line};
use crate::library;
use crate::library::redis::sha1_hex;
use crate::vm::calls::Return;
use crate::vm::heap::Image;
use crate::vm::interpreter::Vm;
use crate::vm::meter::{Exceeded, SOURCE_BYTES_MAX, STEPS_MAX, compile_steps};
use crate::vm::stack::{self, Fault, Item, Stack};

/// A thread empties its cache when the images and sources in it exceed this size.
const CACHE_BYTES_MAX: usize = 32 << 20;

/// The price of compiling any script, on top of the price that depends on its source.
const COMPILE_BASE_STEPS: u64 = 2000;

// Indexes into the Lua stack of an image. The script's function lies above these two values.
const GLOBALS: i32 = 1;
const ERROR_HANDLER: i32 = 2;

// Indexes into the list that `locate_error` makes of an error.
const ERROR_TEXT: i64 = 1;
const ERROR_POSITION: i64 = 2;

thread_local! {
    static ENGINE: RefCell<Engine> = RefCell::new(Engine::new());
}

/// One thread's Lua state and its cache of compiled scripts.
struct Engine {
    vm: Vm,
    /// The heap with the libraries and no script. Each compilation starts from this image.
    libraries: Image,
    /// Compiled scripts by their source.
    cache: BTreeMap<Rc<[u8]>, Script>,
    cache_bytes: usize,
}

impl Engine {
    fn new() -> Self {
        let (vm, libraries) = Vm::new(|lua| {
            library::install(lua)?;
            lua.resize(0);
            lua.push_globals()?;
            lua.push_function(locate_error, 0)
        });
        Self { vm, libraries, cache: BTreeMap::new(), cache_bytes: 0 }
    }

    /// Compiles `source` and caches the script. An error is the message for the client.
    fn compile(&mut self, source: &[u8]) -> Result<Script, String> {
        let (declares_writes, body) = parse_shebang(source)?;
        let image = self.vm.derive(&self.libraries, |lua| {
            lua.compile(body, b"@user_script")?;
            // A full collection now postpones the next one, so that a short run needs none.
            lua.collect_garbage()
        });
        let image = image.map_err(|fault| {
            let reason = match &fault {
                Fault::Message(message) => message,
                _ => "it is too complex",
            };
            format!("ERR Error compiling script (new function): {}", single_line(reason.as_bytes()))
        })?;

        if self.cache_bytes > CACHE_BYTES_MAX {
            self.cache.clear();
            self.cache_bytes = 0;
        }
        self.cache_bytes += image.len() + source.len();

        let script = Script(Rc::new(Compiled {
            image,
            hash: sha1_hex(source),
            source_bytes: source.len(),
            compile_steps: Script::compile_steps(source),
            declares_writes,
        }));
        self.cache.insert(source.into(), script.clone());
        Ok(script)
    }
}

/// A compiled script. It belongs to the thread that compiled it.
#[derive(Clone)]
pub struct Script(Rc<Compiled>);

struct Compiled {
    /// The heap with the libraries and the script's function.
    image: Image,
    /// The SHA-1 of the source, in hexadecimal.
    hash: String,
    source_bytes: usize,
    /// The price of compiling, which every run pays.
    compile_steps: u64,
    declares_writes: Option<bool>,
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
}

impl<'a, B> ScriptInput<'a, B> {
    /// The input of a run that may take [`STEPS_MAX`] steps.
    pub fn new(keys: &'a [B], arguments: &'a [B], seed: u64) -> Self {
        Self { keys, arguments, seed, steps: STEPS_MAX }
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
    /// Compiles `source`, or takes the script from this thread's cache. An error is the message for
    /// the client.
    pub fn new(source: &[u8]) -> Result<Self, String> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(format!(
                "ERR the script exceeds {SOURCE_BYTES_MAX} bytes; pass data in ARGV"
            ));
        }

        ENGINE.with_borrow_mut(|engine| match engine.cache.get(source) {
            Some(script) => Ok(script.clone()),
            None => engine.compile(source),
        })
    }

    /// The price in steps of compiling `source`, whether compiling succeeds or not.
    pub fn compile_steps(source: &[u8]) -> u64 {
        COMPILE_BASE_STEPS + compile_steps(source) as u64
    }

    /// The [`compile_steps`](Self::compile_steps) of this script's source.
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

    /// Runs the script, which takes up to 1 MiB of the thread's stack.
    ///
    /// The host must not compile or run a script while it executes a command of this one.
    pub fn run<B: AsRef<[u8]>>(
        &self,
        input: ScriptInput<'_, B>,
        host: &mut dyn Host,
    ) -> ScriptResult {
        ENGINE.with_borrow_mut(|engine| {
            engine.vm.enter(&self.0.image, input.steps, self.0.source_bytes, Some(host), |lua| {
                let reply = self.execute(lua, &input);
                let reply = reply.unwrap_or_else(|_| Reply::Error("ERR execution failure".into()));

                // An exceeded limit overrides any reply.
                let meter = lua.meter();
                let reply = meter.spend(0).map(|()| reply);
                ScriptResult { reply, steps: input.steps - meter.steps_left() }
            })
        })
    }

    /// Sets `KEYS` and `ARGV`, calls the script's function, and converts its result or its error.
    fn execute<B: AsRef<[u8]>>(
        &self,
        lua: &mut Stack<'_>,
        input: &ScriptInput<'_, B>,
    ) -> stack::Result<Reply> {
        lua.spend(self.0.compile_steps as usize)?;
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

    // The innermost callers may be library functions, which have no position.
    if let Some((source, line)) = (1..=3).find_map(|level| lua.position(level)) {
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
