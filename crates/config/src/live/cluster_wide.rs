//! Directives across a cluster: what CONFIG SET passes to other nodes, and what this node takes from them.

use cluster::map::REPLICATION_FACTOR;
use std::collections::BTreeMap;

use super::{Directives, HIDDEN, SetError, changed};
use crate::table::{self, DIRECTIVES, Directive, Section, index_of};
use crate::{Kind, Place, Value};

const SCOPE: usize = index_of("config-scope");
/// Directives that should be the same on all nodes, besides the live ones and the timings.
const ALSO_COMPARED: &[&str] = &[
    "acks",
    "appendfsync",
    "tls-cluster",
    "cluster-secret-optional",
    "forward-timeout-ms",
    "databases",
    "rename-command",
];

impl Directives {
    /// Whether a change of `name` is passed between this node and the others.
    pub fn is_cluster_wide(&self, name: &str) -> bool {
        let is_live = table::find(name).is_some_and(|index| index != SCOPE && DIRECTIVES[index].live);
        name == REPLICATION_FACTOR || (is_live && *self.read().value(SCOPE) == Value::Word("cluster"))
    }

    /// Name and value for the other nodes, after CONFIG SET has changed `name` to `text` here.
    pub fn for_other_nodes(&self, name: &str, text: &str) -> Option<(&'static str, String)> {
        let index = table::find(name).filter(|_| self.is_cluster_wide(name))?;
        Some(match DIRECTIVES[index] {
            // A share of the memory is another number on each machine.
            Directive { name, kind: Kind::Memory, .. } => (name, text.to_owned()),
            Directive { name, .. } => (name, self.read().value(index).to_string()),
        })
    }

    /// The table's name for a directive that CONFIG UNSET can return to each node's own value.
    pub fn name_to_unset(name: &str) -> Result<&'static str, SetError> {
        let refused = |why: &str| Err(SetError::Refused(name.to_owned(), why.to_owned()));
        if crate::redis_names::value(name).is_some() {
            return refused("it is fixed in this server, see CONFIG GET");
        }
        let directive = &DIRECTIVES[table::find(name).ok_or_else(|| SetError::Unknown(name.to_owned()))?];
        match directive {
            Directive { live: false, .. } => refused("can't unset immutable config"),
            Directive { name: REPLICATION_FACTOR, .. } => refused("a cluster has one value: use CONFIG SET"),
            _ => Ok(directive.name),
        }
    }

    /// Applies the cluster's values in one step; `None` restores this node's own. Skips those that do not fit
    /// this node. Returns warnings about them, and about values of its configuration that are overridden.
    pub fn adopt(&self, values: &[(&str, Option<&str>)]) -> Vec<String> {
        let mut current = self.settings.write().expect("no thread panics while it holds the settings");
        let mut next = current.clone();
        let mut warnings = Vec::new();
        for (name, text) in values {
            // A later release may know more directives.
            let Some(index) = table::find(name) else { continue };
            let own = self.configured.value(index);
            let place = self.configured.place(index);
            match text.map(|text| changed(&next, &[(name, text)])) {
                None => next.set(index, own.clone(), place.clone()),
                Some(Ok(settings)) => next = settings,
                Some(Err(error)) => warnings.push(format!("this node keeps its own {name}: {error}")),
            }
            let is_overridden = current.value(index) == own && next.value(index) != own;
            if is_overridden && *place != Place::Default && *name != REPLICATION_FACTOR {
                warnings.push(format!("CONFIG SET overrides {name} ({place}) until CONFIG UNSET {name}"));
            }
        }
        self.replace(&mut current, next);
        warnings
    }

    /// Directives that should be the same on all nodes, where they are not at their defaults; no secrets.
    pub fn compared(&self) -> BTreeMap<String, String> {
        let settings = self.read();
        let is_compared =
            |it: &Directive| it.live || it.section == Section::Timing || ALSO_COMPARED.contains(&it.name);
        let rows = DIRECTIVES.iter().zip(settings.values());
        rows.filter(|(directive, _)| is_compared(directive) && directive.name != REPLICATION_FACTOR)
            .filter(|(directive, value)| directive.kind.parse(directive.default, None).as_ref() != Ok(value))
            .map(|(directive, value)| match value {
                Value::Secret(_) => (directive.name.to_owned(), HIDDEN.to_owned()),
                _ => (directive.name.to_owned(), value.to_string()),
            })
            .collect()
    }
}
