//! Divides the memory that is available to a process among its tasks.

use crate::engine::memory;

/// The memory for the coordinator, the connections and their threads.
const OTHER_BYTES: usize = 32 << 20;

/// The minimum memory for a worker: the stacks of three threads, and one block of each file that it
/// merges.
const WORKER_BYTES_MIN: usize = 32 << 20;

/// The most memory that a map task fills with records before it spills them to a file.
const SORT_BYTES_MAX: usize = 64 << 20;

/// The process does not have enough memory to run even one task.
#[derive(Debug, thiserror::Error)]
#[error(
    "a job needs {} MB of free memory, and has {} MB; raise `ulimit -v`, `ulimit -d` or the limit of \
     the control group",
    (OTHER_BYTES + WORKER_BYTES_MIN) >> 20,
    available_bytes >> 20
)]
pub struct TooLittleMemory {
    available_bytes: usize,
}

/// Prepares this process to run a job or its workers under a memory limit. Call it before any
/// thread starts.
///
/// Under `ulimit -v`, it keeps the C library from reserving most of the address space for threads.
pub fn make_room() -> Result<(), TooLittleMemory> {
    memory::limit_arenas();
    match memory::available() {
        Some(available_bytes) if available_bytes < OTHER_BYTES + WORKER_BYTES_MIN => {
            Err(TooLittleMemory { available_bytes })
        }
        _ => Ok(()),
    }
}

/// The memory of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TaskBudget {
    /// The memory that a map task fills with records before it spills them to a file.
    pub(super) sort_bytes: usize,
    /// The longest line that a map command may write.
    pub(super) line_bytes_max: usize,
}

impl TaskBudget {
    /// Returns how many of `wanted` workers fit into the memory, and the budget of each one's
    /// tasks.
    pub(super) fn for_workers(wanted: usize) -> (usize, Self) {
        Self::within(memory::available().unwrap_or(usize::MAX), memory::address_space(), wanted)
    }

    fn within(available: usize, address_space: Option<usize>, wanted: usize) -> (usize, Self) {
        let bytes = available.saturating_sub(OTHER_BYTES);
        let workers = wanted.min(bytes / WORKER_BYTES_MIN).max(1);
        let share = (bytes / workers).max(WORKER_BYTES_MIN);

        // Limit the line length only if the address space is limited, because only then does a failed allocation abort
        // the process. A line is copied three times: into the sorter, into a block of the output file, and into the
        // merge. Each of those vectors may reserve twice what it uses.
        let line_bytes_max = address_space.map_or(usize::MAX, |_| share / 10);
        (workers, Self { sort_bytes: (share / 3).min(SORT_BYTES_MAX), line_bytes_max })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn little_memory_means_smaller_tasks_and_then_fewer_workers() {
        let within = |megabytes: usize| {
            let (workers, budget) = TaskBudget::within(megabytes << 20, None, 4);
            (workers, budget.sort_bytes >> 20)
        };
        assert_eq!([8000, 272, 128, 0].map(within), [(4, 64), (4, 20), (3, 10), (1, 10)]);
    }
}
