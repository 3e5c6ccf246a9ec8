//! Responses that are sent while the node produces them: subscriptions and long pipelines.
//!
//! What a slow client has not read stays in the node's output buffer, where the limits on client memory
//! apply.

use super::render;
use crate::connection::Activity;
use crate::respond::Body;
use crate::session::Session;
use crate::{Server, auth};
use bytes::Bytes;
use commands::acl::User;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Response};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

const PIECE_BYTES: usize = 64 * 1024;
/// How often a stream's credentials, or a client that does not read, are checked.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
/// A quiet stream gets a comment after this many checks, so that proxies keep it open.
const QUIET_CHECKS_MAX: u32 = 15;
/// A client that reads nothing during this many checks is disconnected.
const STALLED_CHECKS_MAX: u32 = 75;

/// The sending side of a response.
pub(super) struct Feed {
    pub(super) session: Session,
    pub(super) sender: mpsc::Sender<Bytes>,
    activity: Arc<Activity>,
}

impl Feed {
    /// Gives `head` a body that this feeds.
    pub(super) fn begin(
        activity: &Arc<Activity>,
        session: Session,
        mut head: Response<Body>,
    ) -> (Feed, Response<Body>) {
        let (sender, events) = mpsc::channel(1);
        // Proxies that buffer (nginx does) would hold events back.
        head.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
        let response = head.map(|_| Body::Stream { events, _busy: activity.begin() });
        (Feed { session, sender, activity: Arc::clone(activity) }, response)
    }

    /// Returns false if the client is gone.
    pub(super) async fn send(&self, bytes: Vec<u8>) -> bool {
        let mut rest = Bytes::from(bytes);
        let mut stalled = 0;
        while !rest.is_empty() {
            match timeout(CHECK_PERIOD, self.sender.reserve()).await {
                Ok(Ok(place)) => {
                    place.send(rest.split_to(rest.len().min(PIECE_BYTES)));
                    self.session.pipe().notify();
                    stalled = 0;
                }
                Ok(Err(_gone)) => return false,
                Err(_) if stalled < STALLED_CHECKS_MAX && !self.session.pipe().is_closed() => stalled += 1,
                Err(_) => {
                    self.abort("the client does not read");
                    return false;
                }
            }
        }
        true
    }

    /// Closes the connection in the middle of the response.
    pub(super) fn abort(&self, reason: &str) {
        tracing::info!(client = %self.activity.peer, reason, "an HTTP response was cut off");
        self.activity.abort();
    }

    /// Sends `first` and the messages after it, for as long as `headers` authenticate `user`.
    pub(super) async fn events(
        mut self,
        server: Arc<Server>,
        user: Arc<User>,
        headers: HeaderMap,
        first: Bytes,
    ) {
        let mut checks = interval(CHECK_PERIOD);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut message = Some(first);
        let mut out = Vec::new();
        let mut quiet = 0;
        loop {
            if let Some(Err(failure)) = message.take().map(|message| render::event(&mut out, &message)) {
                return self.abort(&failure.message);
            }
            if out.len() >= PIECE_BYTES || !(out.is_empty() || self.session.has_reply()) {
                quiet = 0;
                if !self.send(std::mem::take(&mut out)).await {
                    return;
                }
            }
            tokio::select! {
                biased;
                () = self.sender.closed() => return,
                _ = checks.tick() => {
                    if auth::user_of(&server, &headers).is_none_or(|now| now.name() != user.name()) {
                        return;
                    }
                    quiet += 1;
                    if quiet > QUIET_CHECKS_MAX {
                        out.extend_from_slice(b":\n\n");
                    }
                }
                next = self.session.reply() => match next {
                    Ok(next) => message = Some(next),
                    Err(_disconnected) => return,
                },
            }
        }
    }
}
