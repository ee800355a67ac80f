//! Stands in for a payment service. Like a real one, it charges once for each idempotency key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

#[derive(Clone, Default)]
pub(crate) struct Payments {
    /// The idempotency key of each request, by trip.
    pub(crate) requests: Arc<Mutex<BTreeMap<String, Vec<String>>>>,
}

impl Payments {
    /// Returns a receipt.
    pub(crate) async fn charge(&self, idempotency_key: &str, trip: &[u8], cents: u32) -> Result<String, &'static str> {
        let trip = String::from_utf8_lossy(trip).into_owned();
        self.requests.lock().map_err(|_| "the service is down")?.entry(trip).or_default().push(idempotency_key.into());
        tokio::time::sleep(Duration::from_millis(300)).await;
        Ok(format!("{cents} cents, {idempotency_key}"))
    }
}
