// The load by the Java client. loads.py describes the interface.

import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.zip.CRC32;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

final class CostLoad {
    private final byte[] pool = new byte[8_000_009];
    private final Map<String, Object> common;
    private final String topic;
    private final Map<Long, Long> latenciesMs = new HashMap<>();
    private final List<long[]> consumers = new ArrayList<>();
    private long pending;
    private long checksum;
    private volatile boolean stopped;
    private volatile boolean closed;

    private CostLoad(String bootstrap, String clientId, String topic) {
        common = Map.of("bootstrap.servers", bootstrap, "client.id", clientId);
        this.topic = topic;
        new Random().nextBytes(pool);
    }

    public static void main(String[] arguments) {
        // Clients that share an id would each log that their MBean exists.
        System.setProperty("org.slf4j.simpleLogger.log.org.apache.kafka.common.utils", "error");
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        var load = new CostLoad(arguments[0], arguments[1], arguments[2]);
        for (var input = new Scanner(System.in); input.hasNextLine();) {
            System.out.println(load.execute(input.nextLine().split(" ")));
        }
        load.stopped = load.closed = true;
    }

    private synchronized String execute(String[] words) {
        switch (words[0]) {
            case "produce" -> {
                pending++;
                new Thread(() -> produce(Double.parseDouble(words[1]), Integer.parseInt(words[2]), Integer.parseInt(words[3]))).start();
            }
            case "transact" -> {
                pending++;
                new Thread(() -> transact(Integer.parseInt(words[1]), Integer.parseInt(words[2]))).start();
            }
            case "consume" -> {
                long[] totals = new long[3];
                consumers.add(totals);
                new Thread(() -> consume(words[1], totals)).start();
            }
            case "stop" -> stopped = true;
            default -> { }
        }
        var latencies = latenciesMs.entrySet().stream().map(each -> "\"" + each.getKey() + "\":" + each.getValue());
        return "{\"pending\":%d,\"checksum\":%d,\"latencies_ms\":{%s},\"consumers\":%s}"
                .formatted(pending, checksum, latencies.collect(Collectors.joining(",")), Arrays.deepToString(consumers.toArray()));
    }

    private void produce(double rate, int recordBytes, int batchBytes) {
        var config = new HashMap<>(common);
        if (batchBytes > 0) {
            config.put("batch.size", batchBytes);
        }
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            long startedNs = System.nanoTime();
            for (long sent = 0; !stopped; sent++) {
                long waitNs = rate > 0 ? startedNs + (long) (sent * 1e9 / rate) - System.nanoTime() : 0;
                if (waitNs > 0) {
                    LockSupport.parkNanos(Math.max(waitNs, 1_000_000));
                }
                int start = (int) (sent * recordBytes % (pool.length - recordBytes));
                byte[] value = Arrays.copyOfRange(pool, start, start + recordBytes);
                long crc = crc32(value);
                long sentNs = System.nanoTime();
                producer.send(new ProducerRecord<>(topic, value), (metadata, error) -> acknowledge(sentNs, crc, error));
            }
            producer.flush();
        }
        synchronized (this) {
            pending--;
        }
    }

    private void transact(int partitions, int recordBytes) {
        var config = new HashMap<>(common);
        config.put("transactional.id", "bench");
        byte[] value = Arrays.copyOf(pool, recordBytes);
        try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            producer.initTransactions();
            while (!stopped) {
                long startedNs = System.nanoTime();
                producer.beginTransaction();
                for (int partition = 0; partition < partitions; partition++) {
                    producer.send(new ProducerRecord<>(topic, partition, null, value));
                }
                producer.commitTransaction();
                for (int partition = 0; partition < partitions; partition++) {
                    acknowledge(startedNs, crc32(value), null);
                }
            }
        }
        synchronized (this) {
            pending--;
        }
    }

    private synchronized void acknowledge(long sentNs, long crc, Exception error) {
        if (error != null) {
            fail(error);
        }
        latenciesMs.merge(Math.round((System.nanoTime() - sentNs) / 1e6), 1L, Long::sum);
        checksum += crc;
    }

    private void consume(String group, long[] totals) {
        var config = new HashMap<>(common);
        config.putAll(Map.of("group.id", group, "auto.offset.reset", "earliest"));
        try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!closed) {
                var records = consumer.poll(Duration.ofMillis(200));
                synchronized (this) {
                    totals[0] += records.count();
                    records.forEach(each -> totals[1] += crc32(each.value()));
                    totals[2] = consumer.assignment().size();
                }
            }
        }
    }

    private static long crc32(byte[] value) {
        var crc = new CRC32();
        crc.update(value);
        return crc.getValue();
    }

    private static void fail(Throwable error) {
        System.err.println(error);
        Runtime.getRuntime().halt(1);
    }
}
