//! The rows of the [route table](crate::routes), and what a handler is given.

use super::Server;
use super::admin::Pending;
use super::connection::Activity;
use super::failure::Failure;
use super::field::Field;
use super::respond::Body;
use commands::acl::User;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response};
use serde_json::Value;
use std::sync::Arc;

/// The methods of a read. hyper leaves out the body for HEAD.
pub(crate) const READS: &[&str] = &["GET", "HEAD"];

/// What a handler returns.
pub(crate) type Answer = Result<Response<Body>, Failure>;
/// What stands for the placeholders of a path, in their order and still percent-encoded.
pub(crate) type Parts<'a> = [&'a str; 2];

/// A path and what can be done with it.
pub(crate) struct Route {
    /// `{name}` stands for one segment, and `{*name}` for the rest of the path.
    pub(crate) path: &'static str,
    pub(crate) operations: &'static [Operation],
}

/// One or more methods of a path that do the same.
#[derive(Clone, Copy)]
pub(crate) struct Operation {
    pub(crate) methods: &'static [&'static str],
    /// Its name in generated clients.
    pub(crate) id: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) run: Run,
    /// The command that a user must be allowed for it; those that run commands are checked there.
    pub(crate) needs: Option<&'static [u8]>,
    pub(crate) query: &'static [Field],
    pub(crate) headers: &'static [Field],
    pub(crate) body: Takes,
    /// OpenAPI's responses by status, without the errors that all have.
    pub(crate) answers: fn() -> Value,
}

/// A handler.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// For supervisors, which know no password.
    Probe(fn(&Server) -> Response<Body>),
    /// For other nodes, which prove the cluster's secret instead. It takes the connection.
    Link,
    /// For a user; it reads nothing of the request.
    Show(fn(&Server) -> Response<Body>),
    /// For a user.
    Call(for<'a> fn(Call<'a>) -> Pending<'a, Answer>),
}

/// The body of a request.
#[derive(Clone, Copy)]
pub(crate) enum Takes {
    Nothing,
    /// A JSON object with no other fields.
    Fields(&'static [Field]),
    /// What this OpenAPI request body describes; the handler reads it.
    Other(fn() -> Value),
}

/// A request of a user, on the way to its handler.
pub(crate) struct Call<'a> {
    pub(crate) server: &'a Arc<Server>,
    pub(crate) activity: &'a Arc<Activity>,
    pub(crate) correlation: &'a HeaderValue,
    pub(crate) user: &'a Arc<User>,
    pub(crate) operation: &'static Operation,
    pub(crate) parts: Parts<'a>,
    pub(crate) request: &'a mut Request<Incoming>,
}

impl Route {
    /// The parts of `path`, if it is this route's.
    pub(crate) fn matches<'a>(&self, mut path: &'a str) -> Option<Parts<'a>> {
        let mut template = self.path;
        let mut parts = Parts::default();
        for part in &mut parts {
            let Some((literal, rest)) = template.split_once('{') else { break };
            path = path.strip_prefix(literal)?;
            let end = if rest.starts_with('*') { None } else { path.find('/') };
            (*part, path) = path.split_at(end.unwrap_or(path.len()));
            template = rest.split_once('}')?.1;
        }
        (template == path).then_some(parts)
    }

    pub(crate) fn operation(&self, method: &Method) -> Option<&'static Operation> {
        self.operations.iter().find(|operation| operation.methods.contains(&method.as_str()))
    }

    /// Its methods, as `Allow` writes them.
    pub(crate) fn allow(&self) -> HeaderValue {
        let methods: Vec<_> =
            self.operations.iter().flat_map(|operation| operation.methods).copied().collect();
        HeaderValue::from_str(&methods.join(", ")).expect("methods are ASCII")
    }

    /// Whether it needs no user.
    pub(crate) fn is_exempt(&self) -> bool {
        self.operations.iter().all(|operation| matches!(operation.run, Run::Probe(_) | Run::Link))
    }
}

impl Operation {
    /// One without parameters or a body.
    pub(crate) const fn new(
        methods: &'static [&'static str],
        id: &'static str,
        summary: &'static str,
        run: Run,
        answers: fn() -> Value,
    ) -> Operation {
        Operation {
            methods,
            id,
            summary,
            run,
            needs: None,
            query: &[],
            headers: &[],
            body: Takes::Nothing,
            answers,
        }
    }

    pub(crate) const fn needs(self, command: &'static [u8]) -> Operation {
        Operation { needs: Some(command), ..self }
    }

    pub(crate) const fn query(self, query: &'static [Field]) -> Operation {
        Operation { query, ..self }
    }

    pub(crate) const fn headers(self, headers: &'static [Field]) -> Operation {
        Operation { headers, ..self }
    }

    pub(crate) const fn fields(self, fields: &'static [Field]) -> Operation {
        Operation { body: Takes::Fields(fields), ..self }
    }

    pub(crate) const fn body(self, described: fn() -> Value) -> Operation {
        Operation { body: Takes::Other(described), ..self }
    }
}
