//! The workers of a node. They start together, and when one stops, all stop.

use std::num::NonZeroUsize;
use std::sync::mpsc;
use std::sync::{Arc, atomic::Ordering::Relaxed};
use std::thread::{Builder, JoinHandle, available_parallelism};

use anyhow::{Context, Result, anyhow};

use super::{Lane, Shared, ToNode, ToWorker, Worker};
use platform::device::Device;

/// Maximum number of workers if the configuration does not set one. A mesh of laptops gains nothing
/// from more, and each worker needs its own buffers.
const DEFAULT_WORKERS_MAX: usize = 4;

/// The number of workers to start.
pub fn count(configured: Option<NonZeroUsize>) -> NonZeroUsize {
    let cores = || available_parallelism().map_or(1, NonZeroUsize::get);
    configured
        .or_else(|| NonZeroUsize::new(cores().min(DEFAULT_WORKERS_MAX)))
        .unwrap_or(NonZeroUsize::MIN)
}

/// All workers.
pub struct WorkerPool {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<()>>>,
}

impl WorkerPool {
    /// Starts one worker for each wake in `shared`, or fewer if the device and the system do not
    /// provide enough queues and sockets.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn start(
        device: Box<dyn Device>,
        shared: &Arc<Shared>,
        to_node: &tokio::sync::mpsc::Sender<ToNode>,
        from_node: mpsc::Receiver<ToWorker>,
    ) -> Result<Self> {
        let mut workers = vec![];
        let count = shared.wakes.len();

        // The further queues are opened from `device`, so the first worker takes it last.
        for number in 1..count {
            let Some(queue) = device.another_queue() else {
                break;
            };
            let queue = queue.map_err(anyhow::Error::from);
            match queue.and_then(|queue| Ok((queue, shared.udp.open_lane()?))) {
                Ok((device, lane)) => workers.push((device, Lane::Further { number, lane })),
                Err(error) => {
                    tracing::warn!("continuing with {number} of {count} workers: {error}");
                    break;
                }
            }
        }
        workers.push((device, Lane::First(from_node)));

        let mut worker_pool = Self {
            shared: shared.clone(),
            threads: vec![],
        };
        for (device, lane) in workers {
            let worker = Worker {
                device,
                lane,
                shared: shared.clone(),
                to_node: to_node.clone(),
            };
            // If a thread cannot start, stop the workers that already run.
            worker_pool.add(worker).inspect_err(|_| shared.stop())?;
        }
        Ok(worker_pool)
    }

    fn add(&mut self, worker: Worker) -> Result<()> {
        let name = format!("worker-{}", worker.lane.number());
        let run = move || {
            // Stop all workers even if this one fails: datagrams for its sockets would be lost,
            // because no other thread reads them.
            let _last = StopAll(worker.shared.clone());
            worker.run()
        };
        self.threads.push(
            Builder::new()
                .name(name)
                .spawn(run)
                .context("cannot start a worker")?,
        );
        Ok(())
    }

    /// Stops all workers, which removes the interface.
    ///
    /// # Errors
    /// The error of the first worker that failed.
    pub fn stop(self) -> Result<()> {
        self.shared.stop();
        let join = |thread: JoinHandle<Result<()>>| {
            thread
                .join()
                .unwrap_or_else(|_| Err(anyhow!("a worker thread failed")))
        };
        let ended: Vec<Result<()>> = self.threads.into_iter().map(join).collect();
        ended.into_iter().collect()
    }
}

/// Stops all workers when it is dropped.
struct StopAll(Arc<Shared>);

impl Drop for StopAll {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl Shared {
    /// Signals all workers to stop.
    fn stop(&self) {
        self.stop.store(true, Relaxed);
        self.wakes.iter().for_each(platform::poll::Wake::wake);
    }
}
