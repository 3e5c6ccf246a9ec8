//! The options by which CLIENT LIST and CLIENT KILL choose connections.
//!
//! They are Valkey's, which include Redis's. Where both know an option and answer differently, Redis decides.

use super::list::flag_letters;
use crate::Args;
use crate::host::{ClientInfo, ClientKind};
use crate::server::rows::SYNTAX_ERROR;
use crate::session::SessionCtx;
use protocol::parse_i64;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The flags that Valkey knows; no connection here has some of them.
const FLAG_LETTERS: &[u8] = b"ABEIMNOPRSTUbcdeirtux";
const INVALID_ID: &str = "ERR Invalid client ID";
const ID_NOT_POSITIVE: &str = "ERR client-id should be greater than 0";

/// The command that a filter is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    List,
    Kill,
}

type Condition<'a> = Box<dyn Fn(&ClientInfo) -> bool + 'a>;

/// Chooses the connections that meet all of its conditions.
#[derive(Default)]
pub(super) struct Filter<'a> {
    /// Empty for any id.
    ids: BTreeSet<i64>,
    excluded_ids: BTreeSet<i64>,
    /// By the name of the option, so that the last one counts if it is repeated.
    conditions: BTreeMap<String, Condition<'a>>,
}

impl<'a> Filter<'a> {
    /// The filter of `CLIENT KILL addr`.
    pub(super) fn of_address(addr: &'a [u8]) -> Filter<'a> {
        let condition = equals(addr, |client| client.addr.as_bytes());
        Filter { conditions: BTreeMap::from([("ADDR".to_owned(), condition)]), ..Filter::default() }
    }

    /// Reads the arguments after the subcommand; the error is the whole error reply.
    pub(super) fn parse(
        ctx: &SessionCtx<'_>,
        args: Args<'a>,
        purpose: Purpose,
    ) -> Result<Filter<'a>, String> {
        let mut filter = Filter::default();
        let mut skips_me = purpose == Purpose::Kill;
        let (mut at, mut unknown) = (2, SYNTAX_ERROR);
        while let Some(option) = args.get(at) {
            let option = String::from_utf8_lossy(option).to_ascii_uppercase();
            let value = args.get(at + 1).ok_or(unknown)?;
            let mut values = 1;
            match option.as_str() {
                "ID" | "NOT-ID" => values = filter.add_ids(args.tail(at + 1), option != "ID", purpose)?,
                "SKIPME" if args.is(at + 1, "yes") => skips_me = true,
                "SKIPME" if args.is(at + 1, "no") => skips_me = false,
                _ => {
                    let condition = condition(ctx, &option, value)?.ok_or(unknown)?;
                    filter.conditions.insert(option, condition);
                }
            }
            // Redis takes all that follows `LIST ID` for ids.
            unknown = if purpose == Purpose::List && args.is(at, "id") { INVALID_ID } else { SYNTAX_ERROR };
            at += 1 + values;
        }
        filter.excluded_ids.extend(skips_me.then_some(ctx.session.id as i64));
        Ok(filter)
    }

    /// Takes the numbers that `args` begins with, and returns how many there are.
    fn add_ids(&mut self, args: &[&[u8]], excludes: bool, purpose: Purpose) -> Result<usize, &'static str> {
        let ids: Vec<i64> = args.iter().map_while(|arg| parse_i64(arg)).collect();
        let count = ids.len();
        let least = ids.iter().min().copied();
        match (excludes, purpose, least) {
            (false, Purpose::List, None) => return Err(INVALID_ID),
            (false, Purpose::List, Some(_)) => self.ids.extend(ids),
            (false, Purpose::Kill, Some(1..)) => self.ids = ids.into_iter().collect(),
            (true, _, None) => return Err(SYNTAX_ERROR),
            (true, _, Some(1..)) => self.excluded_ids.extend(ids),
            _ => return Err(ID_NOT_POSITIVE),
        }
        Ok(count)
    }

    /// Whether it names ids, and this node has them all.
    pub(super) fn is_local(&self, ctx: &SessionCtx<'_>) -> bool {
        let is_local = |id: &i64| u64::try_from(*id).is_ok_and(|id| super::is_local(ctx, id));
        !self.ids.is_empty() && self.ids.iter().all(is_local)
    }

    /// Whether no more than `found` connections can match.
    pub(super) fn is_exhausted_by(&self, found: i64) -> bool {
        found > 0 && (self.conditions.contains_key("ADDR") || found == self.ids.len() as i64)
    }

    pub(super) fn matches(&self, client: &ClientInfo) -> bool {
        let id = client.id as i64;
        (self.ids.is_empty() || self.ids.contains(&id))
            && !self.excluded_ids.contains(&id)
            && self.conditions.values().all(|condition| condition(client))
    }
}

/// The condition of an option in upper case; `None` if there is no such option.
fn condition<'a>(
    ctx: &SessionCtx<'_>,
    option: &str,
    value: &'a [u8],
) -> Result<Option<Condition<'a>>, String> {
    let (name, is_negated) = option.strip_prefix("NOT-").map_or((option, false), |name| (name, true));
    let unknown_letters = |what: &str| {
        let filter = if is_negated { option } else { "provided" };
        format!("ERR Unknown {what} found in the {filter} filter: {}", String::from_utf8_lossy(value))
    };
    let holds: Condition<'a> = match name {
        "ADDR" => equals(value, |client| client.addr.as_bytes()),
        "LADDR" => equals(value, |client| client.laddr.as_bytes()),
        // No value stands for a name that is not set.
        "NAME" | "LIB-NAME" | "LIB-VER" if value.is_empty() => Box::new(|_| false),
        "NAME" => equals(value, |client| &client.name),
        "LIB-NAME" => equals(value, |client| &client.lib_name),
        "LIB-VER" => equals(value, |client| &client.lib_ver),
        "USER" if ctx.host.users().get(value).is_some() => equals(value, |client| client.user.as_bytes()),
        "USER" => return Err(format!("ERR No such user '{}'", String::from_utf8_lossy(value))),
        "IP" => Box::new(move |client| {
            client.addr.parse::<SocketAddr>().is_ok_and(|addr| addr.ip().to_string().as_bytes() == value)
        }),
        "TYPE" => {
            let kind = kind(value)?;
            Box::new(move |client| kind == Some(client.kind))
        }
        "DB" => {
            let db = integer(option, value)?;
            let databases = ctx.host.dialect().databases();
            if !(0..i64::from(databases)).contains(&db) {
                return Err(format!("ERR {option} number should be between 0 and {}", databases - 1));
            }
            Box::new(move |client| i64::from(client.db) == db)
        }
        "MAXAGE" if !is_negated => at_least("maxage", value, |client| client.age_seconds)?,
        "IDLE" if !is_negated => at_least("idle", value, |client| client.idle_seconds)?,
        "FLAGS" if value.iter().all(|letter| FLAG_LETTERS.contains(letter)) => {
            let wanted: Vec<u8> = FLAG_LETTERS.iter().copied().filter(|it| value.contains(it)).collect();
            Box::new(move |client| {
                let letters = flag_letters(client.flags).into_bytes();
                wanted.iter().all(|letter| letters.contains(letter))
            })
        }
        "FLAGS" => return Err(unknown_letters("flags")),
        "CAPA" if value.iter().all(|letter| *letter == b'r') => {
            Box::new(move |client| value.is_empty() || client.follows_redirects)
        }
        "CAPA" => return Err(unknown_letters("capa")),
        _ => return Ok(None),
    };
    Ok(Some(Box::new(move |client| holds(client) != is_negated)))
}

fn equals(value: &[u8], field: fn(&ClientInfo) -> &[u8]) -> Condition<'_> {
    Box::new(move |client| field(client) == value)
}

fn at_least(name: &str, value: &[u8], field: fn(&ClientInfo) -> u64) -> Result<Condition<'static>, String> {
    match integer(name, value)? {
        least @ 1.. => Ok(Box::new(move |client| field(client) >= least.unsigned_abs())),
        _ => Err(format!("ERR {name} should be greater than 0")),
    }
}

fn integer(name: &str, value: &[u8]) -> Result<i64, String> {
    parse_i64(value).ok_or_else(|| format!("ERR {name} is not an integer or out of range"))
}

/// A class by name; `None` for the link to a source, which is no client connection here.
fn kind(arg: &[u8]) -> Result<Option<ClientKind>, String> {
    match arg.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(Some(ClientKind::Normal)),
        b"pubsub" => Ok(Some(ClientKind::Pubsub)),
        b"slave" | b"replica" => Ok(Some(ClientKind::Replica)),
        b"master" | b"primary" => Ok(None),
        _ => Err(format!("ERR Unknown client type '{}'", String::from_utf8_lossy(arg))),
    }
}
