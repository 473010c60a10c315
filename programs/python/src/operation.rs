//! Lets an asyncio task await a Rust future.
//!
//! The task polls the future itself, so cancelling it loses no more than dropping the future would.
//! A waker only puts a number into a queue, which a Python thread reads. No Rust thread ever enters
//! the interpreter: that could deadlock with the node's locks, or crash while the interpreter
//! exits.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, mpsc};
use std::task::{Context, Poll, Wake, Waker};

use hopmesh::Error;
use pyo3::prelude::*;
use pyo3::{IntoPyObjectExt, import_exception};
use tokio::runtime::{Builder, Runtime};

use crate::fork::OfProcess;

import_exception!(hopmesh._types, ClosedError);
import_exception!(hopmesh._types, DeniedError);
import_exception!(hopmesh._types, InUseError);
import_exception!(hopmesh._types, InvalidInputError);
import_exception!(hopmesh._types, JoinError);
import_exception!(hopmesh._types, NotFoundError);
import_exception!(hopmesh._types, RevokedError);
import_exception!(hopmesh._types, StartError);
import_exception!(hopmesh._types, UnavailableError);

/// Provides the timers and sockets of the futures.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
});
/// The numbers of the operations that can continue.
static WOKEN: LazyLock<(mpsc::Sender<u64>, Mutex<mpsc::Receiver<u64>>)> = LazyLock::new(|| {
    let (sender, receiver) = mpsc::channel();
    (sender, Mutex::new(receiver))
});
/// The number of the next operation. None has 0.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);

type BoxedFuture = Pin<Box<dyn Future<Output = PyResult<Py<PyAny>>> + Send>>;

/// A call that has not ended yet.
#[pyclass(frozen, module = "hopmesh._native")]
pub(crate) struct Operation {
    #[pyo3(get)]
    number: u64,
    waker: Waker,
    future: Mutex<Option<OfProcess<BoxedFuture>>>,
}

impl Operation {
    pub(crate) fn new<T>(future: impl Future<Output = hopmesh::Result<T>> + Send + 'static) -> Self
    where
        T: for<'py> IntoPyObject<'py>,
    {
        let number = NEXT_NUMBER.fetch_add(1, Relaxed);
        let converted = async {
            let value = future.await.map_err(exception)?;
            Python::attach(|py| value.into_py_any(py))
        };
        let future = Mutex::new(Some(OfProcess::<BoxedFuture>::new(Box::pin(converted))));
        Self {
            number,
            waker: Arc::new(Number(number)).into(),
            future,
        }
    }
}

#[pymethods]
impl Operation {
    /// Returns the result in a tuple. After `None`, `next_woken` tells when to call this again.
    fn poll(&self) -> PyResult<Option<(Py<PyAny>,)>> {
        let _entered = runtime()?.enter();
        // Python code may run during the poll, so do not hold the lock.
        let mut future = lock(&self.future)
            .take()
            .ok_or_else(|| ClosedError::new_err("it was closed"))?;
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&self.waker)) {
            return Ok(Some((result?,)));
        }
        *lock(&self.future) = Some(future);
        Ok(None)
    }

    /// Cancels the call. A task that awaits it gets `ClosedError`.
    fn close(&self, py: Python<'_>) {
        let future = lock(&self.future).take();
        if future.is_some() {
            self.waker.wake_by_ref();
            // Cancelling a start waits for the node's thread.
            py.detach(|| drop(future));
        }
    }
}

struct Number(u64);

impl Wake for Number {
    fn wake(self: Arc<Self>) {
        wake(self.0);
    }
}

/// Makes `next_woken` return this number.
#[pyfunction]
pub(crate) fn wake(number: u64) {
    let _receiver_is_static = WOKEN.0.send(number);
}

/// Blocks until an operation can continue, and returns its number.
#[pyfunction]
pub(crate) fn next_woken(py: Python<'_>) -> u64 {
    py.detach(|| lock(&WOKEN.1).recv().unwrap_or_default())
}

pub(crate) fn runtime() -> io::Result<&'static Runtime> {
    RUNTIME
        .as_ref()
        .map_err(|error| io::Error::new(error.kind(), format!("cannot start a thread: {error}")))
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn exception(error: Error) -> PyErr {
    let message = error.to_string();
    match error {
        Error::InvalidInput(_) => InvalidInputError::new_err(message),
        Error::Start(_) => StartError::new_err(message),
        Error::Join(_) => JoinError::new_err(message),
        Error::Unavailable(_) => UnavailableError::new_err(message),
        Error::Revoked => RevokedError::new_err(message),
        Error::NotFound(_) => NotFoundError::new_err(message),
        Error::InUse(_) => InUseError::new_err(message),
        Error::Denied(_) => DeniedError::new_err(message),
        Error::Stopped => ClosedError::new_err(message),
        Error::Io(_) | _ => io::Error::from(error).into(),
    }
}
