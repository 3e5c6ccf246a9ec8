//! The routes under `/api/stores`, and what they share: each runs commands as its user, in a [`Session`].

pub(crate) mod batch;
pub(crate) mod conditions;
pub(crate) mod counters;
pub(crate) mod definitions;
pub(crate) mod entries;
pub(crate) mod entry;
pub(crate) mod keys;
pub(crate) mod leases;
pub(crate) mod raw;
mod units;

use super::failure::Failure;
use super::field::{Field, Form, Kind};
use super::input::Input;
use super::json::Object;
use super::respond::{self, Body};
use super::route::{Call, Takes};
use super::session::{self, Session};
use super::{Server, body, cache};
use hyper::header::{CONTENT_ENCODING, CONTENT_RANGE, HeaderMap};
use hyper::{Response, StatusCode};
use net::percent;
use protocol::Value;
use stdx::stores::is_store_name;

const NAME_FORM: Form = Form {
    pattern: "^[A-Za-z][A-Za-z0-9_.-]{0,63}$",
    expected: "a letter and up to 63 letters, digits, dots, dashes and underscores",
    parse: |name| is_store_name(name.as_bytes()).then(|| name.to_owned()),
};
/// The name of a store.
pub(crate) const NAME: Field =
    Field::required("name", Kind::Text(NAME_FORM), "The store; `default` is database 0.");

/// The arguments of a command.
type Words<'a> = Vec<&'a [u8]>;

/// A request that has been read, with the session that runs its commands.
struct Exchange<'a> {
    server: &'a Server,
    headers: &'a HeaderMap,
    store: String,
    session: Session,
    input: Input,
    /// The body, unless it has fields.
    raw: Vec<u8>,
}

impl<'a> Exchange<'a> {
    /// For commands in the store that the path names.
    async fn in_store(call: Call<'a>) -> Result<Exchange<'a>, Failure> {
        let store = store_of(&call)?;
        let session = Session::open(call.server, call.activity, call.user, Some(store.as_bytes())).await?;
        Exchange::read(call, store, session).await
    }

    /// For commands on the key that the path names.
    async fn on_key(call: Call<'a>) -> Result<(Exchange<'a>, Vec<u8>), Failure> {
        let key = cache::decode(call.parts[1])?.into_owned();
        Ok((Exchange::in_store(call).await?, key))
    }

    /// For commands that need no database.
    async fn about(store: String, call: Call<'a>) -> Result<Exchange<'a>, Failure> {
        let session = Session::open(call.server, call.activity, call.user, None).await?;
        Exchange::read(call, store, session).await
    }

    async fn read(call: Call<'a>, store: String, mut session: Session) -> Result<Exchange<'a>, Failure> {
        let Call { server, request, operation, .. } = call;
        if request.headers().get(CONTENT_ENCODING).is_some_and(|coding| coding != "identity") {
            return Err(Failure::new(
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "Content-Encoding is not supported",
            ));
        }
        // RFC 9110, section 14.5: a part must not be taken for the whole.
        if request.headers().contains_key(CONTENT_RANGE) {
            return Err(Failure::bad_request("Content-Range is not supported"));
        }
        if operation.headers.is_empty() && !request.method().is_safe() {
            conditions::refuse(request.headers())?;
        }
        let (body, room) = body::read(server, request).await?;
        session.take_over(room);
        let query = request.uri().query().unwrap_or_default();
        let headers = (!request.method().is_safe()).then(|| request.headers());
        let read = |body: &[u8], fields| Input::read(body, fields, query, operation.query, headers);
        let (input, raw) = match operation.body {
            Takes::Nothing => (read(&body, &[])?, Vec::new()),
            Takes::Fields(fields) => (read(&body, fields)?, Vec::new()),
            Takes::Other(_) => (read(&[], &[])?, body),
        };
        Ok(Exchange { server, headers: request.headers(), store, session, input, raw })
    }

    /// Runs one command; an error reply is a failure.
    async fn run(&mut self, words: &[&[u8]]) -> Result<Value, Failure> {
        checked(self.session.call(words).await?)
    }

    /// Runs commands in one transaction.
    async fn atomically(&mut self, commands: &[Words<'_>]) -> Result<Replies, Failure> {
        Ok(Replies(
            self.session.transaction(commands).await.map_err(classified)?.collect::<Vec<_>>().into_iter(),
        ))
    }

    /// A write, and a look at the TTL that it leaves, if the user may see that.
    fn with_ttl<'w>(&self, write: Words<'w>) -> Vec<Words<'w>> {
        let ttl: Words<'w> = vec![b"OBJECT", b"PTTL", write[1]];
        if self.session.permits(&ttl) { vec![write, ttl] } else { vec![write] }
    }

    /// The answer, with the fields that all have around those that `fields` adds.
    fn answer(self, status: StatusCode, fields: impl FnOnce(Object) -> Object) -> Response<Body> {
        let object = self.add_common(fields(Object::new().field("success", status.is_success())));
        self.send(status, Body::of(object.finish().into()))
    }

    /// An answer with one list, whose items are written as the client reads them.
    fn list(self, name: &str, items: impl Iterator<Item = Object> + Send + 'static) -> Response<Body> {
        let parts =
            Object::new().field("success", true).with_lazy_list(name, items, &|rest| self.add_common(rest));
        self.send(StatusCode::OK, Body::of_parts(parts))
    }

    fn add_common(&self, object: Object) -> Object {
        object
            .optional("warning", self.input.warning.as_ref())
            .field("store", &self.store)
            .field("node", &self.server.node_name)
    }

    fn send(self, status: StatusCode, body: Body) -> Response<Body> {
        let mut response = respond::fresh("application/json", Vec::new()).map(|_| body);
        *response.status_mut() = status;
        response.body_mut().hold(self.session.into_room());
        response
    }

    fn ok(self, fields: impl FnOnce(Object) -> Object) -> Response<Body> {
        self.answer(StatusCode::OK, fields)
    }

    fn not_found(self, key: &[u8]) -> Response<Body> {
        self.answer(StatusCode::NOT_FOUND, |object| failed(object, &key_not_found()).bytes("key", key))
    }
}

fn key_not_found() -> Failure {
    Failure { error: "Key not found".into(), ..Failure::new(StatusCode::NOT_FOUND, "Key not found") }
}

fn failed(object: Object, failure: &Failure) -> Object {
    object.field("error", &failure.error).field("message", &failure.message)
}

fn store_of(call: &Call<'_>) -> Result<String, Failure> {
    let name = percent::decode(call.parts[0]).ok();
    name.and_then(|name| (NAME_FORM.parse)(std::str::from_utf8(&name).ok()?))
        .ok_or_else(|| Failure::bad_request(format!("the name of a store must be {}", NAME_FORM.expected)))
}

fn checked(reply: Value) -> Result<Value, Failure> {
    session::checked(reply).map_err(classified)
}

/// Arguments are checked before they are sent, so a plain `ERR` is about the state that a command met.
fn classified(mut failure: Failure) -> Failure {
    if failure.error == "ERR" && failure.status == StatusCode::INTERNAL_SERVER_ERROR {
        let is_missing = failure.message.starts_with("no such store");
        failure.status = if is_missing { StatusCode::NOT_FOUND } else { StatusCode::CONFLICT };
    }
    failure
}

fn unexpected() -> Failure {
    Failure::from_reply(None)
}

/// The replies of several commands, or the elements of one, read in order. An error among them is a failure.
struct Replies(std::vec::IntoIter<Value>);

impl Replies {
    fn of(array: Value) -> Result<Replies, Failure> {
        match array {
            Value::Array(elements) => Ok(Replies(elements.into_iter())),
            _ => Err(unexpected()),
        }
    }

    fn value(&mut self) -> Result<Value, Failure> {
        checked(self.0.next().ok_or_else(unexpected)?)
    }

    fn integer(&mut self) -> Result<i64, Failure> {
        self.value()?.as_integer().ok_or_else(unexpected)
    }

    /// A string, or null.
    fn bytes(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        match self.value()? {
            Value::Bulk(bytes) | Value::Simple(bytes) => Ok(Some(bytes)),
            Value::Null => Ok(None),
            _ => Err(unexpected()),
        }
    }

    fn text(&mut self) -> Result<Option<String>, Failure> {
        Ok(self.bytes()?.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    fn array(&mut self) -> Result<Replies, Failure> {
        Replies::of(self.value()?)
    }

    /// All that are left, as strings.
    fn strings(mut self) -> Result<Vec<Vec<u8>>, Failure> {
        (0..self.0.len()).map(|_| self.bytes()?.ok_or_else(unexpected)).collect()
    }

    /// The reply of a final PTTL, if there is one.
    fn ttl(&mut self) -> Result<entry::Remaining, Failure> {
        Ok(entry::Remaining(if self.0.len() == 0 { None } else { Some(self.integer()?) }))
    }
}
