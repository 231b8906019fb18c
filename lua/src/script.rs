//! Compiles and runs scripts. Each thread has one Lua state, and keeps the images of the scripts that it has compiled.
//!
//! An image depends on the source alone, and each run pays for compiling. So a script cannot tell whether its image was kept.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::context::{Host, Reply, Settings};
use crate::convert::{line, pop_reply};
use crate::library;
use crate::library::redis::sha1_hex;
use crate::vm::calls::Return;
use crate::vm::heap::Image;
use crate::vm::interpreter::Vm;
use crate::vm::meter::{Exceeded, SOURCE_BYTES_MAX, STEPS_MAX, compile_steps};
use crate::vm::stack::{self, Fault, Item, Stack};

/// A thread forgets its images when they have more bytes than this.
const CACHE_BYTES_MAX: usize = 32 << 20;

// The stack of an image, below the script's function.
const GLOBALS: i32 = 1;
const HANDLER: i32 = 2;

thread_local! {
    static ENGINE: RefCell<Engine> = RefCell::new(Engine::new());
}

struct Engine {
    vm: Vm,
    libraries: Image,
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

    fn compile(&mut self, source: &[u8]) -> Result<Script, String> {
        let (declares_writes, body) = parse_shebang(source)?;
        let image = self.vm.derive(&self.libraries, |lua| {
            lua.compile(body, b"@user_script")?;
            // The next collection is then so far away that a short run has none.
            lua.collect_garbage()
        });
        let image = image.map_err(|fault| {
            let why = if let Fault::Message(why) = &fault { why } else { "it is too complex" };
            format!("ERR Error compiling script (new function): {}", line(why.as_bytes()))
        })?;
        if self.cache_bytes > CACHE_BYTES_MAX {
            (self.cache, self.cache_bytes) = Default::default();
        }
        self.cache_bytes += image.len() + source.len();
        let script = Script(Rc::new(Compiled {
            image,
            hash: sha1_hex(source),
            source_bytes: source.len(),
            steps: Script::compile_steps(source),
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
    image: Image,
    hash: String,
    source_bytes: usize,
    steps: u64,
    declares_writes: Option<bool>,
}

/// The input of one run.
#[derive(Debug)]
#[non_exhaustive]
pub struct Call<'a, B> {
    /// `KEYS`.
    pub keys: &'a [B],
    /// `ARGV`.
    pub arguments: &'a [B],
    /// The seed of `math.random`.
    pub seed: u64,
    /// The most steps that the run may take.
    pub steps: u64,
}

impl<'a, B> Call<'a, B> {
    /// A run that may take [`STEPS_MAX`] steps.
    pub fn new(keys: &'a [B], arguments: &'a [B], seed: u64) -> Self {
        Self { keys, arguments, seed, steps: STEPS_MAX }
    }
}

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// The reply, which is a [`Reply::Error`] if the script failed; or the limit that ended the script.
    pub reply: Result<Reply, Exceeded>,
    /// The steps that the run took, with those for compiling.
    pub steps: u64,
}

impl Script {
    /// Compiles `source`, unless this thread has done so lately. An error is the reply for the client.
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

    /// What it costs to compile `source`, whether that succeeds or not.
    pub fn compile_steps(source: &[u8]) -> u64 {
        2000 + compile_steps(source) as u64
    }

    /// [`compile_steps`](Self::compile_steps) of this script.
    pub fn steps(&self) -> u64 {
        self.0.steps
    }

    /// The name for `EVALSHA`.
    pub fn hash(&self) -> &str {
        &self.0.hash
    }

    /// Whether the flags in the first line (`#!lua flags=no-writes`) let the script write; `None` without such a line. The
    /// host has to enforce them.
    pub fn declares_writes(&self) -> Option<bool> {
        self.0.declares_writes
    }

    /// Runs the script. It takes up to 1 MiB of the thread's stack. The host must not compile or run a script meanwhile.
    pub fn run<B: AsRef<[u8]>>(&self, call: Call<'_, B>, host: &mut dyn Host) -> Outcome {
        ENGINE.with_borrow_mut(|engine| {
            engine.vm.enter(&self.0.image, call.steps, self.0.source_bytes, Some(host), |lua| {
                let reply = self.execute(lua, &call);
                let reply = reply.unwrap_or_else(|_| Reply::Error("ERR execution failure".into()));
                let meter = lua.meter();
                Outcome { reply: meter.spend(0).map(|()| reply), steps: call.steps - meter.left() }
            })
        })
    }

    fn execute<B: AsRef<[u8]>>(
        &self,
        lua: &mut Stack<'_>,
        call: &Call<'_, B>,
    ) -> stack::Result<Reply> {
        lua.spend(self.0.steps as usize)?;
        lua.settings().set(Settings::new(call.seed));
        for (name, words) in [(b"KEYS", call.keys), (b"ARGV", call.arguments)] {
            lua.push(Item::Table)?;
            for (index, word) in (1..).zip(words) {
                lua.push(Item::String(word.as_ref()))?;
                lua.set_element(-2, index)?;
            }
            lua.set_field(GLOBALS, Item::String(name))?;
        }
        if lua.call_with_handler(0, Some(1), HANDLER).is_ok() {
            return pop_reply(lua);
        }
        lua.push_element(-1, 1)?;
        let text = line(lua.string(-1)?);
        Ok(Reply::Error(match lua.push_element(-2, 2)? {
            Item::String(place) => format!("{text} script: {}, on @{}.", self.hash(), line(place)),
            _ => text,
        }))
    }
}

/// Turns an error that the script has not caught into a list of its text and its place.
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
    lua.set_element(-2, 1)?;
    if let Some((source, line)) = (1..=3).find_map(|level| lua.position(level)) {
        lua.push(Item::String(format!("{source}:{line}").as_bytes()))?;
        lua.set_element(-2, 2)?;
    }
    Ok(Return::Values(1))
}

/// Returns whether the flags allow writes, and the source from the end of the shebang on, so that lines keep their numbers.
fn parse_shebang(source: &[u8]) -> Result<(Option<bool>, &[u8]), String> {
    if !source.starts_with(b"#!") {
        return Ok((None, source));
    }
    let end = memchr::memchr(b'\n', source).ok_or("ERR Invalid script shebang")?;
    let shebang = line(&source[..end]);
    let mut words = shebang.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return Err(format!("ERR Unexpected engine in script shebang: {engine}"));
    }
    let mut writes = true;
    for word in words {
        let flags = word.strip_prefix("flags=");
        let flags = flags.ok_or_else(|| format!("ERR Unknown lua shebang option: {word}"))?;
        for flag in flags.split_terminator(',') {
            match flag {
                "no-writes" => writes = false,
                "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(format!("ERR Unexpected flag in script shebang: {flag}")),
            }
        }
    }
    Ok((Some(writes), &source[end..]))
}
