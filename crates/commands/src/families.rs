//! Where a family of commands is registered: its group, its ACL category and its rows.

use crate::Command;
use crate::events::Events;
use crate::flags::bit_set;

macro_rules! groups {
    ($($group:ident = $name:literal, $title:literal, $class:expr;)*) => {
        /// The group of a command in COMMAND DOCS and in the command reference.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Group {
            $(#[doc = $title] $group,)*
        }

        impl Group {
            /// Every group with its title, in the order of the command reference.
            pub(crate) const ALL: &[(Group, &str)] = &[$((Group::$group, $title)),*];

            /// The name that COMMAND DOCS prints.
            pub fn name(self) -> &'static str {
                match self { $(Group::$group => $name,)* }
            }

            /// The class of its commands' keyspace events, if they have any.
            pub(crate) fn event_class(self) -> Option<u32> {
                match self { $(Group::$group => $class,)* }
            }
        }
    };
}

// Name in COMMAND DOCS, title in the command reference, class of keyspace events.
groups! {
    Generic = "generic", "Keys", Some(Events::GENERIC);
    String = "string", "Strings", Some(Events::STRING);
    Hash = "hash", "Hashes", Some(Events::HASH);
    List = "list", "Lists", Some(Events::LIST);
    Set = "set", "Sets", Some(Events::SET);
    SortedSet = "sorted-set", "Sorted sets", Some(Events::SORTED_SET);
    Stream = "stream", "Streams", Some(Events::STREAM);
    Bitmap = "bitmap", "Bitmaps", Some(Events::STRING);
    HyperLogLog = "hyperloglog", "HyperLogLog", Some(Events::STRING);
    Geo = "geo", "Geographical indexes", Some(Events::SORTED_SET);
    Json = "json", "JSON", Some(Events::MODULE);
    Search = "search", "Search", None;
    Bloom = "bf", "Bloom filters", Some(Events::MODULE);
    Cuckoo = "cf", "Cuckoo filters", Some(Events::MODULE);
    PubSub = "pubsub", "Pub/sub", None;
    Transactions = "transactions", "Transactions", None;
    Scripting = "scripting", "Scripts and functions", None;
    Connection = "connection", "Connection", None;
    Server = "server", "Server", None;
    Cluster = "cluster", "Cluster", None;
}

bit_set! {
    /// ACL categories, printed with an `@` before the name.
    Categories(u32) {
        /// Works on keys whatever their type.
        KEYSPACE = "keyspace",
        /// Reads (implied by the flag).
        READ = "read",
        /// Writes (implied by the flag).
        WRITE = "write",
        /// Sets.
        SET = "set",
        /// Sorted sets.
        SORTED_SET = "sortedset",
        /// Lists.
        LIST = "list",
        /// Hashes.
        HASH = "hash",
        /// Strings.
        STRING = "string",
        /// Bitmaps.
        BITMAP = "bitmap",
        /// HyperLogLog.
        HYPERLOGLOG = "hyperloglog",
        /// Geographical indexes.
        GEO = "geo",
        /// Streams.
        STREAM = "stream",
        /// Pub/sub (implied by the flag).
        PUBSUB = "pubsub",
        /// Administration (implied by the flag).
        ADMIN = "admin",
        /// Fast (implied by the flag).
        FAST = "fast",
        /// Not fast (implied by the missing flag).
        SLOW = "slow",
        /// May block (implied by the flag).
        BLOCKING = "blocking",
        /// Can harm the service (implied by ADMIN).
        DANGEROUS = "dangerous",
        /// The connection itself.
        CONNECTION = "connection",
        /// Transactions.
        TRANSACTION = "transaction",
        /// Scripts and functions.
        SCRIPTING = "scripting",
        /// Bloom filters.
        BLOOM = "bloom",
        /// Cuckoo filters.
        CUCKOO = "cuckoo",
        /// JSON documents.
        JSON = "json",
        /// Search indexes.
        SEARCH = "search",
    }
}

/// The rows of every family, in the order in which COMMAND lists them.
pub(crate) const FAMILIES: &[&[Command]] = &[
    crate::string::get::COMMANDS,
    crate::string::set::COMMANDS,
    crate::string::many::COMMANDS,
    crate::string::number::COMMANDS,
    crate::string::range::COMMANDS,
    crate::string::lcs::COMMANDS,
    crate::string::compare::COMMANDS,
    crate::string::bounded::COMMANDS,
    crate::string::throttle::COMMANDS,
    crate::string::cache::COMMANDS,
    crate::bitmap::bit::COMMANDS,
    crate::bitmap::count::COMMANDS,
    crate::bitmap::combine::COMMANDS,
    crate::bitmap::field::COMMANDS,
    crate::hyperloglog::write::COMMANDS,
    crate::hyperloglog::read::COMMANDS,
    crate::hyperloglog::debug::COMMANDS,
    crate::generic::keys::COMMANDS,
    crate::generic::expire::COMMANDS,
    crate::generic::ttl::COMMANDS,
    crate::generic::rename::COMMANDS,
    crate::generic::dump::COMMANDS,
    crate::generic::scan::COMMANDS,
    crate::generic::cluster_scan::COMMANDS,
    crate::generic::object::COMMANDS,
    crate::generic::sort::COMMANDS,
    crate::generic::keyspace::COMMANDS,
    crate::tags::COMMANDS,
    crate::hash::write::COMMANDS,
    crate::hash::number::COMMANDS,
    crate::hash::read::COMMANDS,
    crate::hash::random::COMMANDS,
    crate::hash::expire::COMMANDS,
    crate::hash::ttl::COMMANDS,
    crate::hash::extended::COMMANDS,
    crate::list::ends::COMMANDS,
    crate::list::inner::COMMANDS,
    crate::list::read::COMMANDS,
    crate::list::transfer::COMMANDS,
    crate::list::blocking::COMMANDS,
    crate::set::write::COMMANDS,
    crate::set::read::COMMANDS,
    crate::set::random::COMMANDS,
    crate::set::algebra::COMMANDS,
    crate::sorted_set::add::COMMANDS,
    crate::sorted_set::read::COMMANDS,
    crate::sorted_set::range::COMMANDS,
    crate::sorted_set::remove::COMMANDS,
    crate::sorted_set::blocking::COMMANDS,
    crate::sorted_set::random::COMMANDS,
    crate::sorted_set::algebra::COMMANDS,
    crate::geo::points::COMMANDS,
    crate::geo::search::COMMANDS,
    crate::stream::write::COMMANDS,
    crate::stream::edit::COMMANDS,
    crate::stream::references::COMMANDS,
    crate::stream::range::COMMANDS,
    crate::stream::read::COMMANDS,
    crate::stream::group::COMMANDS,
    crate::stream::pending::COMMANDS,
    crate::stream::claim::COMMANDS,
    crate::stream::release::COMMANDS,
    crate::stream::idempotence::COMMANDS,
    crate::stream::info::COMMANDS,
    crate::filter::cuckoo_write::COMMANDS,
    crate::filter::cuckoo_read::COMMANDS,
    crate::filter::bloom_write::COMMANDS,
    crate::filter::bloom_read::COMMANDS,
    crate::filter::pieces::COMMANDS,
    crate::json::set::COMMANDS,
    crate::json::get::COMMANDS,
    crate::json::remove::COMMANDS,
    crate::json::scalar::COMMANDS,
    crate::json::array::COMMANDS,
    crate::json::inspect::COMMANDS,
    crate::search::COMMANDS,
    crate::scripting::COMMANDS,
    crate::scripting::cache::COMMANDS,
    crate::scripting::functions::COMMANDS,
    crate::connection::COMMANDS,
    crate::client::COMMANDS,
    crate::pubsub::COMMANDS,
    crate::transaction::COMMANDS,
    crate::server::COMMANDS,
    crate::server::refused::COMMANDS,
    crate::server::sync::COMMANDS,
    crate::server::standby::COMMANDS,
    crate::config_commands::COMMANDS,
    crate::stores::COMMANDS,
    crate::stores::prefix_rules::COMMANDS,
    crate::slowlog::COMMANDS,
    crate::top_keys::COMMANDS,
    crate::latency::COMMANDS,
    crate::cluster_commands::COMMANDS,
    crate::cluster_commands::sentinel::COMMANDS,
];
