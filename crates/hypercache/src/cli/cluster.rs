//! `hypercache cluster status|doctor|ready|drain|leave|forget|recover|finalize`: asks a node over its HTTP port.

mod doctor;
mod drain;
mod kubernetes;
mod leave;
mod status;

use anyhow::{Result, ensure};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Arg, ArgAction, ArgMatches, Command};
use serde_json::Value;

use super::{complain, conclude};
use config::Kind;
use net::admin_client::{AdminClient, ClientError, Response};
use net::tls::Trust;

/// How long a status may take.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node may take to accept that it or another one is taken out.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The node first waits until gossip calls the other voters down.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(40);

const DELAY_SECONDS_MAX: u64 = 3_600;

/// Which node to ask, and as whom.
pub(super) fn connection_args() -> [Arg; 6] {
    let http = Arg::new("http")
        .long("http")
        .value_name("HOST:PORT")
        .default_value("127.0.0.1:8080")
        .global(true)
        .help("HTTP address of the node to ask; prefix https:// for its https-port");
    let password = Arg::new("requirepass").long("requirepass").value_name("PASSWORD").global(true).help(
        "Password of the cluster, or USER:PASSWORD [default: HYPERCACHE_REQUIREPASS, or the file HYPERCACHE_REQUIREPASS_FILE]",
    );
    let file = |name, help| Arg::new(name).long(name).value_name("FILE").global(true).help(help);
    let sni = Arg::new("sni").long("sni").value_name("NAME").global(true);
    [
        http,
        password,
        file("cacert", "CA certificates to trust for HTTPS [default: those of the system]"),
        file("cert", "Client certificate for HTTPS"),
        file("key", "Private key of --cert"),
        sni.help("Name that the node's certificate must have [default: the host of --http]"),
    ]
}

/// Runs `act` with a client of that node.
pub(super) fn with_client(
    matches: &ArgMatches,
    timeout: Duration,
    act: impl FnOnce(&AdminClient) -> ExitCode,
) -> ExitCode {
    let client = match client_of(matches, timeout) {
        Ok(client) => client,
        Err(error) => {
            complain(&error);
            return ExitCode::from(super::EXIT_USAGE);
        }
    };
    let given = matches.get_one::<String>("requirepass");
    match given.map_or_else(config::password_from_environment, |password| Ok(Some(password.clone()))) {
        Ok(password) => act(&client.with_password(&password.unwrap_or_default())),
        Err(mistake) => super::refuse(&[mistake]),
    }
}

/// Any flag for TLS implies HTTPS, so that a forgotten prefix does not send the password in plain text.
fn client_of(matches: &ArgMatches, timeout: Duration) -> Result<AdminClient> {
    let text = |name| matches.get_one::<String>(name).map(String::as_str);
    let address = text("http").expect("it has a default");
    let [cacert, cert, key] = ["cacert", "cert", "key"].map(|name| text(name).map(PathBuf::from));
    ensure!(cert.is_some() == key.is_some(), "--cert and --key need each other");
    let trust = Trust { authorities: cacert, identity: cert.zip(key) };
    if !address.starts_with("https://") && trust == Trust::default() && text("sni").is_none() {
        return Ok(AdminClient::new(address, timeout));
    }
    ensure!(
        !address.starts_with("http://"),
        "--cacert, --cert and --sni are for HTTPS, but --http is {address}"
    );
    Ok(AdminClient::over_tls(address, timeout, &trust, text("sni"))?)
}

pub(super) fn command() -> Command {
    let flag = |name, help| Arg::new(name).long(name).action(ArgAction::SetTrue).help(help);
    let json = flag("json", "Print the status as JSON");
    let watch = flag("watch", "Show it again every second, until interrupted");
    let undo = flag("undo", "Let the node hold its share of the partitions again");
    let node = Arg::new("node").value_name("NODE").required(true).help("Name of the node");
    let status = Command::new("status").about("Show the members, their state and their partitions");
    let drain = Command::new("drain").about(
        "Move all partitions off a node that stays a member and serves clients, and wait until that is done",
    );
    let forget = Command::new("forget").about("Remove a node that is down and will not come back");
    let keep_newest = flag(
        "keep-newest",
        "Where it had the last in-sync copy, continue with the newest copy on another node",
    );
    let discard = flag("discard", "Forget it even if that discards older copies on other nodes")
        .conflicts_with("keep-newest");
    let if_scaled_down = Arg::new("if-scaled-down").long("if-scaled-down").value_name("FILE").help(
        "For a pre-stop hook: FILE holds the wanted number of nodes. Leave only if the number that ends the node's name is at least that",
    );
    let stateful_set =
        Arg::new("stateful-set").long("stateful-set").value_name("NAME").requires("if-scaled-down").help(
            "In a pod: also ask Kubernetes for the replicas of this StatefulSet, since a mounted FILE lags",
        );
    let delay = Arg::new("delay")
        .long("delay")
        .value_name("SECONDS")
        .value_parser(clap::value_parser!(u64).range(..=DELAY_SECONDS_MAX))
        .help("Wait first, while a load balancer stops sending clients to the node");
    let force = flag("force", "Recover now; without this flag it is a dry run");
    let recover = Command::new("recover")
        .about("Make the node at --http the only voter, after a permanent loss of quorum");
    Command::new("cluster")
        .about("Inspect a running cluster, or remove nodes from it")
        .after_help(
            "Examples:\n  hypercache cluster status --watch\n  hypercache cluster doctor\n  hypercache cluster drain node-2\n  hypercache cluster leave \
             --http 127.0.0.1:8081\n  hypercache cluster forget node-3",
        )
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
        .args(connection_args())
        .subcommand(status.args([json, watch]))
        .subcommand(doctor::command())
        .subcommand(Command::new("ready").about("Exit with 0 if the node at --http is ready: a health check"))
        .subcommand(drain.args([node.clone(), undo]))
        .subcommand(Command::new("leave").about("Hand over the partitions of the node at --http and stop it").args([if_scaled_down, stateful_set, delay]))
        .subcommand(Command::new("finalize").about("End a rolling upgrade under finalize-upgrade manual: no node can be rolled back afterwards"))
        .subcommand(forget.args([node, keep_newest, discard]))
        .subcommand(recover.arg(force))
}

pub(super) fn run(matches: &ArgMatches) -> ExitCode {
    let (action, matches) = matches.subcommand().expect("clap requires one of the subcommands");
    let timeout = match action {
        "status" | "ready" => STATUS_TIMEOUT,
        "recover" => RECOVERY_TIMEOUT,
        _ => CHANGE_TIMEOUT,
    };
    if action == "leave"
        && let Some(seconds) = matches.get_one::<u64>("delay")
    {
        std::thread::sleep(Duration::from_secs(*seconds));
    }
    with_client(matches, timeout, |client| run_action(action, matches, client))
}

fn run_action(action: &str, matches: &ArgMatches, client: &AdminClient) -> ExitCode {
    match action {
        "doctor" => doctor::run(client, matches).unwrap_or_else(|error| super::fail(&error)),
        "ready" => conclude(ready(client)),
        "leave" if let Some(file) = matches.get_one::<String>("if-scaled-down") => {
            let stateful_set = matches.get_one::<String>("stateful-set").map(String::as_str);
            conclude(leave::run_if_scaled_down(client, file, stateful_set))
        }
        "status" => {
            let as_json = matches.get_flag("json");
            match matches.get_flag("watch") {
                false => conclude(status::fetch(client, as_json)),
                true => status::watch(client, as_json),
            }
        }
        "leave" => conclude(leave::run(client)),
        "finalize" => print_answer(client.post("/api/cluster/finalize", &nothing())),
        "recover" => {
            let path = "/api/cluster/recover";
            print_answer(if matches.get_flag("force") {
                client.post(path, &nothing())
            } else {
                client.get(path)
            })
        }
        _ => {
            let node = matches.get_one::<String>("node").expect("clap requires it");
            // A name of this kind needs no percent-encoding in a path.
            if node.is_empty() || Kind::Name.parse(node, None).is_err() {
                complain(&format!("{node:?} is not the name of a node"));
                return ExitCode::from(super::EXIT_USAGE);
            }
            match action {
                "drain" if matches.get_flag("undo") => {
                    print_answer(client.delete(&format!("/api/cluster/drain/{node}")))
                }
                "drain" => conclude(drain::run(client, node)),
                _ => {
                    let choice = ["keep-newest", "discard"].into_iter().find(|flag| matches.get_flag(flag));
                    let query = choice.map(|choice| format!("?older_copies={choice}")).unwrap_or_default();
                    print_answer(client.post(&format!("/api/cluster/forget/{node}{query}"), &nothing()))
                }
            }
        }
    }
}

fn ready(client: &AdminClient) -> Result<&'static str> {
    let answer = client.get("/readyz")?;
    ensure!(
        answer.is_success(),
        "not ready: {}",
        answer.json()["reason"].as_str().unwrap_or("see the node's log")
    );
    Ok("ready\n")
}

/// The members in a cluster status.
fn members(status: &Value) -> &[Value] {
    status["members"].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn nothing() -> Value {
    Value::Object(serde_json::Map::new())
}

/// Prints the result of a request.
fn print_answer(answer: Result<Response, ClientError>) -> ExitCode {
    conclude(accepted(answer).map(|json| format!("{}\n", json["message"].as_str().unwrap_or("done"))))
}

/// The answer of a node that has done what it was asked for, or the reason why there is none.
pub(super) fn accepted(answer: Result<Response, ClientError>) -> Result<Value> {
    let response = answer?;
    ensure!(
        response.status != 401,
        "HTTP 401: set the right password in --requirepass or HYPERCACHE_REQUIREPASS"
    );
    ensure!(response.is_success(), "{}", response.complaint());
    Ok(response.json())
}
