//! Compiles and runs the manual's example of an embedded broker.

#[tokio::test]
async fn example_reads_its_record() -> Result<(), klamm::embedded::Error> {
    use klamm::client::Record;
    use klamm::embedded::{BrokerConfig, MessageBroker, SessionId};

    let broker = MessageBroker::new(BrokerConfig::default()); // in memory
    broker.start().await?;
    broker.create_topic("orders", 3, 1).await?;
    let offset = broker.produce_message("orders", 0, Record::new("2 kg of apples"), SessionId(1)).await?;
    let messages = broker.fetch_messages("orders", 0, offset, 100, SessionId(1)).await?;
    println!("Kafka clients connect to {}", broker.address().await?);

    assert_eq!(messages[0].value.as_deref(), Some(&b"2 kg of apples"[..]));
    broker.stop().await;
    Ok(())
}

#[test]
fn page_shows_this_code() {
    let page = include_str!("../../../../docs/operate/operating.md");
    let blocks: Vec<_> =
        page.split("```rust\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    assert_eq!(blocks.len(), 1);
    let source = include_str!("embedding_example.rs").replace("\n    ", "\n");
    assert!(source.contains(blocks[0]), "{}", blocks[0]);
}
