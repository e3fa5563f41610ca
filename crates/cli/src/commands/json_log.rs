//! The log as JSON: one flat object a line, with the names that the API uses.

use std::fmt::{self, Debug};
use std::time::SystemTime;

use clap::ValueEnum;
use serde_json::{Map, Value, json};
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::context::say;
use crate::error::Error;
use crate::render::words::visible_json;

/// Form of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

/// Formats a log line as `{"time":…,"level":…,"node":…,"message":…,"job":…,"task":…}`.
pub(super) struct JsonLines {
    node: String,
}

impl JsonLines {
    pub(super) fn new(node: &str) -> Self {
        Self { node: node.to_owned() }
    }

    fn line(&self, at: SystemTime, event: &Event<'_>) -> Value {
        let meta = event.metadata();
        let mut line = Map::new();
        // First, so that no field takes the place of these.
        event.record(&mut Fields(&mut line));
        line.insert("time".into(), humantime::format_rfc3339_millis(at).to_string().into());
        line.insert("level".into(), meta.level().as_str().to_lowercase().into());
        line.insert("node".into(), self.node.as_str().into());
        line.insert("target".into(), meta.target().into());
        Value::Object(line)
    }
}

impl<S, N> FormatEvent<S, N> for JsonLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut to: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        writeln!(to, "{}", visible_json(self.line(SystemTime::now(), event).to_string()))
    }
}

/// Prints the error that ends the node as the last line of its log. Returns the exit code.
pub(super) fn end(error: &Error) -> u8 {
    let time = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    let exit = error.exit();
    let line = json!({
        "time": time, "level": "error", "message": error.to_string(), "hint": error.hint(), "exit": exit
    });
    say(visible_json(line.to_string()));
    exit
}

struct Fields<'a>(&'a mut Map<String, Value>);

impl Visit for Fields<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name().into(), format!("{value:?}").into());
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name().into(), value.into());
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.0.insert(field.name().into(), value.into());
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.0.insert(field.name().into(), value.into());
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.0.insert(field.name().into(), value.into());
    }
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.0.insert(field.name().into(), value.into());
    }
}
