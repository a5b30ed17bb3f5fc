//! Server-sent event streams that end when the client disconnects or its credential ends.

use std::convert::Infallible;
use std::time::Duration;

use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use chronik_broker::AuthError;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::context::Context;
use crate::error::{Error, Result};

/// The longest time without an event. A client that receives none for much longer has lost its node.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// The interval at which the caller's credential is checked.
const REVOCATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The sending side of a stream. It holds at most one event, so a slow client slows down the source.
pub(crate) struct EventSender(mpsc::Sender<Event>);

impl EventSender {
    /// Sends an event whose data is the given JSON text.
    pub(crate) async fn send_text(&self, name: &str, json: &str) {
        // If the client has disconnected, the source is about to be dropped.
        let _ = self.0.send(Event::default().event(name).data(json)).await;
    }

    pub(crate) async fn send(&self, name: &str, data: &(impl Serialize + Sync)) {
        self.send_text(name, &serde_json::to_string(data).unwrap_or_default()).await;
    }
}

/// Returns a response with the events that `source` sends. The stream ends with an `end` event that has the error.
pub(crate) fn open<F>(context: &Context, source: impl FnOnce(EventSender) -> F) -> Result<Response>
where
    F: Future<Output = Error> + Send + 'static,
{
    let permit = context.state.accounts.of(&context.caller).admit_stream()?;
    let (sender, mut receiver) = mpsc::channel(1);
    let (source, caller) = (source(EventSender(sender.clone())), context.clone());
    context.state.gateway.env().tasks.spawn_bulk(Box::pin(async move {
        let _permit = permit;
        let revoked = async {
            while caller.is_valid() {
                sleep(REVOCATION_CHECK_INTERVAL).await;
            }
        };
        let error = tokio::select! {
            biased;
            () = sender.closed() => return,
            () = revoked => AuthError::Invalid.into(),
            error = source => error,
        };
        EventSender(sender).send("end", &error.body).await;
    }));
    let events =
        futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx).map(|event| event.map(Ok::<_, Infallible>)));
    let heartbeat = KeepAlive::new().interval(HEARTBEAT_INTERVAL).event(Event::default().event("heartbeat").data("{}"));
    // The header keeps nginx from buffering the events.
    Ok(([("x-accel-buffering", "no")], Sse::new(events).keep_alive(heartbeat)).into_response())
}
