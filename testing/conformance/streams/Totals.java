import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyQueryMetadata;
import org.apache.kafka.streams.KeyValue;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.errors.InvalidStateStoreException;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.QueryableStoreTypes;
import org.apache.kafka.streams.state.Stores;

/**
 * Repartitions orders by product, joins them with a table of prices, and keeps each product's number of orders and revenue.
 *
 * <p>The arguments are settings, as KEY=VALUE. Each line of input lists products, and gets a line of JSON with their hosts and their totals
 * in the local stores. The end of the input closes the application.
 */
public final class Totals {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final String STORE = "totals";

    public static void main(String[] args) throws IOException {
        Properties config = new Properties();
        config.put("default.key.serde", Serdes.StringSerde.class);
        config.put("default.value.serde", Serdes.StringSerde.class);
        for (String setting : args) {
            String[] parts = setting.split("=", 2);
            config.put(parts[0], parts[1]);
        }
        try (KafkaStreams streams = new KafkaStreams(topology(config.getProperty("application.id")), config)) {
            streams.start();
            new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> System.out.println(query(streams, line)));
        }
    }

    /** An order is "PRODUCT QUANTITY", and a total is "ORDERS REVENUE". */
    private static Topology topology(String prefix) {
        StreamsBuilder builder = new StreamsBuilder();
        var prices = builder.table(prefix + "-prices", Materialized.<String, String>as(Stores.inMemoryKeyValueStore("prices")));
        builder.<String, String>stream(prefix + "-in")
            .map((key, order) -> KeyValue.pair(order.split(" ")[0], order.split(" ")[1]))
            .join(prices, (quantity, price) -> "1 " + field(quantity, 0) * field(price, 0))
            .groupByKey()
            .reduce(Totals::add, Materialized.<String, String>as(Stores.inMemoryKeyValueStore(STORE)))
            .toStream()
            .to(prefix + "-out");
        return builder.build();
    }

    private static long field(String text, int index) {
        return Long.parseLong(text.split(" ")[index]);
    }

    private static String add(String left, String right) {
        return (field(left, 0) + field(right, 0)) + " " + (field(left, 1) + field(right, 1));
    }

    private static ObjectNode query(KafkaStreams streams, String products) {
        ObjectNode response = JSON.createObjectNode().put("state", streams.state().name());
        ObjectNode hosts = response.putObject("hosts");
        ObjectNode totals = response.putObject("totals");
        if (streams.state() != KafkaStreams.State.RUNNING) {
            return response;
        }
        var store = StoreQueryParameters.fromNameAndType(STORE, QueryableStoreTypes.<String, String>keyValueStore()).enableStaleStores();
        for (String product : products.split(" ")) {
            KeyQueryMetadata metadata = streams.queryMetadataForKey(STORE, product, Serdes.String().serializer());
            // The active host comes first.
            var ports = hosts.putArray(product);
            if (metadata != null) {
                ports.add(metadata.activeHost().port());
                metadata.standbyHosts().forEach(host -> ports.add(host.port()));
            }
            try {
                totals.put(product, streams.store(store).get(product));
            } catch (InvalidStateStoreException unavailable) {
                totals.put(product, unavailable.getMessage());
            }
        }
        return response;
    }
}
