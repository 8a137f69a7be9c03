//! A pool of threads with a low priority. They hash, compress, write and send bulk bytes.
//!
//! A gigabyte keeps every processor of a small host busy for seconds. Heartbeats, the log and small cells of other kernels need
//! milliseconds of it. They get them at once, because the system prefers all other threads to these.

use std::future::Future;
use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, mpsc};
use std::thread;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Where processors are short, these threads get a tenth of what an ordinary thread gets (the system's weights: 110 of 1024). With less,
/// chunks would not move at all on a host that computes on all processors.
const NICE: i32 = 10;
/// On each of two processors, one thread compresses or hashes a chunk while another waits for the disk.
const WORKERS: usize = 4;

/// Is closed when its thread has ended.
pub(crate) type ThreadEnd = oneshot::Receiver<()>;

type Job = Box<dyn FnOnce() + Send>;

/// A few threads for work on chunks; they end with the last clone. Each caller waits for its result, so no more jobs are queued than there
/// are callers.
#[derive(Clone, Debug)]
pub(crate) struct BackgroundPool(mpsc::Sender<Job>);

impl BackgroundPool {
    pub(crate) fn start() -> io::Result<Self> {
        let (jobs, queue) = mpsc::channel::<Job>();
        let queue = Arc::new(Mutex::new(queue));
        for _ in 0..WORKERS {
            let queue = Arc::clone(&queue);
            thread("objects-work", move || {
                loop {
                    // One thread waits for the next job; the others wait for the lock.
                    let next = queue.lock().recv();
                    let Ok(job) = next else { return };
                    // The caller learns of a panic from the missing answer, and the pool keeps its thread.
                    let _ = panic::catch_unwind(AssertUnwindSafe(job));
                }
            })?;
        }
        Ok(Self(jobs))
    }

    /// Runs work that blocks or takes long, and returns its result.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (answer, result) = oneshot::channel();
        let job = move || {
            // The send fails when the caller has stopped waiting.
            let _ = answer.send(work());
        };
        let alive = "invariant: work on chunks does not panic";
        self.0.send(Box::new(job)).expect(alive);
        result.await.expect(alive)
    }
}

/// Starts a thread with a low priority.
pub(crate) fn thread(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<ThreadEnd> {
    let (alive, end) = oneshot::channel();
    let work = move || {
        let _alive = alive;
        make_way();
        work();
    };
    thread::Builder::new().name(name.to_owned()).spawn(work).map(|_| end)
}

/// Gives the calling thread a low priority, for good. Called when its connection turns out to carry bulk bytes.
pub(crate) fn make_way() {
    // On Linux this changes the calling thread alone. Where the system forbids the change, the thread works with its ordinary priority.
    if let Err(error) = rustix::process::setpriority_process(None, NICE) {
        tracing::debug!(%error, "thread for chunks has an ordinary priority");
    }
}

/// Runs a future to its end on a thread of its own with a low priority. The thread also waits for the future's connections.
pub(crate) fn run(name: &str, future: impl Future<Output = ()> + Send + 'static) -> io::Result<ThreadEnd> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    thread(name, move || runtime.block_on(future))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nice() -> i32 {
        rustix::process::getpriority_process(None).expect("has one")
    }

    #[tokio::test]
    async fn its_threads_make_way_and_no_others() {
        let before = nice();
        let pool = BackgroundPool::start().expect("starts");
        assert_eq!(pool.run(nice).await, NICE.max(before));
        let (answer, result) = oneshot::channel();
        let telling = async move {
            let _ = answer.send(nice());
        };
        run("objects-test", telling).expect("starts");
        assert_eq!(result.await, Ok(NICE.max(before)));
        assert_eq!(nice(), before);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn as_many_jobs_run_at_once_as_there_are_workers() {
        let pool = BackgroundPool::start().expect("starts");
        let all = Arc::new(std::sync::Barrier::new(WORKERS));
        let jobs = (0..WORKERS).map(|_| {
            let (pool, all) = (pool.clone(), Arc::clone(&all));
            nbos_supervision::spawn(async move { pool.run(move || all.wait().is_leader()).await })
        });
        for job in jobs.collect::<Vec<_>>() {
            job.await.expect("ends");
        }
    }
}
