//! Flags as redis-server takes them: values of several words, any case, and names that only Redis has.

use config::{Directive, redis_only};
use std::ffi::OsString;

/// Rewrites the flags of `hypercache server` as `--name=value`. Those that only Redis has are returned apart,
/// which keeps them out of help and completions. Anything else is left for clap to explain.
pub(super) fn normalize(
    arguments: impl IntoIterator<Item = OsString>,
) -> (Vec<OsString>, Vec<(String, String)>) {
    let mut arguments = arguments.into_iter().peekable();
    let mut own: Vec<OsString> = arguments.by_ref().take(2).collect();
    let is_server = own.get(1).is_some_and(|subcommand| subcommand == "server");
    let mut foreign = Vec::new();
    let mut save_points = Vec::new();
    let is_value = |it: &OsString| it.to_str().is_some_and(|it| !it.starts_with("--") && it != "-h");
    while let Some(argument) = arguments.next() {
        let Some((name, mut words)) = argument.to_str().filter(|_| is_server).and_then(known_flag) else {
            own.push(argument);
            continue;
        };
        let directive = Directive::find(name);
        let takes_several = words.is_empty() && directive.is_none_or(Directive::takes_several_words);
        while (takes_several || words.is_empty())
            && let Some(word) = arguments.next_if(is_value)
        {
            words.push(word.to_string_lossy().into_owned());
        }
        match directive.map(|directive| directive.name) {
            None => foreign.push((name.to_owned(), words.join(" "))),
            Some("save") => {
                // Redis's `--save 60 1` adds a save point, while a single word replaces them all.
                if words.len() < 2 {
                    save_points.clear();
                }
                save_points.extend(words);
                own.push(format!("--save={}", save_points.join(" ")).into());
            }
            Some(_) if words.is_empty() => own.push(argument),
            Some(name) => own.push(format!("--{name}={}", words.join(" ")).into()),
        }
    }
    (own, foreign)
}

/// The name and the attached words of `--name`, `--name=value` or `"--name value"`.
fn known_flag(argument: &str) -> Option<(&str, Vec<String>)> {
    let flag = argument.strip_prefix("--")?;
    let (name, rest) = flag.split_at(flag.find(['=', ' ']).unwrap_or(flag.len()));
    let words = match rest.strip_prefix('=') {
        Some(value) => vec![value.to_owned()],
        None => config::split_words(rest)?,
    };
    let is_known = match Directive::find(name) {
        Some(directive) => words.len() < 2 || directive.takes_several_words(),
        None => redis_only::judge(name, "").is_some(),
    };
    is_known.then_some((name, words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forms_of_redis_become_plain_flags() {
        for (given, expected) in [
            (
                "server|a.conf|--bind|127.0.0.1|-::1|--logfile|",
                "server|a.conf|--bind=127.0.0.1 -::1|--logfile=",
            ),
            ("server|--save|60|1|--save|9|2", "server|--save=60 1|--save=60 1 9 2"),
            ("server|--save|60 1|--save|9 2|--save", "server|--save=60 1|--save=9 2|--save="),
            ("server|--PORT 1|--requirepass|-a b|a.conf", "server|--port=1|--requirepass=-a b|a.conf"),
            ("server|--oom-score-adj-values|0|1|2|-h", "server|-h"),
            ("server|--requirepass|--prot|1", "server|--requirepass|--prot|1"),
            ("bench|--port|1", "bench|--port|1"),
        ] {
            let (own, _) = normalize(["hypercache"].into_iter().chain(given.split('|')).map(OsString::from));
            assert_eq!(own[1..], expected.split('|').collect::<Vec<_>>());
        }
    }
}
