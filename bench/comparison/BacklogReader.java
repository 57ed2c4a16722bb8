// A reader that falls behind and catches up in turn.

import java.time.Duration;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

final class BacklogReader implements AutoCloseable {
    private final ExecutorService thread = Executors.newSingleThreadExecutor(Thread.ofPlatform().daemon().factory());
    private final KafkaConsumer<byte[], byte[]> consumer;
    private final Values values;
    private final BitSet seen = new BitSet();

    BacklogReader(Map<String, Object> config, List<TopicPartition> partitions, Values values) {
        this.values = values;
        // Records that expire unread fail the round.
        config.put("auto.offset.reset", "none");
        consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(partitions);
        consumer.endOffsets(partitions).forEach(consumer::seek);
    }

    /** Reads until it has all records with a sequence number below `end`, and then pauses. */
    Future<?> drain(int end) {
        return thread.submit(() -> {
            for (int missing = seen.nextClearBit(0); missing < end; missing = seen.nextClearBit(missing)) {
                for (var each : consumer.poll(Duration.ofSeconds(1))) {
                    int sequence = Math.toIntExact(values.sequenceOf(each));
                    if (seen.get(sequence)) {
                        throw new IllegalStateException("record " + sequence + " of the backlog arrived twice");
                    }
                    seen.set(sequence);
                }
            }
        });
    }

    @Override
    public void close() {
        consumer.wakeup();
        thread.close();
        consumer.close();
    }
}
