//! A bucket with Object Lock, STS, a container's agent and an instance's metadata service, on one port of loopback.
//!
//! It checks the key id, the session token and checksums, but not signatures: the scenario `backups` has a real server.

use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

pub(super) const KEY_ID: &str = "AKIAQ7W3ZP5XJ2";
pub(super) const SECRET_KEY: &str = "wJalrXUtnFEMI/K7MDENG";
pub(super) const TOKEN: &str = "FwoGZXIvYXdzE/J+b9//";
/// What a pod shows to STS and to its agent.
pub(super) const POD_TOKEN: &str = "eyJhbGciOiJSUzI1NiJ9.cG9k";
const METADATA_TOKEN: &str = "AQAEAHk3x9Zq";
const EXPIRATION: &str = "2999-01-01T00:00:00Z";

pub(super) struct Mock {
    pub(super) endpoint: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Vec<u8>>,
    /// By id.
    pub(super) uploads: BTreeMap<String, Upload>,
    pub(super) requests: Vec<Request>,
    /// Requests to S3 must carry [`TOKEN`].
    pub(super) needs_token: bool,
    /// Checksums are refused instead of required, as by some older servers.
    pub(super) refuses_checksums: bool,
    /// Requests whose line contains this text are refused with an echo of themselves.
    pub(super) denied: Option<&'static str>,
    /// So many parts are answered with 503 first.
    pub(super) busy_parts: u32,
    /// So many requests to complete an upload lose their connection first.
    pub(super) dropped_completions: u32,
    /// After so many reads of ranges, the object changes.
    pub(super) replaced_after: Option<u32>,
}

pub(super) struct Upload {
    pub(super) key: String,
    pub(super) initiated: &'static str,
    pub(super) parts: BTreeMap<u32, Vec<u8>>,
}

pub(super) struct Request {
    /// The method and the target, without percent-encoding.
    pub(super) line: String,
    pub(super) headers: BTreeMap<String, String>,
}

/// The status, further header lines, and the body.
struct Response(u16, String, Vec<u8>);

impl Mock {
    /// Its bucket is named `bucket`. It serves until the test program ends.
    pub(super) fn start() -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let endpoint = format!("http://{}", listener.local_addr().expect("it is bound"));
        let mock = Mock { endpoint, state: Arc::default() };
        let state = Arc::clone(&mock.state);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                if let Err(error) = stream.and_then(|stream| serve(&stream, &state)) {
                    eprintln!("a client of the mock has gone: {error}");
                }
            }
        });
        mock
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// How many requests had this text in their line.
    pub(super) fn count(&self, text: &str) -> usize {
        self.state().requests.iter().filter(|it| it.line.contains(text)).count()
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut input = BufReader::new(stream);
    let mut lines = input.by_ref().lines();
    let first = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    let line = percent_encoding::percent_decode_str(first.trim_end_matches(" HTTP/1.1")).decode_utf8_lossy();
    let mut request = Request { line: line.into_owned(), headers: BTreeMap::new() };
    while let Some((name, value)) = lines.next().transpose()?.unwrap_or_default().split_once(": ") {
        request.headers.insert(name.to_ascii_lowercase(), value.to_owned());
    }
    let mut body = vec![0; request.header("content-length").parse().unwrap_or(0)];
    input.read_exact(&mut body)?;
    let mut state = state.lock();
    let response = state.answer(&request, body);
    let is_head = request.line.starts_with("HEAD");
    state.requests.push(request);
    drop(state);
    let Some(Response(status, headers, body)) = response else { return Ok(()) };
    write!(
        stream,
        "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {}\r\n{headers}\r\n",
        body.len()
    )?;
    stream.write_all(if is_head { &[] } else { &body })
}

impl Request {
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    fn query(&self, name: &str) -> Option<&str> {
        let pairs = self.line.split_once('?')?.1.split('&');
        pairs.map(|it| it.split_once('=').unwrap_or((it, ""))).find(|it| it.0 == name).map(|it| it.1)
    }
}

fn ok(body: impl Into<Vec<u8>>) -> Response {
    Response(200, String::new(), body.into())
}

fn error(status: u16, code: &str, message: &str) -> Response {
    let message = message.replace('&', "&amp;");
    Response(
        status,
        String::new(),
        format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>").into(),
    )
}

/// Takes one from a count of faults, unless none is left.
fn strikes(count: &mut u32) -> bool {
    std::mem::replace(count, count.saturating_sub(1)) > 0
}

impl State {
    /// `None` closes the connection.
    fn answer(&mut self, request: &Request, body: Vec<u8>) -> Option<Response> {
        let line = &request.line;
        if self.denied.is_some_and(|it| line.contains(it)) {
            let key = request.header("authorization").split(',').next().unwrap_or_default();
            let tokens = ["x-amz-security-token", "x-aws-ec2-metadata-token"].map(|it| request.header(it));
            let echo = format!("{key} {tokens:?} {:?}", request.query("WebIdentityToken"));
            return Some(error(403, "AccessDenied", &echo));
        }
        let (method, target) = line.split_once(' ')?;
        let path = target.split('?').next()?;
        let Some(key) = path.strip_prefix("/bucket") else { return Some(keys_of_role(request, path)) };
        let shows = |header, secret| request.header(header).contains(secret) || line.contains(secret);
        if !shows("authorization", KEY_ID) || self.needs_token != shows("x-amz-security-token", TOKEN) {
            return Some(error(403, "InvalidAccessKeyId", "no such key"));
        }
        let key = key.trim_start_matches('/');
        Some(match (method, request.query("uploadId")) {
            ("POST", Some(_)) if strikes(&mut self.dropped_completions) => return None,
            (_, Some(id)) => self.continue_upload(request, method, id, body),
            ("POST", None) => {
                let id = self.requests.len().to_string();
                let upload = Upload { key: key.to_owned(), initiated: EXPIRATION, parts: BTreeMap::new() };
                self.uploads.insert(id.clone(), upload);
                ok(format!("<Result><UploadId>{id}</UploadId></Result>"))
            }
            ("GET", None) if key.is_empty() => self.list(request),
            ("DELETE", None) => {
                self.objects.remove(key).map_or_else(|| error(404, "NoSuchKey", key), |_| ok(""))
            }
            _ => self.read(request, key),
        })
    }

    fn continue_upload(&mut self, request: &Request, method: &str, id: &str, body: Vec<u8>) -> Response {
        let Some(upload) = self.uploads.get_mut(id) else { return error(404, "NoSuchUpload", id) };
        if let Some(number) = request.query("partNumber") {
            let sum = if self.refuses_checksums {
                String::new()
            } else {
                BASE64_STANDARD.encode(Sha256::digest(&body))
            };
            if request.header("x-amz-checksum-sha256") != sum {
                return error(400, "InvalidRequest", "the checksum is missing, wrong or not supported");
            } else if strikes(&mut self.busy_parts) {
                return error(503, "SlowDown", "Please reduce your request rate.");
            }
            upload.parts.insert(number.parse().expect("a number"), body);
            return Response(200, format!("ETag: \"{number}\"\r\n"), Vec::new());
        }
        let upload = self.uploads.remove(id).expect("it was found");
        if method == "POST" {
            self.objects.insert(upload.key, upload.parts.into_values().collect::<Vec<_>>().concat());
        }
        ok("<Result><ETag>\"1\"</ETag></Result>")
    }

    fn list(&self, request: &Request) -> Response {
        let prefix = request.query("prefix").unwrap_or_default();
        let mut items = String::new();
        if request.query("uploads").is_some() {
            for (id, Upload { key, initiated, .. }) in
                self.uploads.iter().filter(|it| it.1.key.starts_with(prefix))
            {
                items += &format!(
                    "<Upload><Key>{key}</Key><UploadId>{id}</UploadId><Initiated>{initiated}</Initiated></Upload>"
                );
            }
        } else {
            for key in self.objects.keys().filter(|it| it.starts_with(prefix)) {
                items += &format!(
                    "<Contents><Key>{key}</Key><Size>1</Size><LastModified>{EXPIRATION}</LastModified></Contents>"
                );
            }
        }
        ok(format!("<Result>{items}</Result>"))
    }

    fn read(&mut self, request: &Request, key: &str) -> Response {
        let Some(object) = self.objects.get(key) else { return error(404, "NoSuchKey", key) };
        let headers = "ETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n";
        let Some(range) = request.header("range").strip_prefix("bytes=") else {
            return Response(200, headers.to_owned(), object.clone());
        };
        if self.replaced_after.as_mut().is_some_and(|left| !strikes(left))
            && request.header("if-match") == "\"1\""
        {
            return error(412, "PreconditionFailed", "the object has changed");
        }
        let ends: Vec<usize> = range.split('-').map(|it| it.parse().expect("a number")).collect();
        let headers = format!("{headers}Content-Range: bytes {range}/{}\r\n", object.len());
        Response(206, headers, object[ends[0]..=ends[1]].to_vec())
    }
}

fn keys_of_role(request: &Request, path: &str) -> Response {
    let json = serde_json::json!({"AccessKeyId": KEY_ID, "SecretAccessKey": SECRET_KEY, "Token": TOKEN, "Expiration": EXPIRATION});
    let has_session = request.header("x-aws-ec2-metadata-token") == METADATA_TOKEN;
    match path {
        "/sts" if request.query("WebIdentityToken") == Some(POD_TOKEN) => ok(format!(
            "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>{KEY_ID}</AccessKeyId>\
             <SecretAccessKey>{SECRET_KEY}</SecretAccessKey><SessionToken>{TOKEN}</SessionToken>\
             <Expiration>{EXPIRATION}</Expiration></Credentials></AssumeRoleWithWebIdentityResult></Response>"
        )),
        "/agent" if request.header("authorization") == POD_TOKEN => ok(json.to_string()),
        "/latest/api/token" => ok(METADATA_TOKEN),
        "/latest/meta-data/iam/security-credentials/" if has_session => ok("role"),
        "/latest/meta-data/iam/security-credentials/role" if has_session => ok(json.to_string()),
        _ => error(404, "NoSuchBucket", path),
    }
}
