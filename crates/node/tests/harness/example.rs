//! A call of any command, derived from its row.

use commands::Command;
use commands::syntax::{Argument, arguments_of};

/// The shortest call of a command. Its keys begin with `key`.
pub(crate) fn words_of(command: &'static Command, key: &str) -> Vec<String> {
    let mut words: Vec<String> = command.name.split('|').map(str::to_owned).collect();
    add_required(&arguments_of(command), key, &mut words);
    words.resize(words.len().max(command.arity.unsigned_abs() as usize), "1".to_owned());
    words
}

/// Adds the fewest arguments that the syntax allows. Some commands fail with them, which must be alike too.
fn add_required(arguments: &[Argument], key: &str, words: &mut Vec<String>) {
    for argument in arguments.iter().filter(|argument| !argument.is_optional) {
        words.extend(argument.token.map(str::to_owned));
        match argument.kind {
            "pure-token" => {}
            "oneof" => add_required(&argument.parts[..1], key, words),
            "block" => add_required(&argument.parts, key, words),
            "key" => words.push(format!("{key}{}", words.len())),
            _ if argument.name == "timeout" => words.push("0.002".to_owned()),
            _ if argument.name == "script" => words.push("return(1)".to_owned()),
            _ if argument.name == "numkeys"
                && arguments.iter().any(|it| it.kind == "key" && it.is_optional) =>
            {
                words.extend(["1".to_owned(), key.to_owned()]);
            }
            _ => words.push("1".to_owned()),
        }
    }
}
