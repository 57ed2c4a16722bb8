//! Converts audit events to the Open Cybersecurity Schema Framework (OCSF) 1.3. This module does no I/O.
//!
//! Logins and logouts have the class Authentication, and all other events API Activity. The fields of the log line are in `unmapped`.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
};

use klamm_model::BrokerId;
use serde_json::{Map, Value, json};
use tracing::field::{DebugValue, DisplayValue};

const CLASS_AUTHENTICATION: u32 = 3002;
const CLASS_API_ACTIVITY: u32 = 6003;
/// OCSF's activity id "Other", for an event that matches none of the activities of its class.
const ACTIVITY_OTHER: u32 = 99;
/// The log fields whose value is a resource's name. The field's name is the resource's type.
const RESOURCE_FIELDS: [&str; 6] = ["topic", "group", "subject", "role", "mirror", "transactional_id"];

/// The kind of an audit event, which determines its OCSF class, activity and status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Login,
    FailedLogin,
    Logout,
    Change,
    Denial,
    /// A request for a change, whose outcome is not known yet.
    Request,
    /// A count of repeated or omitted events that were not recorded individually.
    Count,
}

/// An audit event, with the message and the fields of its log line.
pub(crate) struct Event {
    pub(crate) kind: Kind,
    pub(crate) message: &'static str,
    pub(crate) fields: Map<String, Value>,
}

impl Event {
    /// Converts the event to OCSF JSON. `uid` is unique per event, so consumers can tell a duplicate record from a repeated event.
    pub(crate) fn to_ocsf(&self, broker: BrokerId, time_ms: i64, uid: &str) -> Value {
        let (class, activity, (status_id, status)) = match self.kind {
            Kind::Login => (CLASS_AUTHENTICATION, 1, (1, "Success")),
            Kind::FailedLogin => (CLASS_AUTHENTICATION, 1, (2, "Failure")),
            Kind::Logout => (CLASS_AUTHENTICATION, 2, (1, "Success")),
            Kind::Change => (CLASS_API_ACTIVITY, ACTIVITY_OTHER, (1, "Success")),
            Kind::Denial => (CLASS_API_ACTIVITY, ACTIVITY_OTHER, (2, "Failure")),
            Kind::Request | Kind::Count => (CLASS_API_ACTIVITY, ACTIVITY_OTHER, (0, "Unknown")),
        };
        let mut event = json!({
            "category_uid": class / 1000,
            "class_uid": class,
            "activity_id": activity,
            "type_uid": class * 100 + activity,
            "severity_id": if status_id == 2 { 2 } else { 1 },
            "status_id": status_id,
            "status": status,
            "time": time_ms,
            "message": self.message,
            "metadata": {
                "version": "1.3.0",
                "uid": uid,
                "product": {"name": "Klamm", "vendor_name": "Klamm", "version": env!("CARGO_PKG_VERSION")},
            },
            "dst_endpoint": {"uid": broker.to_string()},
            "unmapped": self.fields,
        });
        if let Some(user) = self.user() {
            event["actor"] = json!({"user": {"name": user}});
        }
        if let Some(endpoint) = self.source_endpoint() {
            event["src_endpoint"] = endpoint;
        }
        if class == CLASS_AUTHENTICATION {
            event["user"] = self.user().map_or_else(|| json!({"type_id": 0}), |user| json!({"name": user}));
        } else {
            event["activity_name"] = self.message.into();
            event["api"] = json!({"operation": self.text("api").unwrap_or(self.message)});
        }
        let resources = self.resources();
        if !resources.is_empty() {
            event["resources"] = resources.into();
        }
        if let Some(count) = self.fields.get("count") {
            event["count"] = count.clone();
        }
        event
    }

    fn text(&self, field: &str) -> Option<&str> {
        self.fields.get(field)?.as_str()
    }

    fn user(&self) -> Option<&str> {
        let principal = match self.kind {
            Kind::FailedLogin => return self.text("user"),
            Kind::Count => self.text("source").filter(|source| source.starts_with("User:"))?,
            _ => self.text("principal")?,
        };
        Some(principal.strip_prefix("User:").unwrap_or(principal))
    }

    /// Returns the client's address as OCSF's `src_endpoint`. Port 0 means that the port is unknown, and is omitted.
    fn source_endpoint(&self) -> Option<Value> {
        let text = self.text(if self.kind == Kind::Count { "source" } else { "address" })?;
        let address =
            text.parse().or_else(|_| text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 0))).ok()?;
        let ip = address.ip().to_canonical().to_string();
        Some(if address.port() == 0 { json!({"ip": ip}) } else { json!({"ip": ip, "port": address.port()}) })
    }

    fn resources(&self) -> Vec<Value> {
        let named = RESOURCE_FIELDS.into_iter().filter_map(|kind| Some((kind, self.text(kind)?)));
        let user = self.text("user").filter(|_| self.kind == Kind::Change).map(|name| ("user", name));
        // A denial has `topic:orders` in one field, and a changed ACL has the type and the name in two.
        let of_acl = self.text("resource").map(|resource| {
            resource.split_once(':').unwrap_or((resource, self.text("name").unwrap_or(resource)))
        });
        let resources = named.chain(user).chain(of_acl);
        resources.map(|(kind, name)| json!({"type": kind.to_lowercase(), "name": name})).collect()
    }
}

/// Converts the value of a log field to JSON. Null means that the log line omits the field.
pub(crate) trait JsonLogField {
    fn to_json(&self) -> Value;
}

macro_rules! plain_fields {
    ($($type:ty),*) => {$(
        impl JsonLogField for $type {
            fn to_json(&self) -> Value {
                json!(self)
            }
        }
    )*};
}
plain_fields!(str, String, bool, i16, i32, i64, u64, usize);

impl<T: JsonLogField + ?Sized> JsonLogField for &T {
    fn to_json(&self) -> Value {
        (**self).to_json()
    }
}

impl<T: JsonLogField> JsonLogField for Option<T> {
    fn to_json(&self) -> Value {
        self.as_ref().map_or(Value::Null, JsonLogField::to_json)
    }
}

impl<T: fmt::Display> JsonLogField for DisplayValue<T> {
    fn to_json(&self) -> Value {
        self.to_string().into()
    }
}

impl<T: fmt::Debug> JsonLogField for DebugValue<T> {
    fn to_json(&self) -> Value {
        format!("{self:?}").into()
    }
}

#[cfg(test)]
#[test]
fn denial_names_user_address_and_resource() {
    let fields = json!({"principal": "User:a:b", "address": "[::ffff:10.0.0.7]:5", "resource": "topic:t", "api": "Fetch"});
    let Value::Object(fields) = fields else { unreachable!() };
    let event = Event { kind: Kind::Denial, message: "access denied", fields }.to_ocsf(3, 1000, "u");
    assert_eq!((&event["type_uid"], &event["status"]), (&json!(600_399), &json!("Failure")));
    assert_eq!(event["actor"], json!({"user": {"name": "a:b"}}));
    assert_eq!(event["src_endpoint"], json!({"ip": "10.0.0.7", "port": 5}));
    assert_eq!(event["resources"], json!([{"type": "topic", "name": "t"}]));
    assert_eq!(event["api"]["operation"], "Fetch");
}
