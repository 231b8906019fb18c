//! Starts all threads of the product, and defines what happens when one of them fails.
//!
//! Each thread is either [needed](Thread::needed) or [optional](Thread::optional). A needed thread is one that its node
//! cannot work without. If it panics, or its body returns an error, it is *lost*: its [`ThreadSupervisor`] stops the
//! node and records the thread's name. An optional thread serves only one connection or request, for example, and its
//! failure does not stop the node.
//!
//! A new thread inherits the supervisor and the [log scope](crate::log_scope) of the thread that starts it. A Clippy
//! rule forbids product code to start threads through the standard library directly.
#![allow(clippy::disallowed_methods, reason = "this is the module that starts threads")]

#[cfg(debug_assertions)]
mod faults;
mod supervisor;
#[cfg(all(test, not(feature = "interleavings")))]
mod tests;

use std::any::Any;
use std::cell::RefCell;
use std::fmt::{self, Display};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

// Interleaving tests run all their threads on one OS thread, so they need the test scheduler's version of thread-local
// storage.
#[cfg(feature = "interleavings")]
use shuttle::thread_local;

pub use self::supervisor::{Entered, LossHandler, LostThread, ThreadSupervisor};
pub use crate::thread::{Scope, ScopedJoinHandle};
use crate::{log_scope, thread};

/// The value that a thread has panicked with.
pub type Panic = Box<dyn Any + Send>;

/// What a thread runs. It is boxed, so that the code that starts a thread is not compiled again for each closure.
type Body<'a, T> = Box<dyn FnOnce() -> T + Send + 'a>;

thread_local! {
    /// The name of this thread, if it is a needed one.
    static NEEDED_AS: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// A handle to a running thread. Dropping it [stops](Self::stopped_by) and joins the thread. If the thread drops its
/// own handle, it is not joined.
#[must_use = "dropping a thread waits for its end; `spawn_detached` does not"]
pub struct Thread<T = ()> {
    /// `None` once the thread is joined or detached.
    handle: Option<thread::JoinHandle<T>>,
    stop: Option<Box<dyn FnOnce() + Send + Sync>>,
    is_finished: Arc<AtomicBool>,
    /// Whether a panic of this thread is already reported as an error by the code that created its supervisor (see
    /// `ThreadSupervisor::reporting`). `finish` then does not return the panic.
    is_reported: bool,
    is_joined_on_drop: bool,
}

impl Thread {
    /// Prepares a thread that its node cannot do without.
    ///
    /// If the thread is used by `oarlock serve`, its body must call [`checkpoint`](Self::checkpoint), so that tests can
    /// make it panic.
    pub fn needed(name: impl Into<String>) -> Builder {
        Builder { name: name.into(), is_needed: true, stack_bytes: None }
    }

    /// Prepares a thread whose panic affects only one connection, one request, or the thread that joins it.
    pub fn optional(name: impl Into<String>) -> Builder {
        Builder { name: name.into(), is_needed: false, stack_bytes: None }
    }

    /// Like [`std::thread::scope`], for [`Builder::spawn_scoped`].
    ///
    /// If `work` panics on a needed thread, the node is stopped before the scope joins its threads. In the other order
    /// the join could wait forever, because those threads may keep running until the node stops.
    pub fn scope<'env, T>(work: impl for<'scope> FnOnce(&'scope Scope<'scope, 'env>) -> T) -> T {
        thread::scope(|scope| reporting_panic(|| work(scope)))
    }

    /// Reports that the calling thread has failed because of `cause`. If it is a needed thread, its supervisor stops
    /// the node. The thread must exit soon afterwards.
    pub fn report_failure(cause: impl Display) {
        report_loss(format!("failed: {cause}"));
    }

    /// A fault injection point, at which a test can make the calling thread panic if it is a needed one.
    ///
    /// The caller must hold no lock. Without debug assertions, this does nothing.
    #[inline]
    pub fn checkpoint() {
        #[cfg(debug_assertions)]
        faults::panic_if_told(|| NEEDED_AS.with(|name| name.borrow().clone()));
    }
}

impl<T> Thread<T> {
    /// Sets the action that makes the thread end. It runs before the thread is joined.
    pub fn stopped_by(mut self, stop: impl FnOnce() + Send + Sync + 'static) -> Self {
        self.stop = Some(Box::new(stop));
        self
    }

    /// Whether the thread's body has ended.
    pub fn is_finished(&self) -> bool {
        self.is_finished.load(Ordering::Acquire)
    }

    /// Whether the caller runs on this thread.
    pub fn is_current(&self) -> bool {
        self.handle.as_ref().is_some_and(|handle| handle.thread().id() == thread::current().id())
    }

    /// Lets the thread end by itself, without waiting for it.
    pub fn detach(self) {
        drop(self.detached_on_drop());
    }

    /// For a thread that may block: dropping the result neither stops the thread nor waits for it.
    pub fn detached_on_drop(mut self) -> Self {
        self.is_joined_on_drop = false;
        self
    }

    /// Stops the thread, and waits for its result. The thread itself must not call this.
    pub fn join(mut self) -> Result<T, Panic> {
        self.end().expect("a thread does not wait for its own result")
    }

    /// Stops and joins the thread, and returns its panic, if any. The panic is not returned if the thread is needed and
    /// has a [reporting](ThreadSupervisor::reporting) supervisor, because the node then already reports the panic as an
    /// error.
    pub fn finish(mut self) -> Option<Panic> {
        self.end()?.err().filter(|_| !self.is_reported)
    }

    /// Like [`finish`](Self::finish), but raises the panic again, unless the caller is panicking.
    pub fn finish_or_raise(self) {
        if let Some(panic) = self.finish().filter(|_| !thread::panicking()) {
            resume_unwind(panic);
        }
    }

    fn end(&mut self) -> Option<Result<T, Panic>> {
        if let Some(stop) = self.stop.take() {
            stop();
        }
        let is_current = self.is_current();
        self.handle.take().filter(|_| !is_current).map(thread::JoinHandle::join)
    }
}

impl<T> Drop for Thread<T> {
    fn drop(&mut self) {
        // The panic can be discarded: the panic hook has printed it, and a needed thread has told its supervisor.
        if self.is_joined_on_drop {
            drop(self.end());
        }
    }
}

impl<T> fmt::Debug for Thread<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.handle.as_ref().and_then(|handle| handle.thread().name());
        f.debug_struct("Thread").field("name", &name).finish_non_exhaustive()
    }
}

/// A thread that is not started yet.
#[must_use = "no thread runs before `spawn`"]
pub struct Builder {
    name: String,
    is_needed: bool,
    stack_bytes: Option<usize>,
}

impl Builder {
    /// Sets the size of the thread's stack.
    pub fn stack_bytes(self, bytes: usize) -> Self {
        Self { stack_bytes: Some(bytes), ..self }
    }

    /// Starts the thread.
    pub fn spawn<T: Send + 'static>(
        self,
        body: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<Thread<T>> {
        self.spawn_boxed(Box::new(body))
    }

    fn spawn_boxed<T: Send + 'static>(self, body: Body<'static, T>) -> io::Result<Thread<T>> {
        let is_reported =
            self.is_needed && ThreadSupervisor::current().is_some_and(|it| it.is_reporting());
        let is_finished = Arc::new(AtomicBool::new(false));
        let finish = SetOnDrop(Arc::clone(&is_finished));
        let body = self.supervised(body);

        let handle = self.for_system().spawn(move || {
            let _finish = finish;
            body()
        })?;
        Ok(Thread {
            handle: Some(handle),
            stop: None,
            is_finished,
            is_reported,
            is_joined_on_drop: true,
        })
    }

    /// Starts a needed thread, which is also lost if `body` returns an error.
    pub fn spawn_fallible<E: Display>(
        self,
        body: impl FnOnce() -> Result<(), E> + Send + 'static,
    ) -> io::Result<Thread> {
        assert!(self.is_needed, "the error of the optional thread {} would be dropped", self.name);
        self.spawn(move || body().unwrap_or_else(Thread::report_failure))
    }

    /// Starts a thread that ends by itself, or with the process.
    pub fn spawn_detached(self, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
        self.spawn(body).map(Thread::detach)
    }

    /// Starts a thread that is joined at the end of a [`Thread::scope`].
    pub fn spawn_scoped<'scope, T: Send + 'scope>(
        self,
        scope: &'scope Scope<'scope, '_>,
        body: impl FnOnce() -> T + Send + 'scope,
    ) -> io::Result<ScopedJoinHandle<'scope, T>> {
        let body = self.supervised(Box::new(body));
        #[cfg(not(feature = "interleavings"))]
        return self.for_system().spawn_scoped(scope, body);
        // The scheduler's scoped threads have no names.
        #[cfg(feature = "interleavings")]
        return Ok(scope.spawn(body));
    }

    fn for_system(self) -> thread::Builder {
        let builder = thread::Builder::new().name(self.name);
        match self.stack_bytes {
            Some(bytes) => builder.stack_size(bytes),
            None => builder,
        }
    }

    /// Wraps `body`, so that it runs under the caller's supervisor and in the caller's log scope.
    fn supervised<'a, T>(&self, body: Body<'a, T>) -> impl FnOnce() -> T + use<'a, T> {
        let supervisor = ThreadSupervisor::current();
        let needed_as = self.is_needed.then(|| self.name.clone());
        #[cfg(debug_assertions)]
        needed_as.as_deref().into_iter().for_each(faults::note_start);

        log_scope::inherit(move || {
            let _entered = supervisor.as_ref().map(ThreadSupervisor::enter);
            NEEDED_AS.with(|name| name.replace(needed_as));
            reporting_panic(body)
        })
    }
}

struct SetOnDrop(Arc<AtomicBool>);

impl Drop for SetOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// Runs `work`. If it panics, reports the calling thread as lost, and resumes unwinding.
fn reporting_panic<T>(work: impl FnOnce() -> T) -> T {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        report_loss(match text.or_else(|| panic.downcast_ref::<&str>().copied()) {
            Some(text) => format!("panicked: {text}"),
            None => "panicked".to_owned(),
        });
        resume_unwind(panic)
    })
}

/// Tells the supervisor that the calling thread has failed, if it is a needed thread. `end` is the text that follows
/// the thread's name in the message, such as `panicked: out of range`.
fn report_loss(end: String) {
    let Some(name) = NEEDED_AS.with(RefCell::take) else { return };
    let lost = LostThread { name, group: log_scope::group(), end };
    log::error!(target: "PANIC", "{lost}");
    if let Some(supervisor) = ThreadSupervisor::current() {
        supervisor.report(lost);
    }
}
