package conformance;

import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.LongSerializer;

/** What testing/faults/companion.py describes, by Kafka's Java client. */
public final class Companion {
    private static final int PENDING_MAX = 500;
    private static final Duration POLL = Duration.ofMillis(100);

    private final String addresses;
    private final String topic;
    private final long[] sent;
    private final AtomicLong acked = new AtomicLong();
    private final BitSet[] read;
    private volatile boolean ending;

    private Companion(String addresses, String topic, int partitions) {
        this.addresses = addresses;
        this.topic = topic;
        this.sent = new long[partitions];
        this.read = Stream.generate(BitSet::new).limit(partitions).toArray(BitSet[]::new);
    }

    /** Arguments: ADDRESSES TOPIC PARTITIONS RATE HEALED_S. */
    public static void main(String[] args) throws Exception {
        Companion companion = new Companion(args[0], args[1], Integer.parseInt(args[2]));
        new Thread(companion::listen).start();
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", companion.addresses))) {
            NewTopic wanted = new NewTopic(companion.topic, Optional.of(companion.sent.length), Optional.empty());
            admin.createTopics(List.of(wanted)).all().get();
        }
        System.out.println("{\"load\": 0}");
        new Thread(companion::consume).start();
        new Thread(companion::consume).start();
        companion.produce(Integer.parseInt(args[3]));
        companion.settle(Duration.ofSeconds(Integer.parseInt(args[4])));
        System.out.println("{\"load\": " + companion.acked + "}\n{\"load\": \"done\"}");
        Runtime.getRuntime().halt(0);
    }

    private void listen() {
        try (BufferedReader input = new BufferedReader(new InputStreamReader(System.in))) {
            while (input.readLine() != null) {
                ending = true;
            }
        } catch (IOException gone) {
            // As its end.
        }
        Runtime.getRuntime().halt(0);
    }

    private static void refuse(String what) {
        var event = new ObjectMapper().createObjectNode().put("event", "refused").put("what", "Java: " + what);
        System.out.println(event);
    }

    private void produce(int rate) throws InterruptedException {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", addresses, "enable.idempotence", true, "acks", "all", "linger.ms", 5,
            "request.timeout.ms", 3000, "delivery.timeout.ms", 3_600_000, "max.block.ms", 3_600_000);
        var producer = new KafkaProducer<>(config, new LongSerializer(), new LongSerializer());
        for (int at = 0; !ending; at++) {
            while (total() - acked.get() >= PENDING_MAX && !ending) {
                Thread.sleep(10);
            }
            send(producer, at % sent.length);
            Thread.sleep(1000 / rate);
        }
        producer.flush();
    }

    private void send(KafkaProducer<Long, Long> producer, int part) {
        long number = sent[part]++;
        producer.send(new ProducerRecord<>(topic, part, null, number), (metadata, error) -> {
            if (error != null) {
                refuse("partition " + part + ": record " + number + " was given up: " + error);
            } else if (metadata.hasOffset() && metadata.offset() != number) {
                refuse("partition " + part + ": record " + number + " was acknowledged with offset " + metadata.offset());
            }
            acked.incrementAndGet();
        });
    }

    private void consume() {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", addresses, "group.id", topic, "auto.offset.reset", "earliest", "auto.commit.interval.ms", 500,
            "session.timeout.ms", 6000, "heartbeat.interval.ms", 1000);
        try (var consumer = new KafkaConsumer<>(config, new LongDeserializer(), new LongDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                consumer.poll(POLL).forEach(this::saw);
            }
        } catch (RuntimeException error) {
            refuse("a consumer was told: " + error);
        }
    }

    private void saw(ConsumerRecord<Long, Long> record) {
        if (record.value() != record.offset()) {
            refuse("partition " + record.partition() + ": record " + record.value() + " has offset " + record.offset());
        }
        synchronized (read) {
            read[record.partition()].set(record.value().intValue());
        }
    }

    private long total() {
        return Arrays.stream(sent).sum();
    }

    private long unread() {
        synchronized (read) {
            return total() - Arrays.stream(read).mapToLong(BitSet::cardinality).sum();
        }
    }

    private void settle(Duration healed) throws InterruptedException {
        long deadline = System.nanoTime() + healed.toNanos();
        while (unread() > 0 || acked.get() < total()) {
            if (System.nanoTime() > deadline) {
                refuse(unread() + " records are not read by the group after " + healed.toSeconds() + " s; "
                    + acked + " of " + total() + " are acknowledged");
                return;
            }
            Thread.sleep(20);
        }
    }
}
