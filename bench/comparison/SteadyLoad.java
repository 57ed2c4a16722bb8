// A paced load of single records by the Java client, with readers at the tail. The clients stay from `start-steady` until
// `stop-steady`; each `run-steady` is one round. librdkafka_steady.py is the same load by librdkafka, without keys and backlog.

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

final class SteadyLoad {
    private static final long SECOND_NS = 1_000_000_000L;
    private static final int TIMEOUT_S = 60;

    /** The latencies of the records from sequence number `first` on. Zero means that a record has not arrived. */
    private record Round(long first, long began, int rate, long[] acknowledgedNs, long[][] readNs, CountDownLatch missing) {
        long planned(long sequence) {
            return began + (sequence - first) * SECOND_NS / rate;
        }

        void arrived(long[] latenciesNs, long sequence) {
            int index = Math.toIntExact(sequence - first);
            if (index < 0 || index >= latenciesNs.length || latenciesNs[index] != 0) {
                throw new IllegalStateException("record " + sequence + " arrived twice, or was never sent");
            }
            latenciesNs[index] = Math.max(1, System.nanoTime() - planned(sequence));
            missing.countDown();
        }
    }

    private final List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
    private final List<KafkaConsumer<byte[], byte[]>> readers = new ArrayList<>();
    private final List<Thread> threads = new ArrayList<>();
    private final AtomicReference<Exception> failure = new AtomicReference<>();
    private final String topic;
    private final int partitions;
    private final int keys;
    private final Values values;
    /** Null if the load has no backlog. */
    private final BacklogReader backlog;
    private final Random random = new Random(0);
    private volatile Round round;
    private long sent;

    SteadyLoad(JavaLoad.Job job) throws IOException {
        topic = job.text("topic");
        partitions = job.number("partitions");
        keys = job.number("keys");
        values = Values.read(job);
        while (producers.size() < job.number("producers")) {
            producers.add(new KafkaProducer<>(job.config(), new ByteArraySerializer(), new ByteArraySerializer()));
        }
        var assignment = IntStream.range(0, partitions).mapToObj(partition -> new TopicPartition(topic, partition)).toList();
        backlog = job.number("backlog") == 1 ? new BacklogReader(job.config(), assignment, values) : null;
        while (readers.size() < job.number("readers")) {
            int index = readers.size();
            boolean subscribes = job.number("subscribe") == 1;
            var config = job.config();
            if (subscribes) {
                config.putAll(Map.of("group.id", topic + "-" + index, "auto.offset.reset", "earliest"));
            }
            var reader = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            if (subscribes) {
                reader.subscribe(List.of(topic));
            } else {
                reader.assign(assignment);
                reader.endOffsets(assignment).forEach(reader::seek);
            }
            readers.add(reader);
            var thread = new Thread(() -> read(reader, index));
            thread.setDaemon(true);
            thread.start();
            threads.add(thread);
        }
    }

    private void read(KafkaConsumer<byte[], byte[]> reader, int index) {
        try (reader) {
            while (true) {
                for (var each : reader.poll(Duration.ofSeconds(TIMEOUT_S))) {
                    round.arrived(round.readNs[index], values.sequenceOf(each));
                }
            }
        } catch (WakeupException stopped) {
            // Sent by `stop`.
        } catch (RuntimeException error) {
            failure.compareAndSet(null, error);
        }
    }

    /** Returns when all records are acknowledged and have reached every reader. Each is timed from its planned time. */
    Map<String, Number> run(JavaLoad.Job job) throws Exception {
        int records = job.number("records");
        boolean roundRobin = job.number("round_robin") == 1;
        long beganCpuNs = JavaLoad.cpuNs();
        var missing = new CountDownLatch(records * (1 + readers.size()));
        var current = new Round(sent, System.nanoTime(), job.number("rate"), new long[records], new long[readers.size()][records], missing);
        round = current;
        var drained = backlog == null ? CompletableFuture.completedFuture(null) : backlog.drain(Math.toIntExact(sent));
        for (int index = 0; index < records && failure.get() == null; index++) {
            long sequence = sent++;
            while (current.planned(sequence) - System.nanoTime() > 0) {
                LockSupport.parkNanos(current.planned(sequence) - System.nanoTime());
            }
            Integer partition = roundRobin ? Integer.valueOf((int) (sequence / producers.size() % partitions)) : null;
            byte[] key = keys == 0 ? null : ("key-" + random.nextInt(keys)).getBytes(StandardCharsets.UTF_8);
            var record = new ProducerRecord<>(topic, partition, key, values.of(sequence));
            producers.get(index % producers.size()).send(record, (metadata, error) -> {
                if (error != null) {
                    failure.compareAndSet(null, error);
                } else {
                    current.arrived(current.acknowledgedNs, sequence);
                }
            });
        }
        boolean complete = failure.get() == null && missing.await(TIMEOUT_S, TimeUnit.SECONDS);
        if (failure.get() != null) {
            throw failure.get();
        }
        if (!complete) {
            throw new IllegalStateException(missing.getCount() + " acknowledgements or reads are missing after " + TIMEOUT_S + " s");
        }
        drained.get(TIMEOUT_S, TimeUnit.SECONDS);
        return Map.of("seconds", (System.nanoTime() - current.began) / 1e9, "cpu_s", (JavaLoad.cpuNs() - beganCpuNs) / 1e9,
                "p50_ms", quantileMs(0.5, current.acknowledgedNs), "p99_ms", quantileMs(0.99, current.acknowledgedNs),
                "read_p99_ms", quantileMs(0.99, current.readNs));
    }

    private static double quantileMs(double share, long[]... latenciesNs) {
        long[] ordered = Arrays.stream(latenciesNs).flatMapToLong(Arrays::stream).sorted().toArray();
        return ordered[(int) (ordered.length * share)] / 1e6;
    }

    Map<String, Number> stop() throws InterruptedException {
        readers.forEach(KafkaConsumer::wakeup);
        producers.forEach(producer -> producer.close(Duration.ZERO));
        if (backlog != null) {
            backlog.close();
        }
        for (Thread thread : threads) {
            thread.join();
        }
        return Map.of();
    }
}
