//! Tests of the schema registry in real brokers: its listeners, its permissions, and its state across failures.

mod access;
mod cluster;
mod disconnects;
mod http;
mod listeners;

use std::fs;

use klamm::{
    Env,
    client::{Client, Login, Options},
};
use klamm_testing::{Broker, Launched, TempDir};
use serde_json::{Value, json};

use crate::common::{serve, stores::LIMIT};

/// Returns a request body with an Avro record that has a field for each name. All such schemas are compatible.
fn schema(fields: &[&str]) -> Value {
    let fields: Vec<_> =
        fields.iter().map(|name| json!({"name": name, "type": "int", "default": 0})).collect();
    json!({"schema": json!({"type": "record", "name": "Order", "fields": fields}).to_string()})
}

/// A temporary directory with the data directory and the log of each broker, by broker id.
struct Site(TempDir);

impl Site {
    fn new() -> Self {
        Self(TempDir::new())
    }

    /// Returns the log of a broker's last start.
    fn log(&self, id: usize) -> String {
        fs::read_to_string(self.0.file(&format!("log-{id}"))).unwrap_or_default()
    }

    /// Spawns a broker. `listener` is the flag that receives the registry's address, such as `--http`.
    fn launch(&self, id: usize, listener: &str, flags: &[&str]) -> Launched {
        serve()
            .http(listener)
            .set([format!("node.id={id}")])
            .args(flags)
            .data(self.0.file(&format!("data-{id}")))
            .new_log(self.0.file(&format!("log-{id}")))
            .launch()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            (1..=3).for_each(|id| eprintln!("broker {id}:\n{}", self.log(id)));
        }
    }
}

/// Calls the registry through a broker's Kafka listener. A null `body` means no body.
fn call_by_kafka(
    broker: &Broker,
    login: Option<(&str, &str)>,
    (method, target): (&str, &str),
    body: &Value,
) -> klamm::client::Result<(u16, Value)> {
    let login = login.map(|(user, password)| Login {
        user: user.to_owned(),
        password: password.to_owned(),
        mechanism: None,
    });
    let (bootstrap, client_id) = (vec![broker.address.clone()], "billing".to_owned());
    let options = Options { bootstrap, client_id, login, timeout: LIMIT, ..Options::default() };
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let response = runtime
        .block_on(async { Client::new(Env::os(), options).call_registry(method, target, body.into()).await });
    let (status, body) = response?.expect("the broker has a registry");
    Ok((status, serde_json::from_slice(&body).unwrap()))
}
