//! Sends the spans of calls to an OpenTelemetry collector, if `OTEL_EXPORTER_OTLP_ENDPOINT` names one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use opentelemetry::global;
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter as Export};

/// Sends the last spans when it is dropped.
pub(super) struct Traces(SdkTracerProvider);

impl Drop for Traces {
    fn drop(&mut self) {
        if let Err(problem) = self.0.shutdown() {
            tracing::warn!(%problem, "the last spans could not be sent");
        }
    }
}

/// Begins to send spans. Must not be called within a runtime, because the exporter has threads of its own.
pub(super) fn export() -> anyhow::Result<Option<Traces>> {
    let is_set = |name: &&str| std::env::var(name).is_ok_and(|value| !value.trim().is_empty());
    let variables = ["OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"];
    if !variables.iter().any(is_set) {
        return Ok(None);
    }
    // The client for `https` takes the provider of the process. An error means that there is one.
    _ = swimring_runtime::transport::crypto::provider().install_default();
    let exporter = Reporting { exporter: SpanExporter::builder().with_http().build()?, fails: AtomicBool::new(false) };
    let attributes = std::env::var("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    let has_name = is_set(&"OTEL_SERVICE_NAME") || attributes.contains("service.name=");
    let resource = Resource::builder();
    let resource = if has_name { resource } else { resource.with_service_name("swimring") };
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource.build()).build();
    global::set_tracer_provider(provider.clone());
    Ok(Some(Traces(provider)))
}

/// Logs when spans cannot be sent, and when they can be sent again.
#[derive(Debug)]
struct Reporting {
    exporter: SpanExporter,
    fails: AtomicBool,
}

impl Export for Reporting {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let sent = self.exporter.export(batch).await;
        match (&sent, self.fails.swap(sent.is_err(), Ordering::Relaxed)) {
            (Err(problem), false) => {
                tracing::warn!(%problem, "the OpenTelemetry collector does not get the spans: check its address and its certificate")
            }
            (Ok(()), true) => tracing::info!("the OpenTelemetry collector gets the spans again"),
            _ => {}
        }
        sent
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
