//! Server-sent event streams that end when the client disconnects or its credential ends.

use std::convert::Infallible;
use std::task::{Poll, ready};
use std::time::Duration;

use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use chronik_broker::{AuthError, ResponseCharge, ResponseMeter};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::context::Context;
use crate::error::Error;

/// The longest time without an event. A client that receives none for much longer has lost its node.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// The interval at which the caller's credential is checked.
const REVOCATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The sending side of a stream. It holds at most one event, so a slow client slows down the source.
#[derive(Clone)]
pub(crate) struct EventSender {
    channel: mpsc::Sender<(Event, ResponseCharge)>,
    meter: ResponseMeter,
}

impl EventSender {
    /// Sends an event whose data is the given JSON text. Only the charged copy exists while the client is slow.
    pub(crate) async fn send_text(&self, name: &str, json: String) {
        let charge = self.meter.charge(json.len() as u64);
        let event = Event::default().event(name).data(json);
        // If the client has disconnected, the source is about to be dropped.
        let _ = self.channel.send((event, charge)).await;
    }

    pub(crate) async fn send(&self, name: &str, data: impl Serialize + Send) {
        let json = serde_json::to_string(&data).unwrap_or_default();
        drop(data);
        self.send_text(name, json).await;
    }
}

/// Returns a response with the events that `source` sends. The stream ends with an `end` event that has the error.
pub(crate) fn open<F>(context: &Context, meter: ResponseMeter, source: impl FnOnce(EventSender) -> F) -> Response
where
    F: Future<Output = Error> + Send + 'static,
{
    let (channel, mut receiver) = mpsc::channel(1);
    let sender = EventSender { channel, meter };
    let source = source(sender.clone());
    let caller = context.clone();
    context.state.gateway.env().tasks.spawn_bulk(Box::pin(async move {
        let revoked = async {
            while caller.is_valid() {
                sleep(REVOCATION_CHECK_INTERVAL).await;
            }
        };
        let error = tokio::select! {
            biased;
            () = sender.channel.closed() => return,
            () = revoked => AuthError::Invalid.into(),
            error = source => error,
        };
        sender.send("end", &error.body).await;
    }));
    let mut in_flight: Option<ResponseCharge> = None;
    let events = futures_util::stream::poll_fn(move |cx| {
        // The server asks for the next event only after it has taken all of the previous one.
        drop(in_flight.take());
        let Some((event, charge)) = ready!(receiver.poll_recv(cx)) else { return Poll::Ready(None) };
        in_flight.replace(charge);
        Poll::Ready(Some(Ok::<_, Infallible>(event)))
    });
    let heartbeat = KeepAlive::new().interval(HEARTBEAT_INTERVAL).event(Event::default().event("heartbeat").data("{}"));
    // The header keeps nginx from buffering the events.
    ([("x-accel-buffering", "no")], Sse::new(events).keep_alive(heartbeat)).into_response()
}
