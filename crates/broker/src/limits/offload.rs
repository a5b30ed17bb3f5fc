//! Moves an expensive request from its worker to a low-priority bulk thread, so that it cannot delay the other
//! connections of that worker (`docs/decisions/limits.md`).
//!
//! A request calls [`offload`] as soon as it knows that it has much to do. Its connection polls it through [`poll`],
//! which then hands the whole future to a bulk thread. A request that is not offloaded pays nothing.

use std::cell::Cell;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::{Context, Poll};

use chronik_env::Env;
use chronik_env::net::BoxFuture;
use chronik_env::task::Tasks;
use tokio::sync::oneshot;
use tokio::task::yield_now;

/// The number of items that one request may process on a worker. An item is about a microsecond of work, such as
/// describing one partition.
const MAX_WORKER_ITEMS: usize = 4_096;

thread_local! {
    /// The executor that the request being polled wants to move to. It is set only until that poll returns.
    static REQUESTED: Cell<Option<Arc<dyn Tasks>>> = const { Cell::new(None) };
}

/// Continues the calling request on a bulk thread. Only futures that are driven by [`poll`] may call this.
pub(crate) async fn offload(env: &Env) {
    REQUESTED.set(Some(env.tasks.clone()));
    yield_now().await;
}

/// Calls [`offload`] if the request has more than [`MAX_WORKER_ITEMS`] items to process.
pub(crate) async fn offload_if_many(env: &Env, items: usize) {
    if items > MAX_WORKER_ITEMS {
        offload(env).await;
    }
}

/// Polls a request. If it calls [`offload`], `request` is replaced by a future for its result, and dropping that future
/// cancels the request. The result is `abandoned()` if the bulk thread has stopped.
pub(crate) fn poll<T: Send + 'static>(
    request: &mut BoxFuture<'static, T>,
    cx: &mut Context<'_>,
    abandoned: fn() -> T,
) -> Poll<T> {
    let polled = request.as_mut().poll(cx);
    let Some(tasks) = polled.is_pending().then(|| REQUESTED.take()).flatten() else { return polled };
    let (mut done, result) = oneshot::channel();
    let mut moved = std::mem::replace(request, Box::pin(pending()));
    tasks.spawn_bulk(Box::pin(async move {
        let run = poll_fn(|cx| {
            let polled = moved.as_mut().poll(cx);
            REQUESTED.set(None);
            polled
        });
        tokio::select! {
            biased;
            () = done.closed() => {}
            // The send fails only if the connection has just closed.
            result = run => drop(done.send(result)),
        }
    }));
    *request = Box::pin(async move { result.await.unwrap_or_else(|_| abandoned()) });
    request.as_mut().poll(cx)
}
