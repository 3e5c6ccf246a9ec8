//! SENTINEL: discovery for clients that are configured for Redis Sentinel.
//!
//! Any node serves any key, so each names itself as the master of every service, and the other live nodes as
//! replicas and Sentinels. A client that loses its node asks the next one, and is never given a dead master.

use crate::host::{ClusterNode, ClusterView, NodeHealth};
use crate::server::rows::{EMPTY, NONDETERMINISTIC, SESSION, reply_help};
use crate::session::SessionCtx;
use crate::table::{Group, SessionFn};
use crate::{Args, Command, Flags, Run};
use protocol::Reply;

const NO_MASTER: &str = "ERR No master to name: this node serves no TCP clients now, ask another one";
const DISABLED: &str = "ERR SENTINEL is turned off, because sentinel-master-name is empty";
const NO_SENTINEL: &str = "ERR This node holds data: add it to RedisInsight as a standalone database";

/// How RedisInsight names its connections. It does not add a server that answers MASTERS as a database.
const REDIS_INSIGHT: &[u8] = b"redisinsight";

/// A handler that runs unless `sentinel-master-name` is empty.
macro_rules! if_enabled {
    ($run:path) => {
        |ctx, args, reply| match master_name(ctx).as_deref() {
            Some("") => reply.error(DISABLED),
            _ => $run(ctx, args, reply),
        }
    };
}

const BASE: Command = Command { group: Group::Cluster, since: "2.8.4", ..EMPTY };

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "sentinel",
    arity: -2,
    complexity: "Depends on subcommand.",
    summary: "A container for Redis Sentinel commands.",
    subcommands: SUBCOMMANDS,
    ..BASE
}];

const SUBCOMMANDS: &[Command] = &[
    row("sentinel|ckquorum", 3, "Checks that the node is in touch with a quorum.", if_enabled!(check_quorum)),
    refused("sentinel|config", -3),
    refused("sentinel|debug", -2),
    refused("sentinel|failover", -3),
    refused("sentinel|flushconfig", 2),
    row("sentinel|get-master-addr-by-name", 3, "Returns the address of a live node.", if_enabled!(address)),
    row("sentinel|get-primary-addr-by-name", 3, "Returns the address of a live node.", if_enabled!(address)),
    BASE.help("sentinel|help", "6.2.0", |_, _, reply| reply_help(reply, "SENTINEL", HELP)),
    refused("sentinel|info-cache", -2),
    refused("sentinel|is-master-down-by-addr", 6),
    row("sentinel|master", 3, "Describes this node as the master.", if_enabled!(master)),
    row("sentinel|masters", 2, "Lists this node as the only master.", if_enabled!(masters)),
    refused("sentinel|monitor", 6),
    row("sentinel|myid", 2, "Returns the ID of this node.", if_enabled!(super::my_id)),
    row(
        "sentinel|pending-scripts",
        2,
        "Lists notification scripts, of which there are none.",
        if_enabled!(pending_scripts),
    ),
    row("sentinel|primaries", 2, "Lists this node as the only primary.", if_enabled!(masters)),
    row("sentinel|primary", 3, "Describes this node as the primary.", if_enabled!(master)),
    refused("sentinel|remove", 3),
    row("sentinel|replicas", 3, "Lists the other live nodes as replicas.", if_enabled!(replicas)),
    refused("sentinel|reset", 3),
    row("sentinel|sentinels", 3, "Lists the other live nodes as Sentinels.", if_enabled!(sentinels)),
    refused("sentinel|set", -5),
    refused("sentinel|simulate-failure", -3),
    row("sentinel|slaves", 3, "Lists the other live nodes as replicas.", if_enabled!(replicas)),
];

const HELP: &[&str] = &[
    "CKQUORUM <master-name>",
    "    Check that this node is in touch with a quorum.",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    Return the host and port of this node, for any name.",
    "MASTER <master-name>",
    "    Describe this node as the master.",
    "MASTERS",
    "    List this node under the name that sentinel-master-name gives.",
    "MYID",
    "    Return the node id.",
    "REPLICAS <master-name>",
    "    List the other live nodes as replicas.",
    "SENTINELS <master-name>",
    "    List the other live nodes as Sentinels.",
];

const fn row(name: &'static str, arity: i32, summary: &'static str, run: SessionFn) -> Command {
    Command { name, arity, summary, flags: SESSION, tips: NONDETERMINISTIC, run: Run::Session(run), ..BASE }
}

const fn refused(name: &'static str, arity: i32) -> Command {
    Command {
        flags: SESSION.with(Flags::ADMIN),
        // SET and CONFIG SET may carry passwords.
        is_secret: |_, index| index > 2,
        ..row(name, arity, "Refused: there is no Sentinel to administer.", refuse)
    }
}

fn refuse(_: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let name = String::from_utf8_lossy(args.at(1)).to_uppercase();
    reply.error(&format!(
        "ERR SENTINEL {name} is not supported: nodes monitor each other and fail over by themselves, see \
         'hypercache cluster status'."
    ));
}

type Fields = Vec<(&'static str, String)>;

/// The cluster as a Sentinel would describe it to one client.
struct Service {
    view: ClusterView,
    /// The client came through a TLS port that is not the usual port.
    wants_tls_ports: bool,
}

impl Service {
    fn of(ctx: &SessionCtx<'_>) -> Service {
        let view = ctx.host.cluster_view();
        let tls_port = view.nodes.get(view.myself).and_then(|node| node.tls_port);
        Service { wants_tls_ports: tls_port.is_some() && tls_port == ctx.session.local_port(), view }
    }

    /// This node, unless the client had better ask another.
    fn master(&self) -> Option<&ClusterNode> {
        self.view.nodes.get(self.view.myself).filter(|node| self.view.is_serving && node.usual_port != 0)
    }

    fn others(&self) -> impl Iterator<Item = &ClusterNode> {
        let others = self.view.nodes.iter().enumerate().filter(|(index, _)| *index != self.view.myself);
        others.map(|(_, node)| node).filter(|node| node.health == NodeHealth::Up)
    }

    fn port(&self, node: &ClusterNode) -> String {
        node.tls_port.filter(|_| self.wants_tls_ports).unwrap_or(node.usual_port).to_string()
    }

    fn describe(&self, node: &ClusterNode, name: String, role: &str) -> Fields {
        vec![
            ("name", name),
            ("ip", node.host.clone()),
            ("port", self.port(node)),
            ("runid", node.id.clone()),
            ("flags", role.to_owned()),
        ]
    }

    fn describe_master(&self, name: String) -> Option<Fields> {
        let mut fields = self.describe(self.master()?, name, "master");
        let others = self.others().count();
        fields.extend([
            ("role-reported", "master".to_owned()),
            ("config-epoch", self.view.epoch.to_string()),
            ("num-slaves", others.to_string()),
            ("num-other-sentinels", others.to_string()),
            ("quorum", (self.view.nodes.len() / 2 + 1).to_string()),
        ]);
        Some(fields)
    }

    fn describe_replica(&self, node: &ClusterNode) -> Option<Fields> {
        let master = self.master()?;
        let mut fields = self.describe(node, format!("{}:{}", node.host, self.port(node)), "slave");
        fields.extend([
            ("role-reported", "slave".to_owned()),
            ("master-link-status", "ok".to_owned()),
            ("master-host", master.host.clone()),
            ("master-port", self.port(master)),
        ]);
        Some(fields)
    }
}

fn write_fields(fields: &Fields, reply: &mut Reply<'_>) {
    reply.map(fields.len());
    for (name, value) in fields {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

fn write_list(list: impl IntoIterator<Item = Fields>, reply: &mut Reply<'_>) {
    let list = Vec::from_iter(list);
    reply.array(list.len());
    list.iter().for_each(|fields| write_fields(fields, reply));
}

fn address(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let service = Service::of(ctx);
    let Some(master) = service.master() else { return reply.null_array() };
    reply.array(2);
    reply.bulk(master.host.as_bytes());
    reply.bulk(service.port(master).as_bytes());
}

fn master(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    match Service::of(ctx).describe_master(String::from_utf8_lossy(args.at(2)).into_owned()) {
        Some(fields) => write_fields(&fields, reply),
        None => reply.error(NO_MASTER),
    }
}

fn masters(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    if ctx.session.name.starts_with(REDIS_INSIGHT) {
        return reply.error(NO_SENTINEL);
    }
    write_list(master_name(ctx).and_then(|name| Service::of(ctx).describe_master(name)), reply);
}

fn master_name(ctx: &SessionCtx<'_>) -> Option<String> {
    let named = ctx.host.config().into_iter().find(|(directive, _)| directive == "sentinel-master-name");
    named.map(|(_, name)| name)
}

fn pending_scripts(_: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    reply.array(0);
}

fn replicas(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let service = Service::of(ctx);
    write_list(service.others().filter_map(|node| service.describe_replica(node)), reply);
}

fn sentinels(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let service = Service::of(ctx);
    write_list(service.others().map(|node| service.describe(node, node.id.clone(), "sentinel")), reply);
}

fn check_quorum(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let service = Service::of(ctx);
    match service.view.is_serving {
        true => reply.simple(&format!("OK {} usable Sentinels", service.others().count() + 1)),
        false => reply.error("NOQUORUM this node is not in touch with a majority of the voters"),
    }
}
