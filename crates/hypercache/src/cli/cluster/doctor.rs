//! `hypercache cluster doctor`: prints the findings of a node, and gives a script their gravity as its exit code.

use anyhow::{Context, Result};
use clap::builder::PossibleValuesParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use net::admin_client::AdminClient;
use process::console::print;
use serde_json::Value;
use std::process::ExitCode;

/// 1 and 2 mean what they do for every command: the node could not be asked, and a wrong flag.
const EXIT_WARNING: u8 = 3;
const EXIT_CRITICAL: u8 = 4;

pub(super) fn command() -> Command {
    let json = Arg::new("json").long("json").action(ArgAction::SetTrue).help("Print the findings as JSON");
    let ignore = Arg::new("ignore")
        .long("ignore")
        .value_name("NAME")
        .action(ArgAction::Append)
        .value_delimiter(',')
        .value_parser(PossibleValuesParser::new(control::finding_names()))
        .hide_possible_values(true)
        .help("Leave out findings that you accept; several are separated by commas");
    Command::new("doctor")
        .about("Check the cluster for what will hurt in production, and say how to mend it")
        .after_help(
            "Exit codes: 0 no finding, 3 only warnings, 4 a critical finding, 1 the node could not be asked.",
        )
        .args([json, ignore])
}

pub(super) fn run(client: &AdminClient, matches: &ArgMatches) -> Result<ExitCode> {
    let mut answer = super::accepted(client.get("/api/cluster/doctor"))?;
    let findings = answer.get_mut("findings").and_then(Value::as_array_mut);
    let findings = findings.context("the response has no findings")?;
    let ignored: Vec<&String> = matches.get_many("ignore").into_iter().flatten().collect();
    findings.retain(|finding| !ignored.iter().any(|name| finding["name"] == name.as_str()));
    for command in findings.iter_mut().filter_map(|finding| finding.get_mut("command")) {
        let Value::String(command) = command else { continue };
        if ["hypercache cluster ", "hypercache top "].iter().any(|it| command.starts_with(it)) {
            *command += &given_flags(matches, &["http", "cacert", "cert", "key", "sni"]);
        } else if command.starts_with("hypercache backup ") {
            *command += &given_flags(matches, &["cacert", "cert", "key"]);
        }
    }
    let code = match findings.iter().any(|finding| finding["severity"] == "critical") {
        true => EXIT_CRITICAL,
        false if findings.is_empty() => 0,
        false => EXIT_WARNING,
    };
    let text = render(findings);
    let printed = print(&if matches.get_flag("json") { format!("{answer:#}\n") } else { text });
    Ok(if printed == ExitCode::SUCCESS { ExitCode::from(code) } else { printed })
}

/// Those of these flags with which the doctor has reached the node, for a shell.
fn given_flags(matches: &ArgMatches, names: &[&str]) -> String {
    let given = names.iter().filter(|name| matches.value_source(name) == Some(ValueSource::CommandLine));
    let flags = given.filter_map(|name| {
        let value = matches.get_one::<String>(name)?;
        Some(match value.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:".contains(it)) {
            true => format!(" --{name} {value}"),
            false => format!(" --{name} '{}'", value.replace('\'', r"'\''")),
        })
    });
    flags.collect()
}

fn render(findings: &[Value]) -> String {
    let mut out = String::new();
    for finding in findings {
        let text = |field: &str| finding[field].as_str().unwrap_or_default();
        let severity = text("severity").to_uppercase();
        out += &format!("{severity} {}\n  {}\n  {}\n", text("name"), text("problem"), text("advice"));
        if let Some(command) = finding["command"].as_str() {
            out += &format!("      {command}\n");
        }
        out.push('\n');
    }
    out + &match findings.len() {
        0 => "The doctor has no finding.\n".to_owned(),
        1 => "1 finding. To accept it, add --ignore and its name.\n".to_owned(),
        count => format!("{count} findings. To accept one, add --ignore and its name.\n"),
    }
}
