//! Decodes the subset of OpenTelemetry's protocol (OTLP) that clients use: gauges and sums. The Protobuf field numbers come from
//! `opentelemetry/proto/metrics/v1/metrics.proto`.

use prost::{Message, Oneof};

use super::ClientMetric;

#[derive(Message)]
struct MetricsData {
    #[prost(message, repeated, tag = "1")]
    resources: Vec<ResourceMetrics>,
}

#[derive(Message)]
struct ResourceMetrics {
    #[prost(message, repeated, tag = "2")]
    scopes: Vec<ScopeMetrics>,
}

#[derive(Message)]
struct ScopeMetrics {
    #[prost(message, repeated, tag = "2")]
    metrics: Vec<Metric>,
}

#[derive(Message)]
struct Metric {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(oneof = "Data", tags = "5, 7")]
    data: Option<Data>,
}

#[derive(Oneof)]
enum Data {
    #[prost(message, tag = "5")]
    Gauge(Points),
    #[prost(message, tag = "7")]
    Sum(Points),
}

#[derive(Message)]
struct Points {
    #[prost(message, repeated, tag = "1")]
    points: Vec<Point>,
}

#[derive(Message)]
struct Point {
    #[prost(message, repeated, tag = "7")]
    attributes: Vec<KeyValue>,
    #[prost(oneof = "Number", tags = "4, 6")]
    value: Option<Number>,
}

#[derive(Oneof)]
enum Number {
    #[prost(double, tag = "4")]
    Double(f64),
    #[prost(sfixed64, tag = "6")]
    Int(i64),
}

#[derive(Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
}

/// A data point is skipped if its name or one of its labels is longer than this, or if it has more than `LABELS_MAX` labels.
const NAME_BYTES_MAX: usize = 1000;
const LABELS_MAX: usize = 20;
/// The memory limit for one client's data points. Further data points are dropped.
const BYTES_PER_CLIENT_MAX: usize = 256 << 10;

/// Decodes up to `count_max` data points from an OTLP `MetricsData` message. Returns None if the message is malformed.
pub(super) fn read(bytes: &[u8], count_max: usize) -> Option<Vec<ClientMetric>> {
    let data = MetricsData::decode(bytes).ok()?;
    let scopes = data.resources.into_iter().flat_map(|resource| resource.scopes);
    let (mut samples, mut retained_bytes) = (Vec::new(), 0);
    for metric in scopes.flat_map(|scope| scope.metrics) {
        let Some(Data::Gauge(Points { points }) | Data::Sum(Points { points })) = metric.data else {
            continue;
        };
        if metric.name.len() > NAME_BYTES_MAX {
            continue;
        }
        for point in points {
            if samples.len() == count_max {
                return Some(samples);
            }
            let value = match point.value {
                Some(Number::Double(value)) => value,
                Some(Number::Int(value)) => value as f64,
                None => continue,
            };
            let label = |attribute: KeyValue| Some((attribute.key, attribute.value?.text?));
            let mut labels: Vec<_> = point.attributes.into_iter().filter_map(label).collect();
            let is_short = |(name, value): &(String, String)| name.len() + value.len() <= NAME_BYTES_MAX;
            if labels.len() <= LABELS_MAX && labels.iter().all(is_short) {
                // `collect` may reuse the allocation of all attributes, including the non-string ones that were filtered out.
                labels.shrink_to_fit();
                let text_bytes: usize = labels.iter().map(|(name, value)| name.len() + value.len()).sum();
                retained_bytes +=
                    size_of::<ClientMetric>() + metric.name.len() + size_of_val(&*labels) + text_bytes;
                if retained_bytes > BYTES_PER_CLIENT_MAX {
                    return Some(samples);
                }
                samples.push(ClientMetric { name: metric.name.clone(), labels, value });
            }
        }
    }
    Some(samples)
}

#[test]
fn decodes_gauges_and_sums() {
    let points = |value| {
        let topic = AnyValue { text: Some("orders".to_owned()) };
        Points {
            points: vec![Point {
                attributes: vec![KeyValue { key: "topic".to_owned(), value: Some(topic) }],
                value: Some(value),
            }],
        }
    };
    let metrics = vec![
        Metric { name: "a".to_owned(), data: Some(Data::Gauge(points(Number::Double(1.5)))) },
        Metric { name: "b".to_owned(), data: Some(Data::Sum(points(Number::Int(7)))) },
        Metric { name: "c".to_owned(), data: None },
    ];
    let data = MetricsData { resources: vec![ResourceMetrics { scopes: vec![ScopeMetrics { metrics }] }] };
    assert_eq!(read(&data.encode_to_vec(), 1).map(|some| some.len()), Some(1));
    let read = read(&data.encode_to_vec(), 9).expect("it is one");
    let decoded: Vec<_> = read.iter().map(|one| (one.name.as_str(), one.labels.len(), one.value)).collect();
    assert_eq!(decoded, [("a", 1, 1.5), ("b", 1, 7.0)]);
    assert!(super::otlp::read(b"nothing", 9).is_none());
}

#[test]
fn retained_metrics_are_bounded_in_bytes() {
    let point = |_| {
        let long = KeyValue { key: "k".repeat(999), value: Some(AnyValue { text: Some("v".to_owned()) }) };
        let attributes = (0..100).map(|_| KeyValue::default()).chain([long]).collect();
        Point { attributes, value: Some(Number::Int(1)) }
    };
    let points = Points { points: (0..500).map(point).collect() };
    let metrics = vec![Metric { name: "n".repeat(1000), data: Some(Data::Gauge(points)) }];
    let data = MetricsData { resources: vec![ResourceMetrics { scopes: vec![ScopeMetrics { metrics }] }] };
    let samples = read(&data.encode_to_vec(), 500).expect("the message is valid");
    assert!((100..=BYTES_PER_CLIENT_MAX / 2000).contains(&samples.len()), "{}", samples.len());
    assert!(samples.iter().all(|sample| sample.labels.capacity() == 1));
}
