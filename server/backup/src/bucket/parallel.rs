//! Sends several requests at once, since each mostly waits.

use std::panic::resume_unwind;

use oarlock_sync::threads::Thread;

/// Applies `work` to all `items` on up to 32 threads, and returns the results in order. If no thread can be started,
/// the calling thread does all the work.
pub(crate) fn map<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    const THREADS_MAX: usize = 32;

    let (sender, open) = crossbeam_channel::unbounded();
    items.into_iter().enumerate().for_each(|item| _ = sender.send(item));
    let take_all = || open.try_iter().map(|(nth, item)| (nth, work(item))).collect::<Vec<_>>();

    let mut results = Thread::scope(|scope| {
        let start = |_| Thread::optional("bucket-request").spawn_scoped(scope, take_all).ok();
        let threads: Vec<_> = (1..open.len().min(THREADS_MAX)).map_while(start).collect();
        let mut results = take_all();
        for thread in threads {
            results.extend(thread.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    });
    results.sort_by_key(|(nth, _)| *nth);
    results.into_iter().map(|(_, result)| result).collect()
}
