package conformance;

import java.util.List;
import java.util.Map;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.ExactlyOnceSupport;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** A source for Kafka Connect: the numbers from 0 on, to the topic of its configuration. */
public final class Numbers extends SourceConnector {
    private static final Map<String, String> SOURCE = Map.of("source", "numbers");

    private Map<String, String> config;

    @Override
    public void start(Map<String, String> config) {
        this.config = config;
    }

    @Override
    public Class<? extends Task> taskClass() {
        return Counter.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int most) {
        return List.of(config);
    }

    @Override
    public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> config) {
        return ExactlyOnceSupport.SUPPORTED;
    }

    @Override
    public ConfigDef config() {
        return new ConfigDef().define("topic", ConfigDef.Type.STRING, ConfigDef.Importance.HIGH, "Where the numbers go");
    }

    @Override
    public void stop() {
        // It holds nothing.
    }

    @Override
    public String version() {
        return "1";
    }

    /** Counts on from the last number that was committed. */
    public static final class Counter extends SourceTask {
        private String topic;
        private long next;

        @Override
        public void start(Map<String, String> config) {
            topic = config.get("topic");
            Map<String, Object> last = context.offsetStorageReader().offset(SOURCE);
            next = last == null ? 0 : (Long) last.get("number") + 1;
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(2);
            long number = next++;
            String value = Long.toString(number);
            return List.of(new SourceRecord(SOURCE, Map.of("number", number), topic, Schema.STRING_SCHEMA, value));
        }

        @Override
        public void stop() {
            // It holds nothing.
        }

        @Override
        public String version() {
            return "1";
        }
    }
}
