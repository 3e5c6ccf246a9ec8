//! The modules of Redis whose commands are built in. Tools look for their names before they offer a feature.

use protocol::Reply;

pub(super) struct Module {
    pub(super) name: &'static str,
    /// 20600 stands for 2.6.0.
    pub(super) version: i64,
    /// What the names of its commands begin with.
    prefixes: &'static [&'static str],
}

pub(super) const MODULES: [Module; 3] = [
    // Imports and standbys take version 8 to mean that JSON.DEL deletes a document that it empties. Ours does not.
    Module { name: "ReJSON", version: 20_800, prefixes: &["json."] },
    Module { name: "bf", version: 20_600, prefixes: &["bf.", "cf."] },
    Module { name: "search", version: 80_800, prefixes: &["ft."] },
];

/// Whether Redis has this command in the module of this name.
pub(super) fn has_command(module: &[u8], command: &str) -> bool {
    let module = MODULES.iter().find(|it| it.name.as_bytes() == module);
    module.is_some_and(|it| it.prefixes.iter().any(|prefix| command.starts_with(prefix)))
}

/// The list in MODULE LIST and HELLO. As in Redis, a built-in module has an empty path.
pub(crate) fn write_list(reply: &mut Reply<'_>) {
    reply.array(MODULES.len());
    for module in &MODULES {
        reply.map(4);
        reply.bulk(b"name");
        reply.bulk(module.name.as_bytes());
        reply.bulk(b"ver");
        reply.integer(module.version);
        reply.bulk(b"path");
        reply.bulk(b"");
        reply.bulk(b"args");
        reply.array(0);
    }
}
