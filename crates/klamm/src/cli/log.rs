//! The log of `klamm serve`, on standard error, as text for people or as JSON. Text from a client can't forge a line or a field, and can't
//! color a terminal: `line` escapes control characters, and `fields` quotes values.

mod fields;
mod line;

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    io::Write,
    panic::{self, PanicHookInfo},
    sync::OnceLock,
};

use klamm_node::Config;
use tracing::Dispatch;
use tracing_subscriber::{
    EnvFilter, Layer, Registry,
    fmt::layer,
    layer::{Layered, SubscriberExt as _},
    reload,
};

use self::{fields::TextFieldFormatter, line::EscapingWriter};

/// Returns true if the log format is JSON.
pub(super) fn is_json(config: &Config) -> bool {
    config.klamm_log_format == "json"
}

/// The handle with which this process's log filter is changed at run time.
static FILTER: OnceLock<reload::Handle<EnvFilter, TracedRegistry>> = OnceLock::new();

/// The subscriber below the log layer: the registry with the optional trace exporter.
type TracedRegistry = Layered<OptionalTraceLayer, Registry>;
type OptionalTraceLayer = Option<Box<dyn Layer<Registry> + Send + Sync>>;

/// The traces that `klamm.traces` configures can't be sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum TracesError {
    #[cfg(feature = "traces")]
    #[error("klamm.traces: {0}")]
    Exporter(#[from] super::traces::ExporterError),
    #[cfg(not(feature = "traces"))]
    #[error(
        "klamm.traces: this binary can't send traces; build one with cargo build --release --features traces"
    )]
    NotBuiltIn,
}

/// Replaces the log filter with this value of `klamm.log`.
pub(super) fn set_filter(klamm_log: &str) {
    if let Some(handle) = FILTER.get() {
        // Reloading fails only if the subscriber has been dropped.
        let _ = handle.reload(filter(klamm_log));
    }
}

/// Starts this process's log and its trace export. Panics are logged too.
///
/// # Errors
/// Fails if traces are configured that this binary can't send.
pub(super) fn start(config: &Config) -> Result<(), TracesError> {
    let log = log(config, traces(&config.klamm_traces)?, std::io::stderr);
    tracing::dispatcher::set_global_default(log).expect("a process starts its log once");
    panic::set_hook(Box::new(log_panic));
    Ok(())
}

fn traces(endpoint: &str) -> Result<OptionalTraceLayer, TracesError> {
    if endpoint.is_empty() {
        return Ok(None);
    }
    #[cfg(feature = "traces")]
    return Ok(Some(super::traces::layer(endpoint)?.boxed()));
    #[cfg(not(feature = "traces"))]
    return Err(TracesError::NotBuiltIn);
}

fn log<W: Write + 'static>(
    config: &Config,
    traces: OptionalTraceLayer,
    out: impl Fn() -> W + Send + Sync + 'static,
) -> Dispatch {
    let (filter, handle) = reload::Layer::new(filter(&config.klamm_log));
    // A process has only one log, so the first handle stays.
    let _ = FILTER.set(handle);
    // A line that can't be written is dropped. Otherwise the library would report the error on standard error too, and panic.
    let lines =
        layer().with_ansi(false).with_writer(move || EscapingWriter(out())).log_internal_errors(false);
    let lines = match is_json(config) {
        true => lines.json().flatten_event(true).with_current_span(false).with_span_list(false).boxed(),
        false => lines.fmt_fields(TextFieldFormatter).boxed(),
    };
    Registry::default().with(traces).with(lines.with_filter(filter)).into()
}

fn filter(klamm_log: &str) -> EnvFilter {
    // The Raft and Delta Lake libraries log routine steps at a visible level, so they are off unless `klamm.log` names them.
    EnvFilter::try_new(format!("openraft=off,aws_=off,deltalake=off,buoyant_kernel=off,{klamm_log}"))
        .unwrap_or_default()
}

fn log_panic(info: &PanicHookInfo<'_>) {
    let backtrace = Backtrace::capture();
    let backtrace = (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string());
    let place = info.location().map(ToString::to_string);
    tracing::error!(
        panic = info.payload_as_str(),
        place,
        backtrace,
        "a task panicked; please report this bug"
    );
}

#[cfg(test)]
mod tests {
    use std::{fs::File, io::Read as _};

    use klamm_testing::TempDir;

    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test reads what it wrote")]
    fn logs_a_panic_as_one_line() {
        let folder = TempDir::new();
        let path = folder.file("log");
        let file = File::create(&path).unwrap();
        let log = log(&Config::default(), None, move || file.try_clone().unwrap());
        let hook = panic::take_hook();
        panic::set_hook(Box::new(log_panic));
        tracing::dispatcher::with_default(&log, || {
            panic::catch_unwind(|| panic!("no such group: {}", "a\n\x1b[31mb")).unwrap_err();
        });
        panic::set_hook(hook);
        let mut logged = String::new();
        File::open(path).unwrap().read_to_string(&mut logged).unwrap();
        let line = "ERROR klamm::cli::log: a task panicked; please report this bug \
                    panic=\"no such group: a\\n\\u001b[31mb\" place=crates/klamm/src/cli/log.rs:";
        assert!(logged.contains(line) && logged.lines().count() == 1, "{logged}");
    }
}
