//! `GET /api/keys/hot`, `/api/keys/big` and `/api/keys/prefixes`: the keys that clients of all nodes ask for
//! most, as HOTKEYS, and those that take most memory, as BIGKEYS.

use super::cache::{Client, call};
use super::failure::Failure;
use super::respond;
use super::route::{Answer, Call};
use hyper::StatusCode;
use protocol::Value;
use serde_json::json;

const COUNT_DEFAULT: &str = "10";

/// What the keys are ranked by.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum By {
    Requests,
    Bytes,
    BytesOfPrefix,
}

/// The response; `?count=N` says how many.
pub(crate) async fn top(Call { server, user, activity, request, .. }: Call<'_>, by: By) -> Answer {
    let query = request.uri().query().unwrap_or_default();
    let count = query.split('&').find_map(|pair| pair.strip_prefix("count=")).unwrap_or(COUNT_DEFAULT);
    if count.parse::<u16>().is_err() {
        return Err(Failure::new(StatusCode::BAD_REQUEST, "count is a number up to 65535"));
    }
    let (command, name, number): (&[&[u8]], _, _) = match by {
        By::Requests => (&[b"HOTKEYS"], "key", "requests_per_second"),
        By::Bytes => (&[b"BIGKEYS"], "key", "bytes"),
        By::BytesOfPrefix => (&[b"BIGKEYS", b"PREFIXES"], "prefix", "bytes"),
    };
    let reply = call(
        server,
        Client { user, addr: activity.addr() },
        &[command, &[b"COUNT", count.as_bytes()]].concat(),
    )
    .await?;
    let Ok(Some((Value::Array(pairs), _))) = protocol::decode(&reply) else {
        return Err(Failure::from_reply(super::backend::Reply::parse(&reply)));
    };
    let keys: Vec<serde_json::Value> = pairs
        .as_chunks::<2>()
        .0
        .iter()
        .map(|pair| {
            let key = String::from_utf8_lossy(pair[0].as_bytes().unwrap_or_default());
            json!({name: key, number: pair[1].as_integer()})
        })
        .collect();
    Ok(respond::fresh("application/json", json!({ "keys": keys }).to_string()))
}
