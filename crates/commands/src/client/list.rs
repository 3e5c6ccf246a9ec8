//! CLIENT LIST, INFO and KILL: one line per connection.
//!
//! The host returns every connection of the node as data. LIST and KILL choose among them with the same
//! filter, so that they cannot disagree about what an option means. Each node applies it to its own.

use super::filter::{Filter, Purpose};
use crate::host::{ClientFlags, ClientInfo};
use crate::other_nodes::{Answers, Question};
use crate::session::{SessionCtx, Traffic};
use crate::{Args, table};
use protocol::{Reply, Value};

/// `CLIENT INFO`.
pub(super) fn info(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let text = line(&own(ctx, args));
    reply.verbatim("txt", text.as_bytes());
}

/// `CLIENT LIST [option value ...]`.
pub(super) fn list(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let filter = match Filter::parse(ctx, args, Purpose::List) {
        Ok(filter) => filter,
        Err(error) => return reply.error(&error),
    };
    let Some(answers) = ask_others(ctx, &filter, Question::AboutClients(args.tail(1))) else { return };
    let own: String = clients(ctx, args).iter().filter(|client| filter.matches(client)).map(line).collect();
    let mut text = own.into_bytes();
    for (_, value) in &answers.replies {
        if let Value::Bulk(lines) = value {
            text.extend_from_slice(lines);
        }
    }
    reply.verbatim("txt", &text);
}

/// The answers of the other nodes, if the filter may match there; `None` while they are pending.
fn ask_others(ctx: &mut SessionCtx<'_>, filter: &Filter<'_>, question: Question<'_>) -> Option<Answers> {
    if filter.is_local(ctx) { Some(Answers::default()) } else { super::ask_nodes(ctx, question).answers() }
}

/// `CLIENT KILL addr`, or `CLIENT KILL option value [option value ...]`.
pub(super) fn kill(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let old_form = args.len() == 3;
    let filter = if old_form {
        Filter::of_address(args.at(2))
    } else {
        match Filter::parse(ctx, args, Purpose::Kill) {
            Ok(filter) => filter,
            Err(error) => return reply.error(&error),
        }
    };
    let by_address = [args.at(1), b"ADDR", args.at(2)];
    let question = Question::ChangeClients(if old_form { &by_address } else { args.tail(1) });
    let Some(answers) = ask_others(ctx, &filter, question) else { return };
    let mine = ctx.session.id;
    let mut killed = answers.sum();
    for client in clients(ctx, args) {
        if !filter.matches(&client) {
            continue;
        }
        if client.id == mine {
            // The reply still goes out, as in Redis.
            ctx.session.close_after_reply = true;
            killed += 1;
        } else if ctx.host.kill_client(client.id) {
            killed += 1;
        }
    }
    if let Some(error) = answers.error().filter(|_| !filter.is_exhausted_by(killed)) {
        return reply.error(&error);
    }
    match (old_form, killed) {
        (true, 0) => reply.error("ERR No such client"),
        (true, _) => reply.ok(),
        (false, _) => reply.integer(killed),
    }
}

/// The caller's connection as it is now, while it runs this command.
fn own(ctx: &SessionCtx<'_>, args: Args<'_>) -> ClientInfo {
    let command = table::find(args).map_or("", |command| command.name);
    ClientInfo { command, ..ctx.session.describe(ctx.host.mono()) }
}

/// The connections of this node by number, the caller's as it is now.
fn clients(ctx: &SessionCtx<'_>, args: Args<'_>) -> Vec<ClientInfo> {
    let mut clients = ctx.host.clients();
    clients.retain(|client| client.id != ctx.session.id);
    clients.extend((ctx.session.id != 0).then(|| own(ctx, args)));
    clients.sort_by_key(|client| client.id);
    clients
}

/// Redis's static reply buffer (`PROTO_REPLY_CHUNK_BYTES`); output beyond it is reported as `oll` and `omem`.
const REPLY_CHUNK_BYTES: usize = 16 * 1024;

/// One line of `CLIENT LIST`, its newline included; the fields are those of Redis 8.8.
pub fn line(client: &ClientInfo) -> String {
    let buffers = &client.buffers;
    let total = buffers.query + buffers.query_free + buffers.reply_capacity + buffers.reply + buffers.multi;
    let beyond = buffers.reply.saturating_sub(REPLY_CHUNK_BYTES);
    let Traffic { input_bytes, output_bytes, reads, commands, pipelines } = client.traffic;
    // Valkey's field, only for a client that has used CAPA: go-redis refuses fields that Redis lacks.
    let capa = if client.follows_redirects { " capa=r" } else { "" };
    format!(
        "id={} addr={} laddr={} fd={} name={} age={} idle={} flags={}{capa} db={} sub={} psub={} ssub={} \
         multi={} watch={} qbuf={} qbuf-free={} argv-mem=0 multi-mem={} rbs={} rbp={} obl={} oll={} omem={} \
         omem-shared=0 omem-unshared=0 tot-mem={total} events={} cmd={} user={} redir={} resp={} \
         lib-name={} lib-ver={} io-thread={} tot-net-in={input_bytes} tot-net-out={output_bytes} \
         tot-cmds={commands} read-events={reads} avg-pipeline-len-sum={commands} \
         avg-pipeline-len-cnt={pipelines}\n",
        client.id,
        client.addr,
        client.laddr,
        client.fd,
        String::from_utf8_lossy(&client.name),
        client.age_seconds,
        client.idle_seconds,
        flag_letters(client.flags),
        client.db,
        client.channels,
        client.patterns,
        client.shard_channels,
        client.multi_len.map_or(-1, |queued| queued as i64),
        client.watching,
        buffers.query,
        buffers.query_free,
        buffers.multi,
        buffers.reply_capacity,
        buffers.reply,
        buffers.reply - beyond,
        beyond.div_ceil(REPLY_CHUNK_BYTES),
        beyond,
        if buffers.reply > 0 { "rw" } else { "r" },
        if client.command.is_empty() { "NULL" } else { client.command },
        client.user,
        client.redirect,
        client.version.number(),
        String::from_utf8_lossy(&client.lib_name),
        String::from_utf8_lossy(&client.lib_ver),
        client.worker,
    )
}

/// The value of `flags=`.
pub(super) fn flag_letters(flags: ClientFlags) -> String {
    let letters = [
        (flags.monitoring, 'O'),
        (flags.pubsub, 'P'),
        (flags.transaction, 'x'),
        (flags.blocked, 'b'),
        (flags.tracking, 't'),
        (flags.redirect_broken, 'R'),
        (flags.broadcast, 'B'),
        (flags.closing, 'c'),
        (flags.unix_socket, 'U'),
        (flags.readonly, 'r'),
        (flags.no_evict, 'e'),
        (flags.no_touch, 'T'),
    ];
    let text: String = letters.iter().filter(|(set, _)| *set).map(|(_, letter)| letter).collect();
    if text.is_empty() { "N".to_owned() } else { text }
}
