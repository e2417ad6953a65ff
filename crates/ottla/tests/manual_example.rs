use ottla_client::{Kafka, Record};
use ottla_server::{Rule, Server};

#[tokio::test]
async fn a_lost_acknowledgement_makes_no_duplicate() -> Result<(), Box<dyn std::error::Error>> {
    let broker = Server::builder().temporary().faults(true).start().await?;
    let lost = broker.faults().add_rule(Rule::drop_after().request("Produce").count(1))?;

    let kafka = Kafka::builder(broker.bootstrap().split(',')).allow_auto_create_topics(true).build()?;
    let producer = kafka.producer().build()?;
    producer.send(Record::new("orders").value("one tea")).await?;
    let next = producer.send(Record::new("orders").value("one cake")).await?;

    assert_eq!(next.offset, Some(1));
    assert_eq!(broker.faults().rule(lost.id)?.hits, 1);
    Ok(())
}
