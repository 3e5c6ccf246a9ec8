//! The encoding of a command, in the Raft log and between nodes.
//!
//! It is the derived one, except for [`MapCommand::Bootstrap`], whose level is part of its stored name. A
//! release that lacks the level then fails on the entry, where it would ignore an unknown field.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::{FeatureLevel, MapCommand};

#[derive(Serialize, Deserialize)]
struct BootstrapFields {
    cluster_id: u64,
    partitions: u16,
    replication_factor: u8,
}

fn bootstrap_name(level: FeatureLevel) -> String {
    if level.is_base() { "Bootstrap".to_owned() } else { format!("BootstrapAtLevel{level}") }
}

// With `remote = "Self"`, the derived code is in inherent functions of the same names, which these call.
impl Serialize for MapCommand {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let MapCommand::Bootstrap { cluster_id, partitions, replication_factor, level } = *self else {
            return MapCommand::serialize(self, serializer);
        };
        let fields = BootstrapFields { cluster_id, partitions, replication_factor };
        serializer.collect_map([(bootstrap_name(level), fields)])
    }
}

impl<'de> Deserialize<'de> for MapCommand {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<MapCommand, D::Error> {
        decode(Value::deserialize(deserializer)?).map_err(D::Error::custom)
    }
}

fn decode(stored: Value) -> serde_json::Result<MapCommand> {
    for level in FeatureLevel::all() {
        if let Some(fields) = stored.get(bootstrap_name(level)) {
            let BootstrapFields { cluster_id, partitions, replication_factor } =
                BootstrapFields::deserialize(fields)?;
            return Ok(MapCommand::Bootstrap { cluster_id, partitions, replication_factor, level });
        }
    }
    MapCommand::deserialize(stored)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(name: &str) -> String {
        format!(r#"{{"{name}":{{"cluster_id":7,"partitions":4,"replication_factor":2}}}}"#)
    }

    #[test]
    fn a_bootstrap_keeps_the_name_that_its_release_gave_it() {
        for (name, level) in [
            ("Bootstrap", FeatureLevel::BASE),
            ("BootstrapAtLevel7", FeatureLevel::REPLICA_READS),
            ("BootstrapAtLevel8", FeatureLevel::V0_2),
            ("BootstrapAtLevel9", FeatureLevel::V0_3),
        ] {
            let command =
                MapCommand::Bootstrap { cluster_id: 7, partitions: 4, replication_factor: 2, level };
            assert_eq!(serde_json::to_string(&command).expect("plain data"), stored(name));
            assert_eq!(serde_json::from_str::<MapCommand>(&stored(name)).expect("a command"), command);
        }
    }

    #[test]
    fn a_bootstrap_of_a_later_release_is_refused() {
        let name = format!("BootstrapAtLevel{}", FeatureLevel::LATEST.number() + 1);
        let error = serde_json::from_str::<MapCommand>(&stored(&name)).expect_err("too new");
        assert!(error.to_string().contains("unknown variant"), "{error}");
    }
}
