package conformance;

import java.io.FileOutputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** What testing/faults/share_worker.py describes, by Kafka's Java client. */
public final class ShareWorker {
    private static final Duration POLL = Duration.ofSeconds(1);
    private static final Duration COMMIT = Duration.ofSeconds(10);
    private static final int RELEASED_ONE_IN = 100;
    private static final long WORK_MS = 20;

    private final KafkaShareConsumer<String, String> consumer;
    private final FileOutputStream history;

    private ShareWorker(String addresses, String topic, String path) throws IOException {
        history = new FileOutputStream(path, true);
        Map<String, Object> config = Map.of(
            "bootstrap.servers", addresses, "group.id", topic, "share.acknowledgement.mode", "explicit",
            "reconnect.backoff.max.ms", 200, "retry.backoff.max.ms", 200);
        consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
    }

    /** Arguments: ADDRESSES TOPIC HISTORY. */
    public static void main(String[] args) {
        try {
            ShareWorker worker = new ShareWorker(args[0], args[1], args[2]);
            while (true) {
                worker.work(worker.consumer.poll(POLL));
            }
        } catch (IOException | InterruptedException | RuntimeException fatal) {
            fatal.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    private void work(ConsumerRecords<String, String> records) throws IOException, InterruptedException {
        if (records.isEmpty()) {
            return;
        }
        List<String> got = new ArrayList<>();
        records.forEach(record -> got.add(record.value() + ":" + record.deliveryCount().orElseThrow()));
        report("got", got);
        Thread.sleep(WORK_MS);
        Map<Integer, List<String>> accepting = new HashMap<>();
        for (ConsumerRecord<String, String> record : records) {
            if (Integer.parseInt(record.value()) % RELEASED_ONE_IN == 0 && record.deliveryCount().orElseThrow() == 1) {
                consumer.acknowledge(record, AcknowledgeType.RELEASE);
            } else {
                consumer.acknowledge(record, AcknowledgeType.ACCEPT);
                accepting.computeIfAbsent(record.partition(), partition -> new ArrayList<>()).add(record.value());
            }
        }
        report("accepting", accepting.values().stream().flatMap(List::stream).toList());
        List<String> accepted = new ArrayList<>();
        consumer.commitSync(COMMIT).forEach((place, failure) -> {
            if (failure.isEmpty()) {
                accepted.addAll(accepting.getOrDefault(place.partition(), List.of()));
            }
        });
        report("accepted", accepted);
    }

    private void report(String kind, List<String> words) throws IOException {
        String line = "\n" + kind + " java-" + ProcessHandle.current().pid() + " " + String.join(" ", words) + " .\n";
        history.write(line.getBytes(StandardCharsets.US_ASCII));
    }
}
