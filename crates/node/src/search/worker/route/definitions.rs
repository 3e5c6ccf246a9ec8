//! The commands that list, create, alter and name indexes.

use super::{Beginning, Begun, index_named, with_code};
use crate::worker::env::Env;
use crate::worker::request::Invocation;
use commands::acl::FoundKeys;
use commands::search::{alteration, definition, index_name, unknown_index};
use commands::table::SearchOp;
use protocol::{Reply, Value};
use search::Schema;
use stdx::stores::{AliasChange, StoreRequest};

const NEEDS_WRITE_ACCESS: &str =
    "NOPERM creating or dropping an index needs write access to all keys with its prefixes";
const NEEDS_READ_ACCESS: &str = "NOPERM FT.INFO needs read access to all keys with the prefixes of the index";
const NOT_UPGRADED: &str =
    "ERR this kind of index, FT.ALTER and aliases need all nodes upgraded, and the upgrade finalized";

pub(super) fn is_upgraded(env: &Env) -> bool {
    env.routing.map.feature_level() >= cluster::FeatureLevel::V0_3
}

fn is_foreign(schema: &Schema, allowed: Option<&FoundKeys>) -> bool {
    allowed.is_some_and(|it| !schema.prefixes.iter().all(|prefix| it.allows_prefix(prefix.as_bytes())))
}

/// An index tells about all keys with its prefixes. Only a search can leave out those of other users.
pub(super) fn check_access(
    env: &Env,
    call: &Invocation<'_>,
    op: SearchOp,
    allowed: Option<&FoundKeys>,
) -> Result<(), String> {
    let names_foreign =
        |at| index_named(env, call.meta.db, call.args.at(at)).is_some_and(|it| is_foreign(&it.1, allowed));
    let is_denied = match op {
        _ if allowed.is_none() => false,
        SearchOp::Create => Schema::parse(call.args.tail(2)).is_ok_and(|it| is_foreign(&it, allowed)),
        SearchOp::AliasAdd | SearchOp::AliasUpdate => names_foreign(1) || names_foreign(2),
        SearchOp::Drop | SearchOp::Alter | SearchOp::AliasDelete | SearchOp::Info | SearchOp::AliasList => {
            names_foreign(1)
        }
        _ => false,
    };
    let error =
        if call.command.flags.has(commands::Flags::WRITE) { NEEDS_WRITE_ACCESS } else { NEEDS_READ_ACCESS };
    if is_denied { Err(error.to_owned()) } else { Ok(()) }
}

/// `None` for a command of another kind.
pub(super) fn begin(
    env: &Env,
    call: &Invocation<'_>,
    op: SearchOp,
    allowed: Option<&FoundKeys>,
    reply: &mut Reply<'_>,
) -> Beginning {
    let (Invocation { args, meta, .. }, stores) = (*call, env.routing.map.stores());
    let find = |at| stores.index_named(meta.db, args.at(at)).map(|id| (id, &stores.indexes()[&id]));
    let named = |at| find(at).ok_or_else(|| unknown_index(op, args.at(at)));
    let names = |all: &mut dyn Iterator<Item = &String>, reply: &mut Reply<'_>| {
        Value::Set(all.map(|name| Value::bulk(name.as_bytes())).collect()).encode(reply);
        Ok(Some(Begun::Replied))
    };
    let (request, is_new) = match op {
        SearchOp::List => {
            let is_hidden = |id| {
                allowed.is_some()
                    && env.shared.indexes.get(id).is_none_or(|it| is_foreign(&it.schema, allowed))
            };
            let shown = stores.indexes().iter().filter(|(id, it)| it.db == meta.db && !is_hidden(**id));
            return names(&mut shown.map(|(_, it)| &it.name), reply);
        }
        SearchOp::AliasList => return names(&mut named(1)?.1.aliases.iter(), reply),
        SearchOp::Create => {
            let (index, schema) = definition(meta.db, args.tail(1)).map_err(with_code)?;
            (StoreRequest::CreateIndex(index), schema.is_new())
        }
        SearchOp::Alter => {
            let (id, index) = named(1)?;
            (StoreRequest::AlterIndex(id, alteration(index, args.tail(2)).map_err(with_code)?), true)
        }
        SearchOp::AliasAdd | SearchOp::AliasUpdate | SearchOp::AliasDelete => {
            let alias = index_name(args.at(1)).map_err(with_code)?;
            let to = (op != SearchOp::AliasDelete).then(|| named(2)).transpose()?;
            let from = match (op, find(1)) {
                _ if to.is_some_and(|(_, it)| it.name.as_bytes() != args.at(2)) => {
                    return Err(unknown_index(op, args.at(2)));
                }
                (SearchOp::AliasDelete, from) if from.is_none_or(|(_, it)| it.name == alias) => {
                    return Err(unknown_index(op, args.at(1)));
                }
                (_, Some((_, it))) if it.name == alias => {
                    return Err("Alias conflicts with an existing index name".to_owned());
                }
                (SearchOp::AliasAdd, Some(_)) => return Err("Alias already exists".to_owned()),
                (_, from) => from.map(|(id, _)| id),
            };
            (StoreRequest::MoveAlias(AliasChange { alias, from, to: to.map(|(id, _)| id) }), true)
        }
        _ => return Ok(None),
    };
    if is_new && !is_upgraded(env) { Err(NOT_UPGRADED.to_owned()) } else { Ok(Some(Begun::Change(request))) }
}
