// The record values of payloads.py.

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;

record Values(byte[][] all) {
    static Values read(JavaLoad.Job job) throws IOException {
        int size = job.number("record_bytes");
        byte[] data = Files.readAllBytes(Path.of(job.text("values")));
        return new Values(IntStream.range(0, data.length / size)
                .mapToObj(index -> Arrays.copyOfRange(data, index * size, (index + 1) * size)).toArray(byte[][]::new));
    }

    /** Returns the next value in turn, with the sequence number in its first eight bytes. */
    byte[] of(long sequence) {
        return ByteBuffer.wrap(all[Math.floorMod(sequence, all.length)].clone()).putLong(sequence).array();
    }

    /** The inverse of `of`. It fails if the value has changed. */
    long sequenceOf(ConsumerRecord<byte[], byte[]> record) {
        byte[] value = record.value();
        long sequence = ByteBuffer.wrap(value).getLong();
        byte[] sent = all[Math.floorMod(sequence, all.length)];
        if (!Arrays.equals(value, Long.BYTES, value.length, sent, Long.BYTES, sent.length)) {
            throw new IllegalStateException("partition " + record.partition() + " has a wrong value at offset " + record.offset());
        }
        return sequence;
    }
}
