//! The command reference as Markdown, derived from the table; `docs/reference/commands.md` is kept equal to it by a
//! test, which also writes it anew when `HYPERCACHE_UPDATE_DOCS` is set.

use crate::syntax::syntax;
use crate::table::{self, Find, Group};
use crate::{Command, Run};

/// What a reader who knows Redis has to know of a group, after its table.
const NOTES: &[(Group, &str)] = &[
    (
        Group::Generic,
        "The keys that BY and GET of SORT name may be on any node: they are fetched first, up to 4,194,304 of them. A \
        user who may not read every key may use neither. Elements are compared byte by byte, whatever the locale.\n\n\
        WAIT and WAITAOF cover the client's writes on all nodes. The first number of WAITAOF stands for the logs of their \
        primaries.",
    ),
    (
        Group::String,
        "DELEX, DIGEST, INCREX and the conditions IFEQ, IFNE, IFDEQ and IFDNE of SET are those of Redis 8.8; \
        DELIFEQ is that of Valkey 9. A SET whose condition is not met answers with null.\n\n\
        CL.THROTTLE has the interface of the module redis-cell. It grants `count` tokens per `period` \
        seconds, at most `max-burst` + 1 at once, and takes `quantity` of them (default 1; 0 takes none). \
        The reply is five integers: 1 if refused and else 0, `max-burst` + 1, the tokens left, the seconds \
        until a retry (-1 if granted, or if `quantity` can never be), and the seconds until all tokens are \
        back. Seconds are rounded up. The first `CL.THROTTLE k 15 30 60` gives 0, 16, 15, -1, 2. The key is \
        a string that expires when all tokens are back.",
    ),
    (
        Group::Stream,
        "XDELEX, XACKDEL and the options KEEPREF, DELREF and ACKED are those of Redis 8.8. A deleted entry \
        stays in pending lists with KEEPREF, the default, and leaves them with DELREF. ACKED deletes only \
        what every group has read and acknowledged.",
    ),
    (
        Group::Connection,
        "CLIENT TRACKING works through any node for every key: a client gets invalidations for writes through any node, \
        and must drop its entries if it may have missed one ([how](../internals/design/0013-tracking.md)). REDIRECT names a \
        connection of any node.\n\n\
        CLIENT LIST and CLIENT KILL take the filters of Valkey 9.1 and choose the connections of all nodes that match \
        all of them. MAXAGE and IDLE are minimums in seconds. `CAPA r` matches clients that \
        sent `CLIENT CAPA redirect`, which has no other effect.",
    ),
    (
        Group::Hash,
        "Field TTLs are those of Redis 7.4, with its replies, events (`hexpire`, `hpersist`, `hexpired`) and payloads of DUMP. \
        Reads, HLEN included, miss a field as soon as it expires; EXISTS and TYPE may see a hash that \
        has lost its last field for another tenth of a second.\n\n\
        HGETEX, HSETEX, HGETDEL and NOVALUES are those of Redis 8.8. HSETEX also takes Valkey's NX and XX, \
        which are conditions on the key.",
    ),
    (
        Group::Server,
        "Without a subcommand, `HOTKEYS [COUNT count]` answers with the cluster's most requested keys, each followed by its requests per \
        second, from samples of a few thousand commands in a second. `hypercache top` shows them continuously. \
        `BIGKEYS [PREFIXES] [COUNT count]` answers in the same way with the keys that take most memory and their bytes, \
        or with key prefixes up to the first colon and their total bytes; the empty prefix stands for keys without a \
        colon. Each node scans 6,400 of its keys a second, and reports its last complete scan.\n\n\
        SWAPDB copies keys only during an upgrade, or if just one of the two is persisted; then at most 512 MiB in each partition. FAILOVER \
        switches to a [standby](../operate/second-site.md#switch-sites). Loading modules is refused. \
        DEBUG has HELP, OBJECT and SLEEP, if \
        `enable-debug-command` allows it; SLEEP stops one of the node's threads, not all. MONITOR shows the commands of \
        clients of the node that \
        it is sent to, not of others.",
    ),
    (
        Group::Cluster,
        "The cluster assigns slots itself: Redis's commands for moving them are refused with an error that names the \
        alternative. CLUSTER NODES shows every node as a master; CLUSTER REPLICAS lists the nodes that replicate its \
        slots. CLUSTER LINKS is empty, because gossip uses UDP, and CLUSTER COUNT-FAILURE-REPORTS is 1 for a node that is \
        suspected or down.",
    ),
    (
        Group::Scripting,
        "A script or function may use any key at any time, declared or not, and KEYS, SCAN, DBSIZE and their like. It ends, or is \
        undone whole ([guarantees](../use/guarantees.md)). It is quickest where all its keys share a hash tag or a \
        [prefix rule](../use/queues.md#prefix-rules). Else, and after 10 ms, it locks the \
        keys that it touches and runs [between the turns of other clients](../internals/design/0012-lua.md#scripts-that-take-long), for a minute at most. \
        Clients that need one of these keys wait, and get `BUSY` once it has run for `busy-reply-threshold`. SCRIPT KILL and FUNCTION KILL end it from any node, \
        also if it has written, and it leaves no trace.\n\n\
        The global `server` is another name for `redis`, as in Valkey. `os.clock()` returns the CPU seconds \
        of the node that runs the script. The flag `allow-key-locking` is accepted and changes nothing.\n\n\
        What a script publishes reaches subscribers on every node; PUBLISH counts those of all nodes. Every command is \
        checked against the user who runs the script, \
        wherever it runs; refusals are in the `ACL LOG` of the node that was asked.\n\n\
        Libraries of functions, at most 4 MiB of them, are on every node, also on those that join or restart later. \
        FUNCTION STATS shows what runs on the node that it is sent to. `no-cluster` functions run while there is one \
        node; `allow-stale` and \
        `allow-cross-slot-keys` change nothing, because no node serves stale data and slots do not matter within a node. \
        A cached script is lost with the last node that has it.",
    ),
    (
        Group::Bitmap,
        "No string gets longer than 512 MiB, not even by a field of BITFIELD that crosses that limit, which Redis \
        allows. The result of BITOP is stored as SET would, so that OBJECT ENCODING may call it `int` or `embstr`.",
    ),
    (
        Group::Transactions,
        "The keys of a transaction, and those that it watches, may be on any nodes: no client sees a part of it, and after a failure it has \
        happened wholly or not at all ([guarantees](../use/guarantees.md)). Commands without keys (PUBLISH, HELLO, CONFIG ...) keep their place \
        among the others; a script or function that one of them loads is known to the commands queued after it.",
    ),
    (
        Group::HyperLogLog,
        "Sketches are strings in Redis's format, byte for byte, and give the same counts: GET, SET and the like carry \
        them from one server to the other. PFCOUNT does not write the count into the sketch, as Redis does to cache it, and \
        uses one that it finds there. PFSELFTEST tests less than Redis's.",
    ),
    (Group::Search, "[Search](../use/search.md) has fields, queries and limits."),
    (
        Group::Json,
        "The commands of RedisJSON, with its versions. [JSON](../use/json.md) has paths and limits.",
    ),
    (
        Group::Bloom,
        "A filter takes at most 512 MiB and 1,024 sub-filters. SCANDUMP and LOADCHUNK have our own format \
        ([bytes](../internals/formats/bloom.md)), as DUMP and RESTORE have: they do not exchange filters with RedisBloom, which uses \
        another hash. Pieces are loaded in the order in which they were dumped, and until the last one most commands \
        answer \
        that the filter is being loaded.",
    ),
    (
        Group::Cuckoo,
        "Buckets have four slots each and fingerprints the bits that the rate of false positives needs: BUCKETSIZE only \
        decides this rate, the one that RedisBloom has with it (2/255 for each slot), MAXITERATIONS is checked and has no \
        effect, and `CF.INFO` shows the actual values. The capacity is not rounded to a power of two. A filter takes at most 512 MiB. \
        The pieces of SCANDUMP are as with Bloom filters ([bytes](../internals/formats/cuckoo.md)).",
    ),
];

const HEADER: &str = "# Commands\n\n\
    Generated from the command table; do not edit. Behaviour, replies and error texts are those of Redis 8.8 unless a \
    note says otherwise, those of the filters RedisBloom 2.6. *Since* is the version of Redis, or of RedisBloom, that \
    introduced the command. What is in `[ ]` may be left out, `< | >` is a choice, and `...` repeats what is before it, a group in `{ }` as a \
    whole. *Runs* says where:\n\n\
    - **primary**: at the primary of its key;\n\
    - **primaries**: its keys may belong to any nodes, and it is still atomic ([guarantees](../use/guarantees.md));\n\
    - **cluster**: on every partition or node, the replies merged into one;\n\
    - **node**: on the node that the client is connected to.\n";

/// The whole document.
pub fn markdown() -> String {
    let mut text = String::from(HEADER);
    for (group, title) in Group::ALL {
        let mut rows: Vec<&Command> =
            table::all().iter().filter(|row| row.group == *group && row.subcommands.is_empty()).collect();
        // COMMAND is both a command and a container.
        let runs_itself = |row: &&Command| !row.subcommands.is_empty() && !matches!(row.run, Run::Container);
        rows.extend(table::all().iter().filter(|row| row.group == *group).filter(runs_itself));
        rows.sort_by_key(|row| row.name);
        if rows.is_empty() {
            continue;
        }
        text.push_str(&format!("\n## {title}\n\n"));
        text.push_str("| command | since | runs | complexity | what it does |\n");
        text.push_str("|---|---|---|---|---|\n");
        rows.iter().for_each(|row| text.push_str(&line(row)));
        for (_, note) in NOTES.iter().filter(|(of, _)| of == group) {
            text.push_str(&format!("\n{note}\n"));
        }
    }
    text
}

fn line(row: &Command) -> String {
    format!(
        "| `{}` | {} | {} | {} | {} |\n",
        escaped(format!("{} {}", row.name.to_ascii_uppercase().replace('|', " "), syntax(row)).trim_end()),
        row.since,
        place(row),
        escaped(row.complexity),
        escaped(row.summary),
    )
}

fn place(row: &Command) -> &'static str {
    match &row.run {
        Run::Read(_) | Run::Write(_) | Run::Blocking(_) if !may_name_several_keys(row) => "primary",
        Run::Read(_) | Run::Write(_) | Run::Blocking(_) | Run::Script(_) | Run::Fanout { .. } => "primaries",
        Run::Partitions { .. } | Run::Scan | Run::Nodes { .. } | Run::Agree(_) | Run::Search(_) => "cluster",
        Run::Session(_) | Run::Connection(_) | Run::Container => "node",
    }
}

fn may_name_several_keys(row: &Command) -> bool {
    row.keys.specs().iter().any(|spec| spec.find != Find::Range { last: spec.first as i32, step: 1 })
        || row.keys.specs().len() > 1
}

fn escaped(text: &str) -> String {
    text.replace('|', "\\|")
}
