//! Adds the log lines of nodes to the trace.

use super::Trace;
use dfs_transport::world::Scope;
use std::cell::RefCell;
use std::fmt::{self, Write as _};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::LookupSpan;

thread_local! {
    static CURRENT: RefCell<Option<Trace>> = const { RefCell::new(None) };
}

impl Trace {
    /// From now on, adds the log lines of the current thread to this trace.
    pub fn capture_log_lines(&self) {
        CURRENT.set(Some(self.clone()));
    }
}

/// A `tracing` layer that writes events to the trace of the current thread.
///
/// The actor's name comes from the enclosing span: `actor{name}` for the actor's own work, or
/// `serve{actor}` for a request. The node's name comes from the running task's scope.
#[derive(Clone, Copy, Debug)]
pub struct LogLayer;

impl LogLayer {
    /// Returns the layer for log lines of this project's crates. Lines below `level` are ignored.
    pub fn layer<S: Subscriber + for<'s> LookupSpan<'s>>(level: LevelFilter) -> impl Layer<S> {
        LogLayer.with_filter(Targets::new().with_target("dfs_", level))
    }
}

/// The name of the actor that a `tracing` span belongs to.
struct ActorName(String);

impl<S: Subscriber + for<'s> LookupSpan<'s>> Layer<S> for LogLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        // An `actor` span has the actor's name in the field `name`, and other spans have it in
        // `actor`.
        let field_name = if attributes.metadata().name() == "actor" { "name" } else { "actor" };
        let mut actor = FieldValue { name: field_name, value: None };
        attributes.record(&mut actor);

        if let (Some(name), Some(span)) = (actor.value, context.span(id)) {
            span.extensions_mut().insert(ActorName(name));
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let Some(trace) = CURRENT.with_borrow(Clone::clone) else { return };

        // Label the line with the innermost actor, or else with the last part of the module path.
        let mut spans = context.event_scope(event).into_iter().flatten();
        let actor = spans
            .find_map(|span| span.extensions().get::<ActorName>().map(|actor| actor.0.clone()));
        let metadata = event.metadata();
        let kind = actor.unwrap_or_else(|| {
            metadata.target().rsplit("::").next().unwrap_or_default().to_owned()
        });

        let mut text =
            EventText { level: metadata.level().as_str().to_lowercase(), ..EventText::default() };
        event.record(&mut text);
        let scope = Scope::current();
        trace.add_log_line(super::node_name(scope.as_ref()), &kind, &text.to_string());
    }
}

/// Extracts the value of one field of a log event or span.
struct FieldValue {
    name: &'static str,
    value: Option<String>,
}

impl Visit for FieldValue {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == self.name {
            self.value = Some(format!("{value:?}"));
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == self.name {
            self.value = Some(value.to_owned());
        }
    }
}

/// Collects the fields of a log event as text.
#[derive(Default)]
struct EventText {
    level: String,
    message: String,
    fields: String,
}

impl Visit for EventText {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}

impl fmt::Display for EventText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}{}", self.level, self.message, self.fields)
    }
}
