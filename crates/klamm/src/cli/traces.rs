//! Exports a span for each request to a collector, with OTLP over HTTP. It needs the feature `traces`.

use std::{sync::OnceLock, thread, time::Duration};

use klamm_http_client::ProxySettings;
use klamm_tls::{Connector, Trust};
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig as _, WithHttpConfig as _};
use opentelemetry_sdk::{Resource, trace::SdkTracerProvider};
use tracing_subscriber::{Layer, Registry, filter::filter_fn};

static PROVIDER: OnceLock<SdkTracerProvider> = OnceLock::new();

/// The exporter for a collector's address can't be created.
#[derive(Debug, thiserror::Error)]
#[error("{endpoint}: {error}")]
pub(super) struct ExporterError {
    endpoint: String,
    error: ExporterBuildError,
}

/// The library's own client would need a default provider of cryptography, and root certificates even for plain HTTP.
fn http_client() -> Result<reqwest::blocking::Client, klamm_http_client::Error> {
    let names = ["OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "OTEL_EXPORTER_OTLP_TIMEOUT"];
    let timeout_ms = names.into_iter().find_map(|name| std::env::var(name).ok()?.parse().ok());
    let builder =
        klamm_http_client::builder(&Connector::new(Trust::System, None)?, ProxySettings::from_env());
    let builder = reqwest::blocking::ClientBuilder::from(builder)
        .timeout(Duration::from_millis(timeout_ms.unwrap_or(10_000)));
    // A blocking client can't be built on a thread of the runtime.
    Ok(thread::scope(|scope| scope.spawn(|| builder.build()).join())
        .expect("building a client does not panic")?)
}

/// Returns a layer that sends spans to the collector at `endpoint`, such as `http://localhost:4318`. OpenTelemetry's own variables
/// (`OTEL_…`) configure the rest, such as the sampling rate.
///
/// # Errors
/// Fails if `endpoint` is not a valid collector address.
pub(super) fn layer(endpoint: &str) -> Result<impl Layer<Registry> + Send + Sync + use<>, ExporterError> {
    let endpoint = format!("{}/v1/traces", endpoint.trim_end_matches('/'));
    let exporter = http_client()
        .map_err(|error| ExporterBuildError::InternalFailure(error.to_string()))
        .and_then(|client| {
            SpanExporter::builder().with_http().with_http_client(client).with_endpoint(&endpoint).build()
        });
    let exporter = exporter.map_err(|error| ExporterError { endpoint, error })?;
    let mut resource = Resource::builder();
    if std::env::var_os("OTEL_SERVICE_NAME").is_none() {
        resource = resource.with_service_name("klamm");
    }
    let provider =
        SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource.build()).build();
    let tracer = PROVIDER.get_or_init(|| provider).tracer("klamm");
    let only_klamm_spans = filter_fn(|metadata| metadata.is_span() && metadata.target().starts_with("klamm"));
    Ok(tracing_opentelemetry::layer()
        .with_tracer(tracer)
        .with_location(false)
        .with_threads(false)
        .with_filter(only_klamm_spans))
}

/// Sends the remaining spans, and shuts the exporter down.
pub(super) fn shutdown() {
    if let Some(provider) = PROVIDER.get() {
        // The process is exiting, so an error can't be reported.
        let _ = provider.shutdown();
    }
}
