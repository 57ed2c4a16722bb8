package conformance;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** A member of a share group (KIP-932). It polls and acknowledges only when a command says so. */
final class ShareMember {
    private static final Duration POLL = Duration.ofMillis(100);

    private final KafkaShareConsumer<byte[], byte[]> consumer;
    /** The records of the last poll, by partition and offset. */
    private final Map<List<Long>, ConsumerRecord<byte[], byte[]>> held = new HashMap<>();

    ShareMember(Map<String, Object> broker, JsonNode command) {
        Map<String, Object> config = new HashMap<>(broker);
        config.put("group.id", command.get("group").asText());
        config.put("share.acknowledgement.mode", "explicit");
        config.put("fetch.max.wait.ms", (int) POLL.toMillis());
        if (command.hasNonNull("record_limit")) {
            config.put("share.acquire.mode", "record_limit");
            config.put("max.poll.records", command.get("record_limit").asInt());
        }
        consumer = new KafkaShareConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.subscribe(List.of(command.get("topic").asText()));
    }

    void poll(ObjectNode answer) {
        ArrayNode records = answer.putArray("records");
        held.clear();
        for (ConsumerRecord<byte[], byte[]> record : consumer.poll(POLL)) {
            held.put(List.of((long) record.partition(), record.offset()), record);
            records.addArray().add(record.partition()).add(record.offset()).add(record.deliveryCount().orElseThrow());
        }
    }

    void acknowledge(JsonNode acknowledgements) {
        boolean renews = false;
        for (JsonNode each : acknowledgements) {
            AcknowledgeType type = AcknowledgeType.valueOf(each.get(2).asText().toUpperCase(Locale.ROOT));
            consumer.acknowledge(held.get(List.of(each.get(0).asLong(), each.get(1).asLong())), type);
            renews |= type == AcknowledgeType.RENEW;
        }
        for (Optional<KafkaException> failure : consumer.commitSync().values()) {
            if (failure.isPresent()) {
                throw failure.get();
            }
        }
        // A renewed record can be acknowledged again only after a poll has returned it.
        while (renews) {
            renews = consumer.poll(POLL).isEmpty();
        }
    }

    void leave() {
        consumer.close();
    }
}
