// The load by Apache Kafka's Java client. loads.py describes the protocol, and librdkafka_load.py has the jobs `produce` and
// `read`, too. The other jobs are those of GroupLoad and SteadyLoad.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.zip.CRC32;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class JavaLoad {
    private static final long SECOND_NS = 1_000_000_000L;
    private static final int SILENCE_S = 30;

    record Job(Map<String, String> fields) {
        static Job parse(String line) {
            return new Job(Arrays.stream(line.split("\t")).map(field -> field.split("=", 2))
                    .collect(Collectors.toMap(pair -> pair[0], pair -> pair[1])));
        }

        String text(String key) {
            return fields.get(key);
        }

        int number(String key) {
            return Integer.parseInt(text(key));
        }

        Map<String, Object> config() {
            Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", text("bootstrap")));
            fields.forEach((key, value) -> {
                if (key.startsWith("config.")) {
                    config.put(key.substring("config.".length()), value);
                }
            });
            return config;
        }
    }

    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var group = new GroupLoad();
        SteadyLoad steady = null;
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                Job job = Job.parse(line);
                Map<String, Number> reply = switch (job.text("operation")) {
                    case "produce" -> produce(job);
                    case "read" -> read(job);
                    case "create-consumers" -> group.createConsumers(job);
                    case "settle" -> group.settle(job);
                    case "confirm" -> group.confirm(job);
                    case "start-workers" -> group.startWorkers(job);
                    case "drain" -> group.drain(job);
                    case "leave" -> group.leave();
                    case "start-steady" -> {
                        steady = null; // After a failed start, `stop-steady` must fail too.
                        steady = new SteadyLoad(job);
                        yield Map.of();
                    }
                    case "run-steady" -> steady.run(job);
                    case "stop-steady" -> steady.stop();
                    default -> throw new IllegalArgumentException("unknown operation " + job.text("operation"));
                };
                System.out.println(reply.entrySet().stream().map(each -> '"' + each.getKey() + "\":" + each.getValue())
                        .collect(Collectors.joining(",", "{", "}")));
            } catch (Exception error) {
                System.out.println("{\"error\":\"" + error.toString().replaceAll("[\"\\\\\\p{Cntrl}]", " ") + "\"}");
            }
        }
    }

    /**
     * Sends `records`, or for `seconds`. With a `rate` it sends all records, however late, and times each from its planned time.
     * One more record goes to each partition before the clock starts, which opens the connections.
     */
    private static Map<String, Number> produce(Job job) throws Exception {
        int size = job.number("record_bytes"), records = job.number("records");
        int rate = job.number("rate"), spread = job.number("round_robin"), untimed = job.number("partitions");
        String topic = job.text("topic");
        byte[][] values = Values.read(job).all();
        long[] checksums = Arrays.stream(values).mapToLong(JavaLoad::crc).toArray();
        long[] latenciesNs = new long[rate > 0 ? records : 0];
        long limitNs = (long) (Double.parseDouble(job.text("seconds")) * SECOND_NS), checksum = checksums[0] * untimed, tookNs, usedNs;
        var failure = new AtomicReference<Exception>();
        int sent = 0;
        try (var producer = new KafkaProducer<>(job.config(), new ByteArraySerializer(), new ByteArraySerializer())) {
            for (var first : IntStream.range(0, untimed)
                    .mapToObj(partition -> producer.send(new ProducerRecord<>(topic, partition, null, values[0]))).toList()) {
                first.get();
            }
            long beganCpuNs = cpuNs(), began = System.nanoTime();
            for (; sent < records && failure.get() == null && (rate > 0 || System.nanoTime() - began < limitNs); sent++) {
                int index = sent;
                long planned = rate > 0 ? began + index * SECOND_NS / rate : began;
                while (rate > 0 && planned - System.nanoTime() > 0) {
                    LockSupport.parkNanos(planned - System.nanoTime());
                }
                Integer partition = spread > 0 ? Integer.valueOf(index % spread) : null;
                producer.send(new ProducerRecord<>(topic, partition, null, values[index % values.length]), (metadata, error) -> {
                    if (error != null) {
                        failure.compareAndSet(null, error);
                    } else if (rate > 0) {
                        latenciesNs[index] = System.nanoTime() - planned;
                    }
                });
                checksum += checksums[index % values.length];
            }
            producer.flush();
            tookNs = System.nanoTime() - began;
            usedNs = cpuNs() - beganCpuNs;
        }
        if (failure.get() != null) {
            throw failure.get();
        }
        Map<String, Number> reply = totals(untimed + sent, (long) (untimed + sent) * size, checksum, tookNs);
        reply.put("timed_bytes", (long) sent * size);
        reply.put("cpu_s", usedNs / 1e9);
        if (rate > 0) {
            Arrays.sort(latenciesNs);
            Map.of("p50_ms", 0.5, "p99_ms", 0.99, "p999_ms", 0.999, "max_ms", 1.0)
                    .forEach((name, share) -> reply.put(name, latenciesNs[Math.min((int) (records * share), records - 1)] / 1e6));
        }
        return reply;
    }

    /** Reads `records` from the start of all partitions. With `verify` it adds up their CRCs. */
    private static Map<String, Number> read(Job job) {
        long wanted = job.number("records"), records = 0, bytes = 0, checksum = 0;
        boolean verify = job.number("verify") == 1;
        List<TopicPartition> partitions = IntStream.range(0, job.number("partitions"))
                .mapToObj(partition -> new TopicPartition(job.text("topic"), partition)).toList();
        try (var consumer = new KafkaConsumer<>(job.config(), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.partitionsFor(job.text("topic"));
            long began = System.nanoTime();
            consumer.assign(partitions);
            partitions.forEach(partition -> consumer.seek(partition, 0));
            while (records < wanted) {
                var batch = consumer.poll(Duration.ofSeconds(SILENCE_S));
                if (batch.isEmpty()) {
                    throw new IllegalStateException(
                            "read " + records + " of " + wanted + " acknowledged records, then nothing for " + SILENCE_S + " s");
                }
                for (var each : batch) {
                    records++;
                    bytes += each.value().length;
                    checksum += verify ? crc(each.value()) : 0;
                }
            }
            return totals(records, bytes, checksum, System.nanoTime() - began);
        }
    }

    static Map<String, Number> totals(long records, long bytes, long checksum, long tookNs) {
        return new HashMap<>(Map.of("records", records, "bytes", bytes, "checksum", checksum & 0xffff_ffffL, "seconds", tookNs / 1e9));
    }

    static long cpuNs() {
        return ProcessHandle.current().info().totalCpuDuration().orElseThrow().toNanos();
    }

    static long crc(byte[] value) {
        var crc = new CRC32();
        crc.update(value);
        return crc.getValue();
    }
}
