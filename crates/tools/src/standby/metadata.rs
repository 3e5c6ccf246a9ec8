//! Makes the stores, functions and users those of the source.

use crate::LocalNode;
use crate::backup::contents::Contents;
use crate::import::link::Link;
use crate::import::progress::Progress;
use anyhow::{Context, Result};
use commands::generic::payload::dump_libraries;
use commands::stores::definition::describe;

/// `backup` is one without keys.
pub(super) fn adopt(node: &LocalNode, backup: &[u8]) -> Result<()> {
    let contents = Contents::read(backup, "", &mut Progress::silent())?;
    let link = &mut Link::connect(&node.address)?;
    adopt_stores(node, link, &contents)?;
    adopt_indexes(node, link, &contents)?;
    let libraries = dump_libraries(contents.libraries.iter().map(Vec::as_slice));
    if link.ask(&["FUNCTION", "DUMP"])?.as_bytes() != Some(&libraries[..]) {
        link.ask(&[&b"FUNCTION"[..], b"RESTORE", &libraries, b"FLUSH"])?;
    }
    adopt_users(node, link, &contents)
}

fn adopt_stores(node: &LocalNode, link: &mut Link, contents: &Contents) -> Result<()> {
    let mut run = |line: String| link.ask(&line.split(' ').collect::<Vec<_>>()).context(line.clone());
    for own in node.shared.map().stores().iter().filter(|it| it.db > 0) {
        // A store changes its placement only while it is empty.
        if contents
            .stores
            .get(&own.db.into())
            .is_none_or(|it| it.name != own.name || it.rules.placement != own.rules.placement)
        {
            run(format!("STORE DROP {}", own.name))?;
        }
    }
    let map = node.shared.map();
    for (db, store) in &contents.stores {
        let (name, rules) = (&store.name, describe(&store.rules));
        match map.stores().named(name.as_bytes()) {
            Some(own) if own.rules == store.rules => {}
            Some(own) if own.rules.compression.is_some() && store.rules.compression.is_none() => {
                run(format!("STORE SET {name} {rules} COMPRESSION default"))?;
            }
            Some(_) => drop(run(format!("STORE SET {name} {rules}"))?),
            None => drop(run(format!("STORE CREATE {name} DB {db} {rules}"))?),
        }
    }
    Ok(())
}

fn adopt_indexes(node: &LocalNode, link: &mut Link, contents: &Contents) -> Result<()> {
    let stores = node.shared.stores();
    let own = || stores.indexes().values();
    let drops = own()
        .filter(|it| !contents.indexes.contains(it))
        .map(|it| (it, vec![b"FT.DROPINDEX", it.name.as_bytes()]));
    let new = contents.indexes.iter().filter(|it| !own().any(|own| own == *it));
    for (index, command) in drops.chain(new.map(|it| (it, commands::search::create_command(it)))) {
        link.ask(&["SELECT", &index.db.to_string()])?;
        link.ask(&command).with_context(|| format!("the index {:?}", index.name))?;
        link.ask(&["SELECT", "0"])?;
    }
    Ok(())
}

/// The standby keeps its other users, and a default user that has a `requirepass` of its own.
fn adopt_users(node: &LocalNode, link: &mut Link, contents: &Contents) -> Result<()> {
    let (own, adopted) = (node.shared.users(), node.shared.site().source_users.clone());
    let is_open = own.default_user().rules().starts_with(b"on nopass ");
    let mut names = Vec::new();
    for line in &contents.users {
        let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let Some((&name, rules)) = words.split_first() else { continue };
        let is_equal = own.get(name).is_some_and(|it| it.rules() == rules.join(&b' '));
        if name == b"default" && (is_equal || !is_open) && !adopted.iter().any(|it| it == name) {
            continue;
        }
        if !is_equal {
            link.ask(&[&[&b"ACL"[..], b"SETUSER", name, b"reset"][..], rules].concat())?;
        }
        names.push(name.to_vec());
    }
    for gone in adopted.iter().filter(|name| !names.contains(name)) {
        link.ask(&[&b"ACL"[..], b"DELUSER", gone])?;
    }
    node.change_site(|site| site.source_users.clone_from(&names))
}
