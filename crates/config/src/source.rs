//! Where values come from: defaults, a file, the environment and flags, each overriding the one before.
//!
//! Every value remembers its place, so that a mistake, even a contradiction between two values, is reported
//! where the user can mend it. Reading never stops at the first mistake.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::table::{self, DIRECTIVES, Directive, index_of};
use super::value::{HostPort, Kind, Secret, Value};
use crate::redis_only::{self, Verdict};
use crate::stores::{self, STORE};
use crate::{redis_conf, text_file};

/// Where a value was given.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Place {
    /// Nowhere: it is the default.
    Default,
    /// In a file; line and column count from 1.
    File {
        /// The file.
        path: PathBuf,
        /// The line.
        line: usize,
        /// The column, in characters.
        column: usize,
    },
    /// In an environment variable.
    Environment(String),
    /// As a flag.
    Flag(String),
    /// By CONFIG SET.
    Command,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Default => f.write_str("default"),
            Place::File { path, line, column } => write!(f, "{}:{line}:{column}", path.display()),
            Place::Environment(name) => write!(f, "environment {name}"),
            Place::Flag(name) => write!(f, "--{name}"),
            Place::Command => f.write_str("CONFIG SET"),
        }
    }
}

/// Something wrong in a configuration, and where.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mistake {
    /// Where to mend it.
    pub place: Place,
    /// What is wrong, and what would be right.
    pub text: String,
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.text)
    }
}

/// A value of every directive of the table, with its place.
#[derive(Clone, Debug)]
pub struct Settings {
    settings: Vec<(Value, Place)>,
    pub(crate) notes: Notes,
}

/// What reading the sources has shown, besides the values.
#[derive(Clone, Default, Debug)]
pub(crate) struct Notes {
    pub(crate) is_redis_file: bool,
    pub(crate) directives_in_file: usize,
    /// The directives without effect that were given.
    pub(crate) ignored: BTreeSet<&'static str>,
    /// As written: a share is another number on each machine.
    pub(crate) maxmemory: String,
}

impl Default for Settings {
    fn default() -> Settings {
        let default = |directive: &Directive| {
            let value = directive.kind.parse(directive.default, None);
            (value.expect("a test parses every default of the table"), Place::Default)
        };
        Settings { settings: DIRECTIVES.iter().map(default).collect(), notes: Notes::default() }
    }
}

impl Settings {
    /// The value of the directive at `index` of the table.
    pub fn value(&self, index: usize) -> &Value {
        &self.settings[index].0
    }

    /// Where the value of the directive at `index` comes from.
    pub fn place(&self, index: usize) -> &Place {
        &self.settings[index].1
    }

    /// Whether this is the HTTP or gossip port, and the configuration neither sets nor maps it.
    pub(super) fn may_choose_port(&self, index: usize) -> bool {
        const PORTS: [(usize, usize); 2] = [
            (index_of("http-port"), index_of("advertise-http-port")),
            (index_of("gossip-port"), index_of("advertise-gossip-port")),
        ];
        *self.place(index) == Place::Default
            && PORTS.iter().any(|(port, mapped)| *port == index && self.number(*mapped) == 0)
    }

    /// Sets the directive at `index` of the table.
    pub fn set(&mut self, index: usize, value: Value, place: Place) {
        self.settings[index] = (value, place);
    }

    /// Every value, in the order of the table.
    pub fn values(&self) -> impl Iterator<Item = &Value> {
        self.settings.iter().map(|(value, _)| value)
    }

    pub(super) fn number(&self, index: usize) -> i64 {
        match self.value(index) {
            Value::Number(number) => *number,
            other => unreachable!("{} is not a number: {other:?}", DIRECTIVES[index].name),
        }
    }

    pub(super) fn secret(&self, index: usize) -> &super::Secret {
        match self.value(index) {
            Value::Secret(secret) => secret,
            other => unreachable!("{} is not a secret: {other:?}", DIRECTIVES[index].name),
        }
    }

    /// The path of the directive at `index`, if it has one that is not empty.
    pub(super) fn path(&self, index: usize) -> Option<PathBuf> {
        match self.value(index) {
            Value::Path(path) if !path.as_os_str().is_empty() => Some(path.clone()),
            _ => None,
        }
    }

    /// Sets the directive `name`, which may be one that only Redis has.
    pub(super) fn assign(&mut self, name: &str, text: &str, place: Place) -> Result<(), Mistake> {
        if let Some(index) = table::find(name) {
            return self.parse(index, text, place);
        }
        match redis_only::judge(name, text) {
            Some(Verdict::Satisfied) => {}
            Some(Verdict::Ignored(name)) => self.notes.ignored.extend([name]),
            Some(Verdict::Refused(text)) => return Err(Mistake { place, text }),
            None => return Err(Mistake { place, text: unknown(name) }),
        }
        Ok(())
    }

    /// Lays `text` over the directive at `index`.
    fn parse(&mut self, index: usize, text: &str, place: Place) -> Result<(), Mistake> {
        let directive = &DIRECTIVES[index];
        if text_file::has_raw_bytes(text) {
            let text = format!("the value of {} is not UTF-8: save the file as UTF-8", directive.name);
            return Err(Mistake { place, text });
        }
        if matches!(directive.kind, Kind::Memory) {
            text.clone_into(&mut self.notes.maxmemory);
        }
        match directive.parse(text, Some(self.value(index))) {
            Ok(value) => {
                self.set(index, value, place);
                Ok(())
            }
            Err(refusal) => Err(Mistake { place, text: format!("{} {}", directive.name, refusal.plain) }),
        }
    }

    /// Applies flags. The last of a repeated flag wins, but `join` and directives of lines add up.
    pub fn apply_flags(&mut self, flags: &[(String, String)], mistakes: &mut Vec<Mistake>) {
        let (mut seeds, mut lines): (Vec<HostPort>, BTreeMap<usize, Vec<&str>>) = Default::default();
        for (name, text) in flags {
            let place = Place::Flag(name.clone());
            let Some(index) = table::find(name) else {
                mistakes.extend(self.assign(name, text, place).err());
                continue;
            };
            if let Err(mistake) = self.parse(index, text, place.clone()) {
                mistakes.push(mistake);
            } else if let Value::HostPorts(more) = self.value(index) {
                seeds.extend(more.iter().cloned());
                self.set(index, Value::HostPorts(seeds.clone()), place);
            } else if DIRECTIVES[index].has_lines() {
                let lines = lines.entry(index).or_default();
                lines.push(text);
                self.set(index, Value::Secret(Secret::new(lines.join("\n"))), place);
            }
        }
    }

    /// Applies `HYPERCACHE_*` variables, and returns warnings. A secret may come from a file, named by its
    /// variable with the suffix `_FILE`.
    ///
    /// An unknown variable is an error if it looks like a misspelt directive, and otherwise only a warning:
    /// Kubernetes injects `HYPERCACHE_PORT=tcp://...` and the like for a service named hypercache.
    pub fn apply_environment(
        &mut self,
        variables: &BTreeMap<String, String>,
        mistakes: &mut Vec<Mistake>,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        for (variable, text) in variables {
            let Some(rest) = variable.strip_prefix("HYPERCACHE_") else { continue };
            let name = rest.to_ascii_lowercase().replace('_', "-");
            let place = Place::Environment(variable.clone());
            if text.starts_with("tcp://") || text.starts_with("udp://") {
                let is_secret = Directive::find(&name).is_some_and(Directive::is_secret);
                let shown = if is_secret { variable.clone() } else { format!("{variable}={text}") };
                warnings.push(format!("{shown} looks like a Kubernetes service link and is ignored"));
                continue;
            }
            let secret = name.strip_suffix("-file").and_then(table::find);
            if let Some(index) = secret.filter(|index| matches!(DIRECTIVES[*index].kind, Kind::Secret)) {
                let plain = DIRECTIVES[index].environment();
                let secret = match variables.contains_key(&plain) {
                    true => Err(format!("{plain} is set too: only one of them is possible")),
                    false => read_secret(Path::new(text)).map_err(|error| format!("{text}: {error}")),
                };
                let secret = secret.map_err(|text| Mistake { place: place.clone(), text });
                mistakes.extend(secret.and_then(|secret| self.parse_variable(index, &secret, place)).err());
                continue;
            }
            match table::find(&name) {
                Some(index) => mistakes.extend(self.parse_variable(index, text, place).err()),
                None if table::nearest(&name).is_some() => {
                    let meant = table::nearest(&name)
                        .and_then(table::find)
                        .map(|index| DIRECTIVES[index].environment());
                    let text =
                        format!("no directive of this name - did you mean {}?", meant.unwrap_or_default());
                    mistakes.push(Mistake { place, text });
                }
                None => warnings.push(format!("{variable} is not a directive and is ignored")),
            }
        }
        warnings
    }

    /// Lays the text of an environment variable over the directive at `index`.
    fn parse_variable(&mut self, index: usize, text: &str, place: Place) -> Result<(), Mistake> {
        if index != STORE {
            return self.parse(index, text, place);
        }
        let lines = stores::overlaid(self.secret(STORE).expose(), text);
        self.parse(STORE, &lines, place)
    }

    /// Reads the file at `path`, in either format, over what is there; returns how many directives it sets.
    pub fn apply_file(&mut self, path: &Path, mistakes: &mut Vec<Mistake>) -> usize {
        match text_file::read(path) {
            Ok(text) => self.apply_text(path, &text, mistakes),
            Err(error) => {
                let place = Place::File { path: path.to_path_buf(), line: 1, column: 1 };
                mistakes.push(Mistake { place, text: format!("cannot be read: {error}") });
                0
            }
        }
    }

    /// Like [`Settings::apply_file`], for a file with the content `text`.
    pub(super) fn apply_text(&mut self, path: &Path, text: &str, mistakes: &mut Vec<Mistake>) -> usize {
        self.notes.is_redis_file = redis_conf::is_format_of(path, text);
        self.notes.directives_in_file = match self.notes.is_redis_file {
            true => redis_conf::apply(self, path, text, mistakes),
            false => self.apply_toml(path, text, mistakes),
        };
        self.notes.directives_in_file
    }

    /// Reads TOML `text`, as if from `path`, over what is there; returns how many directives it sets.
    pub fn apply_toml(&mut self, path: &Path, text: &str, mistakes: &mut Vec<Mistake>) -> usize {
        let place = |offset: usize| {
            let before = text.get(..offset).unwrap_or(text);
            let line = before.matches('\n').count() + 1;
            let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
            Place::File { path: path.to_path_buf(), line, column }
        };
        let (document, errors) = DeTable::parse_recoverable(text);
        for error in &errors {
            let offset = error.span().map_or(0, |span| span.start);
            let line_start = text.get(..offset).and_then(|before| before.rfind('\n')).map_or(0, |at| at + 1);
            let line = text[line_start..].lines().next().unwrap_or_default();
            let has_odd_space = line.contains(|it: char| it.is_whitespace() && !it.is_ascii());
            let hint = if has_odd_space { "; the line has a no-break or other special space" } else { "" };
            mistakes
                .push(Mistake { place: place(offset), text: format!("not TOML: {}{hint}", error.message()) });
        }
        let mut count = 0;
        let mut entries: Vec<_> = document.get_ref().iter().collect();
        entries.sort_by_key(|(name, _)| name.span().start);
        for (name, value) in entries {
            match self.apply_entry(name.get_ref(), value, place(name.span().start)) {
                Ok(()) => count += 1,
                // What is left of a line that did not parse was reported above.
                Err(_) if errors.iter().any(|error| overlaps(error, name, value)) => {}
                Err(text) => {
                    mistakes.push(Mistake {
                        place: place(text.offset.unwrap_or(name.span().start)),
                        text: text.text,
                    });
                }
            }
        }
        count
    }

    fn apply_entry(
        &mut self,
        name: &str,
        value: &Spanned<DeValue<'_>>,
        place: Place,
    ) -> Result<(), EntryError> {
        let at_name = |text: String| EntryError { offset: None, text };
        if value.get_ref().is_table() {
            return Err(at_name(format!(
                "directives are plain `name = value` lines: there is no table [{name}]"
            )));
        }
        let Some(index) = table::find(name) else {
            let text = match value.get_ref() {
                DeValue::String(text) => text.to_string(),
                DeValue::Integer(number) => number.as_str().to_owned(),
                DeValue::Boolean(yes) => Value::Bool(*yes).to_string(),
                other => described(other),
            };
            return self.assign(name, &text, place).map_err(|mistake| at_name(mistake.text));
        };
        let directive = &DIRECTIVES[index];
        if !directive.in_file {
            return Err(at_name(format!(
                "{name} cannot be set in a file, only as a flag or in the environment"
            )));
        }
        let at_value = |text: String| EntryError { offset: Some(value.span().start), text };
        let text = text_of(directive, value.get_ref()).map_err(at_value)?;
        self.parse(index, &text, place).map_err(|mistake| at_value(mistake.text))
    }

    /// The file that `config` names, if any.
    pub(super) fn config_file(&self) -> Option<PathBuf> {
        self.path(const { index_of("config") })
    }
}

/// The content of a file without a byte order mark and final line ends. An empty one is refused: it would
/// leave the node open.
fn read_secret(path: &Path) -> io::Result<String> {
    match text_file::read_verbatim(path)?.trim_end_matches(['\r', '\n']) {
        "" => Err(io::Error::other("the file is empty")),
        secret => Ok(secret.to_owned()),
    }
}

struct EntryError {
    offset: Option<usize>,
    text: String,
}

fn overlaps(
    error: &toml::de::Error,
    name: &Spanned<std::borrow::Cow<'_, str>>,
    value: &Spanned<DeValue<'_>>,
) -> bool {
    let entry = name.span().start..=value.span().end.max(name.span().end);
    error.span().is_some_and(|span| entry.contains(&span.start))
}

/// The text of a TOML value, if its type suits the directive.
fn text_of(directive: &Directive, value: &DeValue<'_>) -> Result<String, String> {
    let wrong = |expected: &str| match directive.is_secret() {
        true => Err(format!("{} expects {expected}", directive.name)),
        false => Err(format!("{} expects {expected}, got {}", directive.name, described(value))),
    };
    match (directive.kind, value) {
        (_, DeValue::String(text)) => Ok(text.to_string()),
        (_, DeValue::Integer(number)) if directive.name == "unixsocketperm" && number.radix() == 8 => {
            Ok(number.as_str().to_owned())
        }
        (Kind::Name, DeValue::Integer(number)) if number.radix() == 10 => Ok(number.as_str().to_owned()),
        (
            Kind::Bytes { .. }
            | Kind::Memory
            | Kind::BytesOrPercent
            | Kind::Port
            | Kind::Number { .. }
            | Kind::Threads { .. }
            | Kind::Fixed { .. },
            DeValue::Integer(number),
        ) => match i64::from_str_radix(number.as_str(), number.radix()) {
            Ok(number) => Ok(number.to_string()),
            Err(_) => wrong("a number of 64 bits"),
        },
        (Kind::Bool | Kind::Enum(_), DeValue::Boolean(yes)) => {
            Ok(if *yes { "yes" } else { "no" }.to_string())
        }
        (Kind::Fixed { accepted, .. }, DeValue::Boolean(false)) if accepted.contains(&"no") => {
            Ok("no".to_string())
        }
        (Kind::Secret, DeValue::Array(items)) if directive.has_lines() => {
            let texts: Option<Vec<&str>> = items.iter().map(|item| item.get_ref().as_str()).collect();
            texts.map_or_else(|| wrong("only strings in its array"), |texts| Ok(texts.join("\n")))
        }
        (_, DeValue::Array(items)) if directive.takes_several_words() => {
            let texts: Option<Vec<&str>> = items.iter().map(|item| item.get_ref().as_str()).collect();
            texts.map_or_else(|| wrong("only strings in its array"), |texts| Ok(texts.join(" ")))
        }
        (Kind::Bytes { .. } | Kind::Memory | Kind::BytesOrPercent, _) => {
            wrong("bytes such as 1048576 or \"512mb\"")
        }
        (Kind::Port, _) => wrong("a port from 0 to 65535"),
        (Kind::Number { min, max }, _) => wrong(&format!("a whole number from {min} to {max}")),
        (Kind::Bool, _) => wrong("\"yes\", \"no\", true or false"),
        (Kind::HostPorts, _) => wrong("a string or an array of strings"),
        _ => wrong("a string in quotes"),
    }
}

fn described(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => format!("the string {text:?}"),
        DeValue::Integer(number) => format!("the number {}", number.as_str()),
        DeValue::Float(number) => format!("the fraction {}", number.as_str()),
        DeValue::Boolean(yes) => format!("the boolean {yes}"),
        DeValue::Datetime(_) => "a date".to_string(),
        DeValue::Array(_) => "an array".to_string(),
        DeValue::Table(_) => "a table".to_string(),
    }
}

fn unknown(name: &str) -> String {
    match table::nearest(name) {
        Some(meant) => format!("unknown directive '{name}' - did you mean '{meant}'?"),
        None => format!("unknown directive '{name}' (`hypercache config show` lists them all)"),
    }
}
