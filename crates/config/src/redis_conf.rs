//! Files in the format of redis.conf and valkey.conf: reading them with their includes, and editing them.

use crate::source::{Mistake, Place, Settings};
use crate::table::{self, DIRECTIVES, index_of};
use crate::text_file::{self, is_comment};
use crate::value::{Kind, Value};
use std::io;
use std::path::{Path, PathBuf};

/// Most levels of `include`, and most included files in all.
const INCLUDE_DEPTH_MAX: usize = 16;
const INCLUDED_FILES_MAX: usize = 1024;
const WILDCARDS: [char; 3] = ['*', '?', '['];
/// What Redis does with a file that has no `save`.
const REDIS_SAVE_POINTS: &str = "3600 1 300 100 60 10000";
/// Paths that are within `dir` in every format.
const FILE_NAMES: [usize; 2] = [index_of("dbfilename"), index_of("appendfilename")];
const DIR: usize = index_of("dir");

/// Whether a file is in Redis's format. Its first directive decides, as TOML files may have any name.
pub(crate) fn is_format_of(path: &Path, text: &str) -> bool {
    let is_named = |extension: &str| path.extension().is_some_and(|it| it.eq_ignore_ascii_case(extension));
    let Some(line) = text.lines().find(|line| !is_comment(line)) else { return is_named("conf") };
    let is_assignment = line.split_once('=').is_some_and(|(key, _)| key.split_whitespace().count() == 1);
    !(is_named("toml") || is_assignment || line.trim_start().starts_with('['))
}

/// Reads `text`, as if from `path`, over `settings`; returns how many directives it sets.
pub(crate) fn apply(settings: &mut Settings, path: &Path, text: &str, mistakes: &mut Vec<Mistake>) -> usize {
    let mut reader = Reader { settings, mistakes, open: Vec::new(), files: 0, directives: 0 };
    reader.read(path, text);
    let directives = reader.directives;
    // A file without directives is also valid TOML, whose default is not to save.
    if directives > 0 && *settings.place(const { index_of("save") }) == Place::Default {
        let place = Place::File { path: path.to_owned(), line: 1, column: 1 };
        mistakes.extend(settings.assign("save", REDIS_SAVE_POINTS, place).err());
    }
    directives
}

/// Makes the relative paths of a Redis file start at `dir`, which is Redis's working directory.
pub(crate) fn resolve_paths(settings: &mut Settings) {
    for index in (0..DIRECTIVES.len()).filter(|index| *index != DIR && !FILE_NAMES.contains(index)) {
        if settings.notes.is_redis_file
            && let (Some(path), place @ Place::File { .. }) = (settings.path(index), settings.place(index))
        {
            settings.set(index, Value::Path(within_dir(settings, &path)), place.clone());
        }
    }
}

fn within_dir(settings: &Settings, path: &Path) -> PathBuf {
    settings.path(DIR).filter(|_| *settings.place(DIR) != Place::Default).unwrap_or_default().join(path)
}

struct Reader<'a> {
    settings: &'a mut Settings,
    mistakes: &'a mut Vec<Mistake>,
    /// The included files that are being read, outermost first.
    open: Vec<PathBuf>,
    files: usize,
    directives: usize,
}

impl Reader<'_> {
    fn read(&mut self, path: &Path, text: &str) {
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !is_comment(line)) {
            let place = Place::File { path: path.to_owned(), line: number, column: 1 };
            if let Err(text) = self.line(line, &place) {
                self.mistakes.push(Mistake { place, text });
            }
        }
    }

    fn line(&mut self, line: &str, place: &Place) -> Result<(), String> {
        let words = split(line).ok_or("unbalanced quotes")?;
        let Some((name, values)) = words.split_first() else { return Ok(()) };
        let name = name.to_ascii_lowercase();
        if name.contains('=') || (values.len() > 1 && values[0] == "=") {
            return Err("this file is in Redis's format: write `name value`, without `=`".to_owned());
        }
        if name == "include" {
            let [pattern] = values else { return Err("include takes one path".to_owned()) };
            return self.include(pattern).map_err(|error| format!("include {pattern}: {error}"));
        }
        let mut text = values.join(" ");
        if let Some(index) = table::find(&name) {
            check_words(index, values)?;
            let before = self.settings.value(index);
            match name.as_str() {
                "save" | "join" if !text.is_empty() => text = format!("{before} {text}").trim().to_owned(),
                "user" | "store" => text = format!("{before}\n{text}").trim().to_owned(),
                "rename-command" => {
                    let [command, new] = values else {
                        return Err("rename-command takes a command and its new name, or \"\"".to_owned());
                    };
                    text = format!("{before}\n{command} \"{}\"", text_file::to_bytes(new).escape_ascii())
                        .trim()
                        .to_owned();
                }
                _ => {}
            }
        }
        self.settings.assign(&name, &text, place.clone()).map_err(|mistake| mistake.text)?;
        self.directives += 1;
        Ok(())
    }

    fn include(&mut self, pattern: &str) -> io::Result<()> {
        let pattern = crate::value::path(pattern).map_err(|refusal| io::Error::other(refusal.plain))?;
        for path in matching(&within_dir(self.settings, &pattern))? {
            let real = path.canonicalize()?;
            if self.open.contains(&real) {
                return Err(io::Error::other("the file includes itself"));
            }
            self.files += 1;
            if self.open.len() == INCLUDE_DEPTH_MAX || self.files > INCLUDED_FILES_MAX {
                let text = format!("more than {INCLUDE_DEPTH_MAX} levels or {INCLUDED_FILES_MAX} files");
                return Err(io::Error::other(text));
            }
            let text = text_file::read(&path)?;
            self.open.push(real);
            self.read(&path, &text);
            self.open.pop();
        }
        Ok(())
    }
}

fn check_words(index: usize, values: &[String]) -> Result<(), String> {
    let directive = &DIRECTIVES[index];
    let is_split_later =
        |rule: &String| rule.contains('\n') || (rule.contains(' ') && !rule.starts_with('('));
    let problem = match values {
        _ if !directive.in_file => "cannot be set in a file: use include",
        [] => "needs a value; \"\" is the empty one",
        [_, _, ..] if !directive.takes_several_words() => {
            "takes one value: put quotes around spaces, and a comment on a line of its own"
        }
        _ if directive.name == "user" && values.iter().any(is_split_later) => {
            "has a rule with a space: give such a password as #SHA256"
        }
        _ => return Ok(()),
    };
    Err(format!("{} {problem}", directive.name))
}

/// The files that `pattern` names, sorted. Only the file name may have wildcards.
fn matching(pattern: &Path) -> io::Result<Vec<PathBuf>> {
    let name = pattern.file_name().unwrap_or_default().to_string_lossy();
    if !name.contains(WILDCARDS) {
        return Ok(vec![pattern.to_owned()]);
    }
    let dir = pattern.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut paths = Vec::new();
    for entry in dir.read_dir()? {
        let file = entry?.file_name();
        let is_hidden = file.as_encoded_bytes().starts_with(b".") && !name.starts_with('.');
        if !is_hidden && commands::glob::matches(name.as_bytes(), file.as_encoded_bytes()) {
            paths.push(dir.join(file));
        }
    }
    paths.sort();
    Ok(paths)
}

/// The words of a line, by Redis's rules for quotes and escapes; `None` if the quotes are unbalanced.
pub fn split(line: &str) -> Option<Vec<String>> {
    let words = protocol::split_words(line.as_bytes().trim_ascii()).ok()?;
    Some(words.iter().map(|word| text_file::from_bytes(word)).collect())
}

/// `text` with the directive at `index` set to `value`: in place, or at the end if an include follows.
pub(crate) fn with_value(text: &str, index: usize, value: &Value) -> String {
    let directive = &DIRECTIVES[index];
    let newline = if text.contains("\r\n") { "\r\n" } else { "\n" };
    let mut lines = Vec::new();
    let mut position = None;
    let mut has_includes = false;
    for line in text.lines() {
        let name = split(line).and_then(|words| words.into_iter().next()).unwrap_or_default();
        if table::find(&name) == Some(index) {
            position = Some(lines.len());
            continue;
        }
        if name.eq_ignore_ascii_case("include") {
            (position, has_includes) = (None, true);
        }
        lines.push(line.to_owned());
    }
    let value = value.to_string();
    let is_plain = !value.is_empty() && !matches!(directive.kind, Kind::Secret);
    let mut line = match is_plain {
        true => format!("{} {value}", directive.name),
        false => format!("{} \"{}\"", directive.name, value.as_bytes().escape_ascii()),
    };
    if directive.name == "save" && has_includes && is_plain {
        // Save points add up, so those of included files have to be cleared.
        line = format!("save \"\"{newline}{line}");
    }
    lines.insert(position.unwrap_or(lines.len()), line);
    lines.join(newline) + newline
}
