package conformance;

import java.util.List;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.Stores;

/** Counts the words of a topic with Kafka Streams, exactly once. Arguments: ADDRESSES FROM TO. It works until it is killed. */
public final class WordCount {
    private WordCount() {
    }

    public static void main(String[] args) {
        Properties config = new Properties();
        config.put("bootstrap.servers", args[0]);
        config.put("application.id", "count-" + args[1]);
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("commit.interval.ms", 100);
        // Each word gives a count of its own, and not only the last of a transaction.
        config.put("statestore.cache.max.bytes", 0);
        config.put("producer.transaction.timeout.ms", 5000);
        config.put("consumer.session.timeout.ms", 6000);
        config.put("consumer.heartbeat.interval.ms", 1000);
        config.put("consumer.auto.offset.reset", "earliest");
        var text = Serdes.String();
        // In memory: after a start, all of it comes from the compacted topic.
        var counts = Materialized.<String, Long>as(Stores.inMemoryKeyValueStore("counts"))
            .withKeySerde(text).withValueSerde(Serdes.Long());
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(args[1], Consumed.with(text, text))
            .flatMapValues(line -> List.of(line.split(" ")))
            .groupBy((key, word) -> word, Grouped.with(text, text))
            .count(counts)
            .toStream()
            .mapValues(count -> count.toString())
            .to(args[2], Produced.with(text, text));
        new KafkaStreams(builder.build(), config).start();
    }
}
