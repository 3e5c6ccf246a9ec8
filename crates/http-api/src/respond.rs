//! Responses and their bodies.

use super::connection::{Activity, Busy};
use super::room::Room;
use bytes::Bytes;
use http_body_util::Full;
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::sync::mpsc;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const NO_STORE: HeaderValue = HeaderValue::from_static("no-store");

/// Longer bodies leave in pieces of this size.
const PIECE_BYTES: usize = 64 * 1024;

/// The body of a response.
pub(crate) enum Body {
    /// Known as a whole.
    Whole(Full<Bytes>),
    /// So long that a client may take minutes to read it.
    Long {
        /// What has not been sent yet.
        rest: Bytes,
        /// What follows, if that is written only as the client reads.
        more: Option<Box<dyn Iterator<Item = Vec<u8>> + Send>>,
        /// Notified of every piece, so that the connection is not taken for idle.
        activity: Option<Arc<Activity>>,
        /// Its reservation in the `maxmemory-clients` budget.
        room: Option<Arc<Room>>,
    },
    /// Event by event, until the sender is gone.
    Stream {
        /// The events.
        events: mpsc::Receiver<Bytes>,
        /// Keeps the connection from being taken for idle.
        _busy: Busy,
    },
}

impl Body {
    pub(crate) fn of(bytes: Bytes) -> Body {
        match bytes.len() {
            ..=PIECE_BYTES => Body::Whole(Full::new(bytes)),
            _ => Body::Long { rest: bytes, more: None, activity: None, room: None },
        }
    }

    /// A body that is never in memory as a whole, unless it is short.
    pub(crate) fn of_parts(mut parts: impl Iterator<Item = Vec<u8>> + Send + 'static) -> Body {
        let mut first = parts.next().unwrap_or_default();
        while first.len() <= node::LARGE_BYTES {
            let Some(part) = parts.next() else { return Body::of(first.into()) };
            first.extend(part);
        }
        Body::Long { rest: first.into(), more: Some(Box::new(parts)), activity: None, room: None }
    }

    /// Attaches the body to the connection that sends it.
    #[inline]
    pub(crate) fn follow(&mut self, connection: &Arc<Activity>) {
        if let Body::Long { activity, room, .. } = self {
            *activity = Some(Arc::clone(connection));
            room.iter().for_each(|room| connection.holds(room));
        }
    }

    /// Keeps `granted` until the body has been sent.
    #[inline]
    pub(crate) fn hold(&mut self, granted: Option<Room>) {
        if let Body::Long { room, .. } = self {
            *room = granted.map(Arc::new);
        }
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match self.get_mut() {
            Body::Whole(whole) => Pin::new(whole).poll_frame(cx),
            Body::Long { rest, more, activity, room } => {
                while rest.is_empty() {
                    let Some(part) = more.as_mut().and_then(Iterator::next) else { return Poll::Ready(None) };
                    *rest = part.into();
                }
                room.iter().for_each(|room| room.progressed());
                activity.iter().for_each(|activity| activity.progressed());
                Poll::Ready(Some(Ok(Frame::data(rest.split_to(rest.len().min(PIECE_BYTES))))))
            }
            Body::Stream { events, .. } => {
                events.poll_recv(cx).map(|event| event.map(|bytes| Ok(Frame::data(bytes))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Body::Whole(whole) => whole.is_end_stream(),
            Body::Long { rest, more, .. } => rest.is_empty() && more.is_none(),
            Body::Stream { .. } => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Whole(whole) => whole.size_hint(),
            Body::Long { rest, more: None, .. } => SizeHint::with_exact(rest.len() as u64),
            Body::Long { .. } | Body::Stream { .. } => SizeHint::default(),
        }
    }
}

/// A response of JSON text.
#[inline]
pub(crate) fn json(status: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    with_type(status, JSON, text)
}

/// A response without content.
pub(crate) fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::of(Bytes::new()));
    *response.status_mut() = status;
    response
}

/// A response of some other type, not to be kept by caches on the way.
pub(crate) fn fresh(content_type: &'static str, text: impl Into<Bytes>) -> Response<Body> {
    let mut response = with_type(StatusCode::OK, HeaderValue::from_static(content_type), text);
    response.headers_mut().insert(CACHE_CONTROL, NO_STORE);
    response
}

#[inline]
fn with_type(status: StatusCode, content_type: HeaderValue, text: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Body::of(text.into()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}
