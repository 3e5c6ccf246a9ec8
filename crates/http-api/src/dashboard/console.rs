//! The console: its files, served as they are, and what it needs to know of the user who is logged in.
//!
//! It has no routes of its own for data. It runs commands through `/redis`, and so has its user's rights.

use crate::Server;
use crate::failure::Failure;
use crate::respond::{self, Body};
use commands::Args;
use commands::acl::{User, check_command};
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use hyper::{Response, StatusCode};

/// With Trusted Types and no policy for them, the browser refuses to parse any string as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const MODULES: &[(&str, &str)] = &[
    ("api.js", include_str!("console/api.js")),
    ("bytes.js", include_str!("console/bytes.js")),
    ("cli.js", include_str!("console/cli.js")),
    ("collections.js", include_str!("console/collections.js")),
    ("completion.js", include_str!("console/completion.js")),
    ("dialog.js", include_str!("console/dialog.js")),
    ("dom.js", include_str!("console/dom.js")),
    ("format.js", include_str!("console/format.js")),
    ("key.js", include_str!("console/key.js")),
    ("keys.js", include_str!("console/keys.js")),
    ("main.js", include_str!("console/main.js")),
    ("search.js", include_str!("console/search.js")),
    ("server.js", include_str!("console/server.js")),
    ("stores.js", include_str!("console/stores.js")),
    ("tree.js", include_str!("console/tree.js")),
    ("values.js", include_str!("console/values.js")),
];

/// The commands that decide which controls are shown, each with the arguments that it needs at least.
const CONTROLS: [(&str, &str); 6] = [
    ("info", ""),
    ("stores", ""),
    ("store create", "name"),
    ("slowlog get", ""),
    ("client list", ""),
    ("shutdown", ""),
];

/// The page, for an empty name, or one of its files.
pub(crate) fn file(server: &Server, user: &User, name: &str) -> Result<Response<Body>, Failure> {
    let mut response = match name {
        "" => respond::fresh("text/html; charset=utf-8", include_str!("console/index.html")),
        "console.css" => respond::fresh("text/css; charset=utf-8", include_str!("console/console.css")),
        "dashboard.css" => respond::fresh("text/css; charset=utf-8", super::CSS),
        "login.json" => respond::fresh("application/json", login(server, user)),
        _ => match MODULES.iter().find(|(known, _)| *known == name) {
            Some((_, text)) => respond::fresh("text/javascript; charset=utf-8", *text),
            None => return Err(Failure::new(StatusCode::NOT_FOUND, "the console has no such file")),
        },
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    Ok(response)
}

/// The page could find this out by trying, but that would fill ACL LOG.
fn login(server: &Server, user: &User) -> String {
    let permits = |db, line: &str| {
        let words: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        let args = Args::new(&words);
        commands::find(args).is_ok_and(|command| check_command(user, db, command, args).is_ok())
    };
    let mut databases = server.backend.databases();
    databases.retain(|(db, _)| permits(*db, "scan 0"));
    databases.sort_by_key(|(db, name)| (name.is_none(), *db));
    let first = databases.first().map_or(0, |(db, _)| *db);
    let stores: Vec<_> =
        databases.into_iter().map(|(db, name)| name.unwrap_or_else(|| db.to_string())).collect();
    let may = CONTROLS.iter().filter(|(name, rest)| permits(first, &format!("{name} {rest}")));
    let may: Vec<_> = may.map(|(name, _)| name).collect();
    let policies = store::eviction::Policy::NAMES;
    let user = String::from_utf8_lossy(user.name());
    serde_json::json!({ "user": user, "node": server.node_name, "stores": stores, "may": may, "policies": policies }).to_string()
}
