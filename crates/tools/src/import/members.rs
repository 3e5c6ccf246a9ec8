//! Where else a HyperCache cluster can be reached, should the given node fail.

use super::link::{Link, LinkError};

/// Longest wait for a node while there are others to try.
pub(crate) const PATIENCE: std::time::Duration = std::time::Duration::from_secs(3);

pub(crate) struct Node {
    pub(crate) id: String,
    pub(crate) host: String,
    pub(crate) port: u16,
}

/// A link, if that node answers there. Behind a tunnel, the address may be another server's.
pub(crate) fn connect(address: &super::address::Address, node: &Node) -> Option<Link> {
    let mut link = Link::connect_within(address, PATIENCE).ok()?;
    of(&mut link).ok()?.iter().any(|it| it.id == node.id).then_some(link)
}

/// All nodes; none if the user may not ask.
pub(crate) fn of(link: &mut Link) -> Result<Vec<Node>, LinkError> {
    let address = |line: &str| {
        let field = line.split(' ').nth(1)?;
        let (ip, port) = field.split('@').next()?.rsplit_once(':')?;
        let name = field.split(',').nth(1).filter(|it| !it.is_empty());
        Some(Node {
            id: line.split(' ').next()?.to_owned(),
            host: name.unwrap_or(ip).to_owned(),
            port: port.parse().ok()?,
        })
    };
    match link.ask_text(&["CLUSTER", "NODES"]) {
        Ok(text) => Ok(text.lines().filter_map(address).collect()),
        Err(LinkError::Rejected { .. }) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
