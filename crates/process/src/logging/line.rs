//! One event as one line, with the name of the node.

use serde_json::Value;
use std::fmt::{self, Write};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// The directive `log-format`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// `TIME LEVEL [NODE] message name=value`
    Text,
    /// A JSON object.
    Json,
}

pub(super) struct Line {
    pub(super) format: Format,
    pub(super) node: String,
}

impl<S: Subscriber + for<'a> LookupSpan<'a>, N: for<'a> FormatFields<'a> + 'static> FormatEvent<S, N>
    for Line
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut out: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let level = *event.metadata().level();
        let mut time = String::new();
        SystemTime.format_time(&mut Writer::new(&mut time))?;
        if self.format == Format::Json {
            let level = level.as_str().to_ascii_lowercase();
            let node = Value::from(self.node.as_str());
            let mut fields = JsonFields(String::new());
            event.record(&mut fields);
            return writeln!(out, r#"{{"time":"{time}","level":"{level}","node":{node}{}}}"#, fields.0);
        }
        match level {
            Level::ERROR if out.has_ansi_escapes() => write!(out, "{time} \x1b[31m{level:>5}\x1b[0m")?,
            Level::WARN if out.has_ansi_escapes() => write!(out, "{time} \x1b[33m{level:>5}\x1b[0m")?,
            _ => write!(out, "{time} {level:>5}")?,
        }
        let mut text = format!(" [{}] ", self.node);
        context.format_fields(Writer::new(&mut text), event)?;
        // A client's text must not begin a line of its own.
        text.chars().try_for_each(|c| {
            if c.is_control() {
                write!(out, "{}", c.escape_default())
            } else {
                Write::write_char(&mut out, c)
            }
        })?;
        writeln!(out)
    }
}

struct JsonFields(String);

impl JsonFields {
    fn add(&mut self, field: &Field, value: impl Into<Value>) {
        let name = match field.name() {
            "node" => "peer",
            "level" => "event_level",
            "time" => "event_time",
            name => name,
        };
        self.0 += &format!(",{}:{}", Value::from(name), value.into());
    }
}

impl Visit for JsonFields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}"));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value);
    }
}
