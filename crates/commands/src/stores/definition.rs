//! A store as words: the arguments of `STORE CREATE`, which the directive `store` and backups use too.

use super::shown;
use crate::config_commands::parse_memory;
use stdx::stores::{
    Compression, Placement, STORE_NAME_BYTES_MAX, STORE_TTL_SECONDS_MAX, Store, StoreDefinition, StoreRule,
    StoreRules, is_store_name,
};
use store::eviction::Policy;

/// The value of `POLICY` and `COMPRESSION` that stands for the node's directive.
const NODE_POLICY: &str = "default";

/// A store with only the rules that are named. The directive `store` leaves the others as they are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoreLine {
    /// Its name.
    pub name: String,
    /// Its database; `None` for any.
    pub db: Option<u8>,
    /// The rules that are named.
    pub rules: Vec<StoreRule>,
}

impl StoreLine {
    /// Reads a name and its options, with blanks between them.
    pub fn parse(line: &[u8]) -> Result<StoreLine, String> {
        let words: Vec<_> = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
        StoreLine::of_words(&words)
    }

    fn of_words(words: &[&[u8]]) -> Result<StoreLine, String> {
        let (first, rest) = words.split_first().ok_or("a store needs a name")?;
        let name = name(first)?;
        let (db, rules) = options(rest)?;
        Ok(StoreLine { name, db, rules })
    }

    /// The store, with those of `others` for the rules that are not named.
    pub fn over(&self, others: StoreRules) -> StoreDefinition {
        StoreDefinition { name: self.name.clone(), db: self.db, rules: others.with(&self.rules) }
    }
}

/// Reads a name and its options.
pub fn parse(words: &[&[u8]]) -> Result<StoreDefinition, String> {
    Ok(StoreLine::of_words(words)?.over(StoreRules::default()))
}

/// Like [`parse`], for words with blanks between them.
pub fn parse_line(line: &[u8]) -> Result<StoreDefinition, String> {
    Ok(StoreLine::parse(line)?.over(StoreRules::default()))
}

/// What [`parse_line`] reads as this store.
pub fn line(store: &Store) -> String {
    format!("{} DB {} {}", store.name, store.db, describe(&store.rules))
}

/// The options that set all of these rules. `COMPRESSION default` is left out, since release 0.1.0 would refuse it.
pub fn describe(rules: &StoreRules) -> String {
    let compression =
        rules.compression.map(|mode| format!(" COMPRESSION {}", mode.name())).unwrap_or_default();
    format!(
        "MAXMEMORY {} POLICY {} TTL {} PERSIST {} PLACEMENT {}{compression}",
        rules.maxmemory,
        rules.policy.as_deref().unwrap_or(NODE_POLICY),
        rules.ttl_seconds,
        if rules.persist { "yes" } else { "no" },
        rules.placement.name()
    )
}

/// Reads the options of `STORE SET`.
pub(super) fn parse_changes(words: &[&[u8]]) -> Result<Vec<StoreRule>, String> {
    match options(words)? {
        (None, rules) => Ok(rules),
        (Some(_), _) => Err("the DB of a store cannot change".to_owned()),
    }
}

pub(super) fn name(word: &[u8]) -> Result<String, String> {
    is_store_name(word).then(|| String::from_utf8_lossy(word).into_owned()).ok_or_else(|| {
        format!(
            "invalid store name '{}': it must begin with a letter, and have at most {STORE_NAME_BYTES_MAX} \
             letters, digits, '_', '.' and '-'",
            shown(word)
        )
    })
}

fn options(words: &[&[u8]]) -> Result<(Option<u8>, Vec<StoreRule>), String> {
    let mut db = None;
    let mut rules = Vec::new();
    let mut seen = Vec::new();
    for pair in words.chunks(2) {
        let option = shown(pair[0]).to_string().to_ascii_uppercase();
        let given = pair.get(1).copied().unwrap_or_default();
        let value = String::from_utf8_lossy(given).to_ascii_lowercase();
        let wrong = |wanted: &str| format!("{option} takes {wanted}, not '{}'", shown(given));
        match (option.as_str(), value.as_str()) {
            _ if seen.contains(&option) => return Err(format!("syntax error: {option} is given twice")),
            ("DB", _) => db = Some(value.parse().map_err(|_| wrong("a number from 0 to 255"))?),
            ("MAXMEMORY", _) => {
                let bytes = parse_memory(&value).filter(|bytes| i64::try_from(*bytes).is_ok());
                rules.push(StoreRule::Maxmemory(bytes.ok_or_else(|| wrong("bytes, such as 4096 or 2gb"))?));
            }
            ("POLICY", NODE_POLICY) => rules.push(StoreRule::Policy(None)),
            ("POLICY", _) => {
                let names = || Policy::all().map(Policy::name).collect::<Vec<_>>().join(", ");
                let policy =
                    Policy::parse(&value).ok_or_else(|| wrong(&format!("{} or {NODE_POLICY}", names())))?;
                rules.push(StoreRule::Policy(Some(policy.name().to_owned())));
            }
            ("TTL", _) => {
                let seconds = value.parse().ok().filter(|seconds| *seconds <= STORE_TTL_SECONDS_MAX);
                let range = || wrong(&format!("0 to {STORE_TTL_SECONDS_MAX} seconds"));
                rules.push(StoreRule::TtlSeconds(seconds.ok_or_else(range)?));
            }
            ("PERSIST", "yes" | "no") => rules.push(StoreRule::Persist(value == "yes")),
            ("PERSIST", _) => return Err(wrong("yes or no")),
            ("PLACEMENT", "spread") => rules.push(StoreRule::Placement(Placement::Spread)),
            ("PLACEMENT", "together") => rules.push(StoreRule::Placement(Placement::Together)),
            ("PLACEMENT", _) => return Err(wrong("spread or together")),
            ("COMPRESSION", NODE_POLICY) => rules.push(StoreRule::Compression(None)),
            ("COMPRESSION", _) => {
                let mode = Compression::parse(&value).ok_or_else(|| wrong("auto, always, no or default"))?;
                rules.push(StoreRule::Compression(Some(mode)));
            }
            _ => {
                return Err(format!(
                    "syntax error: '{}' is none of DB, MAXMEMORY, POLICY, TTL, PERSIST, PLACEMENT and COMPRESSION",
                    shown(pair[0])
                ));
            }
        }
        seen.push(option);
    }
    Ok((db, rules))
}
