//! `STORE INFO`.

use super::no_such_store;
use crate::Args;
use crate::other_nodes::Question;
use crate::session::SessionCtx;
use protocol::Reply;
use store::eviction::Policy;

pub(super) fn info(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let stores = ctx.host.stores();
    let Some(store) = stores.named(args.at(2)) else { return reply.error(&no_such_store(args.at(2))) };
    if ctx.host.ask_nodes(Question::StoreFigures(store.db)).answers().is_none() {
        return;
    }
    let rules = &store.rules;
    let figures = ctx.host.store_figures(store.db).named();
    let policy = Policy::of_store(rules).map(|it| it.name().to_owned());
    let policy = policy.unwrap_or_else(|| ctx.host.info().memory.maxmemory_policy);
    reply.map(8 + figures.len());
    text("name", &store.name, reply);
    number("db", store.db.into(), reply);
    number("maxmemory", rules.maxmemory, reply);
    text("policy", &policy, reply);
    number("ttl", rules.ttl_seconds, reply);
    text("persist", if rules.persist { "yes" } else { "no" }, reply);
    text("placement", rules.placement.name(), reply);
    for (name, value) in figures {
        number(name, value, reply);
    }
    text("compression", rules.compression.map_or("default", |mode| mode.name()), reply);
}

fn text(name: &str, value: &str, reply: &mut Reply<'_>) {
    reply.bulk(name.as_bytes());
    reply.bulk(value.as_bytes());
}

fn number(name: &str, value: u64, reply: &mut Reply<'_>) {
    reply.bulk(name.as_bytes());
    reply.integer(i64::try_from(value).unwrap_or(i64::MAX));
}
