package conformance;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** What testing/faults/worker.py describes, by Kafka's Java client. */
public final class Worker {
    private static final Duration POLL = Duration.ofSeconds(1);

    private final String target;
    private final KafkaProducer<byte[], byte[]> producer;
    private final KafkaConsumer<byte[], byte[]> consumer;

    private Worker(String addresses, String source, String target, String name) {
        this.target = target;
        Map<String, Object> writes = Map.of(
            "bootstrap.servers", addresses, "transactional.id", name, "transaction.timeout.ms", 10_000, "linger.ms", 5,
            "request.timeout.ms", 3000, "max.block.ms", 10_000);
        producer = new KafkaProducer<>(writes, new ByteArraySerializer(), new ByteArraySerializer());
        Map<String, Object> reads = Map.of(
            "bootstrap.servers", addresses, "group.id", target, "auto.offset.reset", "earliest", "enable.auto.commit", false,
            "isolation.level", "read_committed", "session.timeout.ms", 6000, "heartbeat.interval.ms", 1000);
        consumer = new KafkaConsumer<>(reads, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(source));
    }

    /** Arguments: ADDRESSES FROM TO TRANSACTIONAL_ID. */
    public static void main(String[] args) {
        Worker worker = new Worker(args[0], args[1], args[2], args[3]);
        try {
            insist(worker.producer::initTransactions);
            while (true) {
                worker.copy(worker.consumer.poll(POLL));
            }
        } catch (KafkaException fatal) {
            fatal.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    /** Repeats a step that did not end in time: it may still succeed, and nothing else may follow. */
    private static void insist(Runnable step) {
        while (true) {
            try {
                step.run();
                return;
            } catch (TimeoutException late) {
                // Again.
            }
        }
    }

    private void copy(ConsumerRecords<byte[], byte[]> records) {
        if (records.isEmpty()) {
            return;
        }
        Map<TopicPartition, Long> first = new HashMap<>();
        Map<TopicPartition, OffsetAndMetadata> next = new HashMap<>();
        for (ConsumerRecord<byte[], byte[]> record : records) {
            TopicPartition partition = new TopicPartition(record.topic(), record.partition());
            first.putIfAbsent(partition, record.offset());
            next.put(partition, new OffsetAndMetadata(record.offset() + 1));
        }
        try {
            producer.beginTransaction();
            records.forEach(record -> producer.send(new ProducerRecord<>(target, record.partition(), null, record.value())));
            producer.sendOffsetsToTransaction(next, consumer.groupMetadata());
            insist(producer::commitTransaction);
        } catch (KafkaException failed) {
            // Throws again if this producer can't go on.
            insist(producer::abortTransaction);
            first.keySet().retainAll(consumer.assignment());
            first.forEach(consumer::seek);
        }
    }
}
