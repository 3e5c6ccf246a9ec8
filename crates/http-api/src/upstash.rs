//! Upstash's REST protocol under `/redis`: any command, pipelines, transactions and subscriptions.
//!
//! Nothing here waits out a failover: the node holds the commands, as it does for every client.

mod conditions;
mod feed;
mod render;
mod request;

use self::conditions::Conditions;
use self::feed::Feed;
use self::render::{Format, Rendering};
use self::request::{Kind, Target};
use super::connection::Activity;
use super::failure::Failure;
use super::respond::{self, Body};
use super::session::{self, ATTEMPTS_MAX, Session};
use super::{Server, body};
use bytes::Bytes;
use commands::acl::User;
use commands::{Command, ConnectionOp, Flags, Properties, Run};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::{Method, Request, Response, StatusCode};
use node::{Argv, LARGE_BYTES};
use std::sync::Arc;

/// Where the protocol is served.
pub(crate) const BASE: &str = "/redis";

/// Whether a path is one of this protocol.
pub(crate) fn serves(path: &str) -> bool {
    path.strip_prefix(BASE).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Makes `?_token=` the request's credentials, unless it has others.
pub(crate) fn adopt_token(request: &mut Request<Incoming>) {
    let bearer = request::token(request.uri()).map(|token| [b"Bearer ", &token[..]].concat());
    if let Some(Ok(bearer)) = bearer.map(HeaderValue::try_from) {
        request.headers_mut().entry(AUTHORIZATION).or_insert(bearer);
    }
}

/// Refuses a GET that an image or a link may have caused, since it would run a command. Without TLS, browsers
/// do not say where such a request comes from, and they add a remembered Basic login by themselves. So it
/// needs what a foreign page cannot supply: a Bearer header, or a token that is a real password.
fn refuse_links(user: &User, request: &Request<Incoming>) -> Result<(), Failure> {
    let credentials = request.headers().get(AUTHORIZATION).map_or(&[][..], HeaderValue::as_bytes);
    let is_bearer = credentials.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer"));
    let is_proven = is_bearer && !(user.needs_no_password() && request::token(request.uri()).is_some());
    if is_proven || !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Ok(());
    }
    let message = "a link on any web page could send this GET: use POST, or the header Authorization: Bearer";
    Err(Failure::new(StatusCode::FORBIDDEN, message))
}

/// A failure as the SDKs read it.
pub(crate) fn failure_response(server: &Server, failure: Failure) -> Response<Body> {
    let mut out = Vec::new();
    Format::Text.error(&mut out, &error_of(&failure));
    failure.into_response(server).map(|_| respond::json(StatusCode::OK, out).into_body())
}

/// A failure as an error reply, which begins with its code.
fn error_of(failure: &Failure) -> String {
    let code = match &*failure.error {
        code if code.bytes().all(|byte| byte.is_ascii_uppercase()) => code,
        _ if failure.status == StatusCode::UNAUTHORIZED => "WRONGPASS",
        _ => "ERR",
    };
    format!("{code} {}", failure.message)
}

/// Carries out a request.
pub(crate) async fn handle(
    server: &Arc<Server>,
    activity: &Arc<Activity>,
    user: &Arc<User>,
    request: &mut Request<Incoming>,
) -> Result<Response<Body>, Failure> {
    refuse_links(user, request)?;
    let mut response = run(server, activity, user, request).await?;
    // The SDKs send it back to read their own writes. Here every read does that, so it is not looked at.
    response.headers_mut().insert("upstash-sync-token", HeaderValue::from(server.clock.mono().0));
    Ok(response)
}

async fn run(
    server: &Arc<Server>,
    activity: &Arc<Activity>,
    user: &Arc<User>,
    request: &mut Request<Incoming>,
) -> Result<Response<Body>, Failure> {
    let target = Target::of(request.uri())?;
    let format = Format::of(request.headers())?;
    let (body, room) = body::read(server, request).await?;
    let mut session = Session::open(server, activity, user, target.store.as_deref()).await?;
    session.take_over(room);
    let is_stream = target.kind == Kind::Path && session.find(&target.words()).is_ok_and(is_stream);
    let mut commands = target.commands(request.headers(), if is_stream { &[] } else { &body })?;
    drop(body);
    if let Some(conditions) = Conditions::take(request.headers(), target.kind, &mut commands)? {
        return transaction_if(session, format, &conditions, &commands).await;
    }
    if target.kind == Kind::Transaction {
        session.queue_own(&["MULTI"])?;
    }
    let queued: Vec<_> = commands.into_iter().map(|words| queue(&mut session, &words, is_stream)).collect();
    if target.kind == Kind::Pipeline {
        return pipeline(activity, session, format, queued).await;
    }
    if let Some(Err(error)) = queued.iter().find(|queued| queued.is_err()) {
        return Ok(refusal(format, error));
    }
    let reply = match target.kind {
        Kind::Transaction => session.exec(queued.len()).await?,
        _ => session.reply().await?,
    };
    if is_stream && !reply.starts_with(b"-") {
        let (feed, mut response) =
            Feed::begin(activity, session, response(StatusCode::OK, format, Vec::new()));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        tokio::spawn(feed.events(Arc::clone(server), Arc::clone(user), request.headers().clone(), reply));
        return Ok(response);
    }
    Ok(answer(session, format, target.kind, reply))
}

/// Runs a transaction at a moment at which the conditions hold.
async fn transaction_if(
    mut session: Session,
    format: Format,
    conditions: &Conditions,
    commands: &[Argv],
) -> Result<Response<Body>, Failure> {
    for _ in 0..ATTEMPTS_MAX {
        conditions.watch(&mut session).await?;
        session.queue_own(&["MULTI"])?;
        if let Err(error) = commands.iter().try_for_each(|words| queue(&mut session, words, false)) {
            return Ok(refusal(format, &error));
        }
        let reply = session.exec(commands.len()).await?;
        // A null array says that a watched key has changed. The conditions may still hold.
        if !reply.starts_with(b"*-1") {
            return Ok(answer(session, format, Kind::Transaction, reply));
        }
    }
    Err(session::overtaken())
}

/// The response with the reply of a command or a transaction.
fn answer(session: Session, format: Format, kind: Kind, reply: Bytes) -> Response<Body> {
    let status = if reply.starts_with(b"-") { StatusCode::BAD_REQUEST } else { StatusCode::OK };
    let mut body = Body::of_parts(if kind == Kind::Transaction {
        format.transaction(reply)
    } else {
        format.reply(reply)
    });
    body.hold(session.into_room());
    response(status, format, Vec::new()).map(|_| body)
}

/// The response to a command that was not queued.
fn refusal(format: Format, error: &str) -> Response<Body> {
    let mut out = Vec::new();
    format.error(&mut out, error);
    response(StatusCode::BAD_REQUEST, format, out)
}

/// Whether a command's answer is a stream of events.
fn is_stream(command: &Command) -> bool {
    command.is(ConnectionOp::Monitor)
        || command.has(Properties::CONFIRMS_SUBSCRIPTION) && !command.has(Properties::UNSUBSCRIBES)
}

/// Queues a client's command, or gives the error reply to it.
fn queue(session: &mut Session, words: &Argv, may_stream: bool) -> Result<(), String> {
    let mut words: Vec<&[u8]> = words.iter().collect();
    let command = session.find(&words)?;
    let advice = match command.run {
        _ if is_stream(command) => (!may_stream).then_some("name it in the path, for a stream of events"),
        _ if command.has(Properties::SELECTS_DB) => Some("use the base path /redis/stores/{name}"),
        Run::Connection(ConnectionOp::Multi | ConnectionOp::Exec) => Some("use /multi-exec"),
        Run::Connection(ConnectionOp::Wait | ConnectionOp::WaitAof) => None,
        run => {
            let lasting = [Properties::UNSUBSCRIBES, Properties::CHANGES_TRACKING, Properties::MAY_NOT_REPLY];
            let is_lasting = matches!(run, Run::Connection(_))
                || command.flags.has(Flags::NO_AUTH)
                || lasting.into_iter().any(|property| command.has(property));
            is_lasting.then_some("it needs a lasting connection")
        }
    };
    if let Some(advice) = advice {
        return Err(format!("ERR '{}' is not available here over HTTP: {advice}", command.name));
    }
    // Unlike Redis, the SDK's examples have white space before the first line of a library.
    if let ("function|load", Some(code)) = (command.name, words.last_mut()) {
        *code = code.trim_ascii_start();
    }
    session.queue(command, &words);
    Ok(())
}

/// Answers a pipeline: as a whole if the replies are short, and otherwise as fast as the client reads them.
async fn pipeline(
    activity: &Arc<Activity>,
    mut session: Session,
    format: Format,
    queued: Vec<Result<(), String>>,
) -> Result<Response<Body>, Failure> {
    let mut rest = Replies { format, queued: queued.into_iter(), has_begun: false, current: None };
    let mut out = rest.next_part(&mut session).await?;
    if rest.is_done() {
        let mut response = response(StatusCode::OK, format, out);
        response.body_mut().hold(session.into_room());
        return Ok(response);
    }
    let (mut feed, response) = Feed::begin(activity, session, response(StatusCode::OK, format, Vec::new()));
    tokio::spawn(async move {
        while feed.send(out).await && !rest.is_done() {
            out = tokio::select! {
                () = feed.sender.closed() => return,
                part = rest.next_part(&mut feed.session) => match part {
                    Ok(part) => part,
                    Err(failure) => return feed.abort(&failure.message),
                },
            };
        }
    });
    Ok(response)
}

/// The replies of a pipeline that are still to be written.
struct Replies {
    format: Format,
    queued: std::vec::IntoIter<Result<(), String>>,
    has_begun: bool,
    current: Option<Rendering>,
}

impl Replies {
    fn is_done(&self) -> bool {
        self.queued.as_slice().is_empty() && self.current.is_none()
    }

    async fn next_part(&mut self, session: &mut Session) -> Result<Vec<u8>, Failure> {
        let mut out = Vec::new();
        while out.len() <= LARGE_BYTES {
            if let Some(part) = self.current.as_mut().and_then(Iterator::next) {
                out.extend(part);
                continue;
            }
            self.current = None;
            let Some(queued) = self.queued.next() else { break };
            self.format.punctuate(&mut out, if self.has_begun { b',' } else { b'[' });
            match queued {
                Err(error) => self.format.error(&mut out, &error),
                Ok(()) => match session.reply().await {
                    Ok(reply) => self.current = Some(self.format.reply(reply)),
                    Err(failure) if self.has_begun => self.format.error(&mut out, &error_of(&failure)),
                    Err(failure) => return Err(failure),
                },
            }
            self.has_begun = true;
        }
        if self.is_done() {
            self.format.punctuate(&mut out, b']');
        }
        Ok(out)
    }
}

fn response(status: StatusCode, format: Format, body: Vec<u8>) -> Response<Body> {
    let mut response = respond::fresh(format.content_type(), body);
    *response.status_mut() = status;
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
