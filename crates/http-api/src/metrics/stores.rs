//! The series with the label `store`. All but the limit add up over nodes.

use super::text::{Kind, Text};
use commands::info::StoreInfo;

pub(super) fn write(text: &mut Text, stores: &[StoreInfo]) {
    let mut family = |name: &str, kind, help, value: fn(&StoreInfo) -> u64| {
        let name = format!("hypercache_store_{name}");
        text.family(&name, kind, help);
        for store in stores {
            text.sample(&name, &[("store", &store.name)], value(store));
        }
    };
    let (gauge, counter) = (Kind::Gauge, Kind::Counter);
    family("keys", gauge, "Keys whose primary is this node.", |it| it.figures.keys);
    family("expiring_keys", gauge, "Keys with a TTL whose primary is this node.", |it| it.figures.expires);
    family("memory_bytes", gauge, "Memory of keys whose primary is this node.", |it| it.figures.used_memory);
    family("plain_memory_bytes", gauge, "What that memory would be without compression.", |it| {
        it.figures.plain_memory
    });
    family("memory_max_bytes", gauge, "The limit in the whole cluster; 0: none.", |it| it.maxmemory);
    family("hits_total", counter, "Reads that found their key.", |it| it.figures.hits);
    family("misses_total", counter, "Reads that did not find their key.", |it| it.figures.misses);
    family("evictions_total", counter, "Keys evicted to free memory.", |it| it.figures.evicted_keys);
    family("expired_total", counter, "Keys removed at their deadline.", |it| it.figures.expired_keys);
}
