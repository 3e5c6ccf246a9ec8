//! `/api/stores` and `/api/stores/{name}`: STORES and STORE over HTTP.

use super::{Exchange, NAME, Replies, store_of, unexpected, units};
use crate::failure::Failure;
use crate::field::{Field, Kind};
use crate::input::Input;
use crate::respond;
use crate::route::{Answer, Call};
use crate::value::TTL_SECONDS_MAX;
use hyper::StatusCode;
use hyper::header::{HeaderValue, LOCATION};
use serde_json::{Value, json};
use store::eviction::Policy;

/// Short names of policies, and what they stand for.
const POLICIES: [(&str, &str); 4] =
    [("lru", "allkeys-lru"), ("lfu", "allkeys-lfu"), ("fifo", "allkeys-s3fifo"), ("ttl", "volatile-ttl")];
const BYTES_MAX: i64 = 1 << 50;

const POLICY: Field = Field::optional(
    "eviction_policy",
    Kind::Word(|| {
        Policy::all().map(Policy::name).chain(POLICIES.map(|(name, _)| name)).chain(["default"]).collect()
    }),
    "Which keys are evicted at max_memory.",
);
const MEMORY: Field = Field::optional(
    "max_memory",
    Kind::Amount(BYTES_MAX, units::SIZE),
    "Bytes in the whole cluster; 0 is no limit.",
);
const TTL: Field = Field::optional(
    "default_ttl",
    Kind::Amount(TTL_SECONDS_MAX as i64, units::DURATION),
    "Seconds to live for writes that give none; 0 means no TTL.",
);
const PERSISTENCE: Field = Field::optional(
    "persistence",
    Kind::Word(|| vec!["enabled", "disabled", "aof", "snapshot", "hybrid"]),
    "Unless disabled, the store is kept on disk as the nodes are configured.",
);
const DB: Field =
    Field::optional("db", Kind::Integer(0, 255), "The number of its database; by default a free one.");
const PLACEMENT: Field = Field::optional(
    "placement",
    Kind::Word(|| vec!["spread", "together"]),
    "Whether it lives on one primary.",
);
const COMPRESSION: Field = Field::optional(
    "compression",
    Kind::Word(|| vec!["auto", "always", "no", "default"]),
    "When its values are compressed; by default as the nodes are configured.",
);
const FILTER: Field = Field::optional("cuckoo_filter", Kind::Boolean, "No effect: lookups need no filter.");
pub(crate) const CREATE: &[Field] =
    &[NAME, POLICY, MEMORY, TTL, PERSISTENCE, DB, PLACEMENT, COMPRESSION, FILTER];
pub(crate) const UPDATE: &[Field] = &[POLICY, MEMORY, TTL, PERSISTENCE, PLACEMENT, COMPRESSION];

pub(crate) async fn list(call: Call<'_>) -> Answer {
    let mut exchange = Exchange::about(String::new(), call).await?;
    let names = Replies::of(exchange.run(&[b"STORES"]).await?)?.strings()?;
    let names: Vec<_> = names.iter().map(|name| String::from_utf8_lossy(name)).collect();
    let body = json!({"stores": names, "total_count": names.len(), "node": exchange.server.node_name});
    Ok(respond::fresh("application/json", body.to_string()))
}

pub(crate) async fn create(call: Call<'_>) -> Answer {
    let mut exchange = Exchange::about(String::new(), call).await?;
    exchange.store = String::from_utf8(exchange.input.require(&NAME)).expect("a name is ASCII");
    let location =
        HeaderValue::from_str(&format!("/api/stores/{}", exchange.store)).expect("a name is ASCII");
    let options = options(&mut exchange.input);
    store(&mut exchange, "CREATE", &options).await?;
    let mut response = describe(exchange, StatusCode::CREATED, true).await?;
    response.headers_mut().insert(LOCATION, location);
    Ok(response)
}

/// Describes a store, after the changes that the request has.
pub(crate) async fn show(call: Call<'_>) -> Answer {
    let mut exchange = Exchange::about(store_of(&call)?, call).await?;
    let options = options(&mut exchange.input);
    if !options.is_empty() {
        store(&mut exchange, "SET", &options).await?;
    }
    describe(exchange, StatusCode::OK, !options.is_empty()).await
}

pub(crate) async fn remove(call: Call<'_>) -> Answer {
    let mut exchange = Exchange::about(store_of(&call)?, call).await?;
    if exchange.store == stdx::stores::DEFAULT_STORE {
        return Err(Failure::new(StatusCode::FORBIDDEN, "the default store cannot be dropped"));
    }
    store(&mut exchange, "DROP", &[]).await?;
    let message = format!("Store '{}' dropped", exchange.store);
    Ok(exchange.ok(|object| object.field("message", message)))
}

async fn store(
    exchange: &mut Exchange<'_>,
    subcommand: &str,
    options: &[Vec<u8>],
) -> Result<protocol::Value, Failure> {
    let name = exchange.store.clone();
    let mut words = vec![b"STORE", subcommand.as_bytes(), name.as_bytes()];
    words.extend(options.iter().map(Vec::as_slice));
    exchange.run(&words).await
}

fn options(input: &mut Input) -> Vec<Vec<u8>> {
    let policy = input.take(&POLICY).map(|given| {
        POLICIES.iter().find(|(name, _)| name.as_bytes() == given).map_or(given, |(_, ours)| (*ours).into())
    });
    let persist =
        input.take(&PERSISTENCE).map(|given| if given == b"disabled" { "no" } else { "yes" }.into());
    let options = [
        ("DB", input.take(&DB)),
        ("MAXMEMORY", input.take(&MEMORY)),
        ("POLICY", policy),
        ("TTL", input.take(&TTL)),
        ("PERSIST", persist),
        ("PLACEMENT", input.take(&PLACEMENT)),
        ("COMPRESSION", input.take(&COMPRESSION)),
    ];
    options.into_iter().filter_map(|(name, value)| Some([name.into(), value?])).flatten().collect()
}

/// A change that was made is a success, even if the store cannot be described afterwards.
async fn describe(mut exchange: Exchange<'_>, status: StatusCode, has_changed: bool) -> Answer {
    match store(&mut exchange, "INFO", &[]).await.and_then(config_and_stats) {
        Ok([config, stats]) => {
            Ok(exchange.answer(status, |object| object.field("config", config).field("stats", stats)))
        }
        Err(failure) if has_changed => {
            let warning = format!("done, but STORE INFO failed: {}", failure.message);
            Ok(exchange.answer(status, |object| object.field("warning", warning)))
        }
        Err(failure) => Err(failure),
    }
}

fn config_and_stats(info: protocol::Value) -> Result<[Value; 2], Failure> {
    let info = Replies::of(info)?;
    let find = |name: &str| {
        let mut pairs = info.0.as_slice().as_chunks::<2>().0.iter();
        pairs.find(|pair| pair[0].as_bytes() == Some(name.as_bytes())).map(|pair| &pair[1])
    };
    let text =
        |name| find(name).and_then(|it| it.as_bytes()).map(String::from_utf8_lossy).ok_or_else(unexpected);
    let number = |name| find(name).and_then(|it| u64::try_from(it.as_integer()?).ok()).ok_or_else(unexpected);
    let config = json!({
        "db": number("db")?,
        "eviction_policy": text("policy")?,
        "max_memory": units::show(number("maxmemory")?, units::BYTES),
        "default_ttl": units::show(number("ttl")?, units::SECONDS),
        "persistence": if text("persist")? == "yes" { "enabled" } else { "disabled" },
        "placement": text("placement")?,
        "compression": text("compression")?,
    });
    let (hits, misses) = (number("hits")?, number("misses")?);
    let stats = json!({
        "total_items": number("keys")?,
        "expiring_items": number("expires")?,
        "total_memory": number("used_memory")?,
        "plain_memory": number("plain_memory")?,
        "compressed_items": number("compressed_keys")?,
        "hit_count": hits,
        "miss_count": misses,
        "hit_rate": 100.0 * hits as f64 / (hits + misses).max(1) as f64,
        "eviction_count": number("evicted_keys")?,
        "expired_count": number("expired_keys")?,
    });
    Ok([config, stats])
}
