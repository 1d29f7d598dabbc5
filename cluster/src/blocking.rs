//! Work that blocks its thread for long, such as reading a whole chunk or merging files.

use std::io;

use evener_store::Done;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::oneshot,
    task::{JoinHandle, spawn_blocking},
};

/// Starts work on a thread for blocking work.
pub(crate) fn start<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let work = || evener_store::archive::waiting((), work);
    // A simulated node has one thread, and its run must not depend on how fast another one is.
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return tokio::spawn(std::future::ready(work()));
    }
    spawn_blocking(work)
}

/// Runs work on a thread for blocking work, and returns its result.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    start(work).await.map_err(io::Error::other)?
}

/// Runs work that submits writes to the disk, and waits until these are done.
pub(crate) async fn write(work: impl FnOnce(Done) + Send + 'static) -> io::Result<()> {
    let (done, written) = oneshot::channel();
    start(move || work(Box::new(move |result| drop(done.send(result))))).await.map_err(io::Error::other)?;
    written.await.map_err(io::Error::other)?
}
