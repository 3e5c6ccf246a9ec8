//! Reads a request's JSON body and query by their [fields](crate::field), and refuses any other by name.

use super::failure::Failure;
use super::field::{Field, Kind};
use super::ignored::Ignored;
use super::ttl::{self, Ttl};
use super::value;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use net::percent;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;

const JSON_WHITE_SPACE: &[u8] = b" \t\r\n";

/// Most members of an object, or elements of a list, that are looked at. No field takes as many.
const MEMBERS_MAX: usize = 2_048;
/// Whole numbers below this are exact as doubles.
const EXACT_MAX: f64 = (1u64 << 53) as f64;

/// The checked fields of a request, or of an object in it. Scalars have the form of a command's argument.
#[derive(Default)]
pub(crate) struct Input {
    /// A list has an entry for each element.
    scalars: Vec<(&'static str, Vec<u8>)>,
    /// The objects of its [`Kind::OneOf`], each with its `op`.
    pub(crate) objects: Vec<(&'static str, Input)>,
    /// Milliseconds to live; `None` if absent or 0.
    pub(crate) ttl_ms: Option<u64>,
    /// Whether a TTL was given, be it 0.
    pub(crate) has_ttl: bool,
    /// Names the TTLs that another one overrode, and headers that were ignored.
    pub(crate) warning: Option<String>,
}

impl Input {
    /// Reads a body with these fields, and a query with these parameters. An empty or blank body has no fields.
    /// Only a write has `headers` that count.
    pub(crate) fn read(
        body: &[u8],
        fields: &[Field],
        query: &str,
        parameters: &[Field],
        headers: Option<&HeaderMap>,
    ) -> Result<Input, Failure> {
        let body = value::as_utf8(body)?;
        let members = match body.iter().find(|byte| !JSON_WHITE_SPACE.contains(byte)) {
            None => Members::default(),
            Some(b'{') => serde_json::from_slice(&body)
                .map_err(|error| Failure::bad_request(format!("the body is not valid JSON: {error}")))?,
            Some(_) => return Err(Failure::bad_request("the body must be a JSON object")),
        };
        let mut reader = Reader::default();
        reader.object("", &members, fields)?;
        reader.query(query, parameters)?;
        if let Some(headers) = headers {
            let takes_ttl = parameters.iter().any(|field| matches!(field.kind, Kind::Ttl));
            if takes_ttl {
                reader.ttl.offer_header(headers)?;
            }
            reader.ignored.add_headers(headers, takes_ttl);
        }
        reader.finish()
    }

    /// Checks the JSON of one optional field, and gives its value or the elements of its list.
    pub(crate) fn values_of(field: &Field, json: Option<&RawValue>) -> Result<Vec<Vec<u8>>, Failure> {
        let mut reader = Reader::default();
        if let Some(json) = json.map(RawValue::get).filter(|json| *json != "null") {
            reader.value(field.name, field.name, field.kind, json)?;
        }
        Ok(reader.input.take_all(field))
    }

    /// Takes the value of an optional field.
    pub(crate) fn take(&mut self, field: &Field) -> Option<Vec<u8>> {
        let at = self.scalars.iter().position(|(name, _)| *name == field.name)?;
        Some(self.scalars.remove(at).1)
    }

    /// Takes the value of a required field.
    pub(crate) fn require(&mut self, field: &Field) -> Vec<u8> {
        self.take(field).expect("required fields were checked")
    }

    /// Takes the elements of a list.
    pub(crate) fn take_all(&mut self, field: &Field) -> Vec<Vec<u8>> {
        self.scalars.extract_if(.., |(name, _)| *name == field.name).map(|(_, value)| value).collect()
    }
}

#[derive(Default)]
struct Reader {
    input: Input,
    ttl: Ttl,
    ignored: Ignored,
}

impl Reader {
    fn finish(self) -> Result<Input, Failure> {
        let has_ttl = self.ttl.is_given();
        let (ttl_ms, warning) = self.ttl.finish()?;
        Ok(Input { ttl_ms, has_ttl, warning: self.ignored.warning(warning), ..self.input })
    }

    /// `path` leads to the object, for messages.
    fn object(&mut self, path: &str, members: &Members<'_>, fields: &[Field]) -> Result<(), Failure> {
        for (at, (name, raw)) in members.0.iter().enumerate() {
            let path = format!("{path}{}", ttl::shown(name));
            let field = find(fields, name).ok_or_else(|| unknown("field", &path, fields))?;
            if members.0[..at].iter().any(|(earlier, _)| earlier == name) {
                return Err(Failure::bad_request(format!("the field \"{path}\" is given twice")));
            }
            match field.kind {
                Kind::Ttl => self.ttl.offer_valid(name, raw.get())?,
                _ if raw.get() == "null" && !field.is_required => {}
                kind => self.value(&path, field.name, kind, raw.get())?,
            }
        }
        match fields.iter().find(|it| it.is_required && members.0.iter().all(|(name, _)| name != it.name)) {
            Some(field) => {
                Err(Failure::bad_request(format!("the field \"{path}{}\" is missing", field.name)))
            }
            None => Ok(()),
        }
    }

    fn value(&mut self, path: &str, name: &'static str, kind: Kind, json: &str) -> Result<(), Failure> {
        let wrong = || Failure::bad_request(format!("the field \"{path}\" must be {}", kind.expected()));
        match kind {
            Kind::List(element, min, max) => {
                let list = Members::of(json, '[').filter(|list| (min..=max).contains(&list.0.len()));
                for (at, (_, raw)) in list.ok_or_else(wrong)?.0.iter().enumerate() {
                    self.value(&format!("{path}[{at}]"), name, *element, raw.get())?;
                }
            }
            Kind::OneOf(shapes) => {
                let mut members = Members::of(json, '{').ok_or_else(wrong)?;
                let at = members.0.iter().position(|(name, _)| name == "op").ok_or_else(wrong)?;
                let op = string(members.0.remove(at).1.get()).ok_or_else(wrong)?;
                let (op, fields) = shapes.iter().find(|(name, _)| *name == op).ok_or_else(wrong)?;
                let mut reader = Reader::default();
                reader.object(&format!("{path}."), &members, fields)?;
                self.input.objects.push((op, reader.finish()?));
            }
            _ => self.input.scalars.push((name, from_json(kind, json).ok_or_else(wrong)?)),
        }
        Ok(())
    }

    fn query(&mut self, query: &str, fields: &[Field]) -> Result<(), Failure> {
        let mut seen = Vec::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, text) = pair.split_once('=').unwrap_or((pair, ""));
            let name = ttl::shown(&String::from_utf8_lossy(&form_decode(name)?));
            let bytes = form_decode(text)?;
            let field = find(fields, &name).ok_or_else(|| unknown("parameter", &name, fields))?;
            let refused = |why: String| Failure::bad_request(format!("the parameter \"{name}\" {why}"));
            let (kind, max) = match field.kind {
                Kind::List(element, _, max) => (*element, max),
                kind => (kind, 1),
            };
            if seen.iter().filter(|earlier| **earlier == field.name).count() == max {
                return Err(refused(format!("is given too often: the limit is {max}")));
            }
            seen.push(field.name);
            if matches!(kind, Kind::Ttl) {
                self.ttl.offer_valid(&name, &String::from_utf8_lossy(&bytes))?;
            } else {
                let value =
                    checked(kind, bytes).ok_or_else(|| refused(format!("must be {}", kind.expected())))?;
                self.input.scalars.push((field.name, value));
            }
        }
        match fields.iter().find(|field| field.is_required && !seen.contains(&field.name)) {
            Some(field) => Err(Failure::bad_request(format!("the parameter \"{}\" is missing", field.name))),
            None => Ok(()),
        }
    }
}

fn find<'a>(fields: &'a [Field], name: &str) -> Option<&'a Field> {
    let ttl = || fields.iter().find(|field| matches!(field.kind, Kind::Ttl) && ttl::is_name(name));
    fields.iter().find(|field| field.name == name).or_else(ttl)
}

fn unknown(what: &str, name: &str, fields: &[Field]) -> Failure {
    let known: Vec<_> = fields.iter().map(|field| field.name).collect();
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    Failure::bad_request(format!("unknown {what} \"{name}\": expected {known}"))
}

/// Decodes a part of a query as forms and `URLSearchParams` write it: `+` is a blank.
fn form_decode(text: &str) -> Result<Vec<u8>, Failure> {
    let refused = |_| Failure::bad_request("the query has a % without two hex digits after it");
    Ok(percent::decode(&text.replace('+', " ")).map_err(refused)?.into_owned())
}

fn string(json: &str) -> Option<String> {
    serde_json::from_str(json).ok()
}

/// A scalar from its JSON text, if it is of this kind.
fn from_json(kind: Kind, json: &str) -> Option<Vec<u8>> {
    match kind {
        Kind::Json => Some(json.into()),
        Kind::Boolean | Kind::Integer(..) => checked(kind, json.into()),
        Kind::Amount(max, _) if !json.starts_with('"') => from_json(Kind::Integer(0, max), json),
        Kind::Bytes(..) if json.starts_with('{') => match &Members::of(json, '{')?.0[..] {
            [(name, raw)] if name == "base64" => checked(kind, STANDARD.decode(string(raw.get())?).ok()?),
            _ => None,
        },
        _ => checked(kind, string(json)?.into_bytes()),
    }
}

/// A scalar from its bytes, if they are of this kind.
fn checked(kind: Kind, bytes: Vec<u8>) -> Option<Vec<u8>> {
    match (kind, std::str::from_utf8(&bytes)) {
        (Kind::Bytes(min, max), _) => (min..=max).contains(&bytes.len()).then_some(bytes),
        (Kind::Boolean, Ok("true" | "false")) => Some(bytes),
        (Kind::Word(words), Ok(text)) => {
            words().into_iter().find(|word| word.eq_ignore_ascii_case(text)).map(Vec::from)
        }
        (Kind::Text(form) | Kind::Amount(_, form), Ok(text)) => (form.parse)(text).map(String::into_bytes),
        (Kind::Integer(min, max), Ok(text)) => {
            // JSON does not tell 60 from 60.0 or 6e1.
            let whole = || text.parse::<f64>().ok().filter(|it| it.fract() == 0.0 && it.abs() < EXACT_MAX);
            let number = text.parse().ok().or_else(|| whole().map(|number| number as i64))?;
            (min..=max).contains(&number).then(|| number.to_string().into_bytes())
        }
        _ => None,
    }
}

/// The members of an object in their order, repeated ones too, or the elements of a list, without names.
#[derive(Default)]
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'a> Members<'a> {
    fn of(json: &'a str, opening: char) -> Option<Members<'a>> {
        json.starts_with(opening).then(|| serde_json::from_str(json).ok())?
    }

    fn push<E: Error>(&mut self, name: String, value: &'a RawValue) -> Result<(), E> {
        if self.0.len() == MEMBERS_MAX {
            return Err(E::custom(format!("more than {MEMBERS_MAX} fields")));
        }
        self.0.push((name, value));
        Ok(())
    }
}

impl<'a> Deserialize<'a> for Members<'a> {
    fn deserialize<D: Deserializer<'a>>(input: D) -> Result<Members<'a>, D::Error> {
        input.deserialize_any(Members::default())
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Members<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or a list")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut members: M) -> Result<Members<'a>, M::Error> {
        while let Some((name, value)) = members.next_entry()? {
            self.push(name, value)?;
        }
        Ok(self)
    }

    fn visit_seq<S: SeqAccess<'a>>(mut self, mut elements: S) -> Result<Members<'a>, S::Error> {
        while let Some(element) = elements.next_element()? {
            self.push(String::new(), element)?;
        }
        Ok(self)
    }
}
