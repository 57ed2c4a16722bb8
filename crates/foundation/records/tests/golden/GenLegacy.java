// Makes java-kafka-clients-2.8.2-legacy.txt. Run it with kafka-clients 2.8.2 and its codecs on the class path.
import java.nio.ByteBuffer;
import java.util.HexFormat;
import org.apache.kafka.common.record.*;

public class GenLegacy {
  public static void main(String[] args) {
    System.out.println("# Made by Java's kafka-clients 2.8.2. One message set a line: format, codec, timestamp type, hex.");
    long time = 1700000000000L;
    for (byte magic = 0; magic < 2; magic++)
      for (String codec : new String[] {"none", "gzip", "snappy", "lz4"})
        for (TimestampType type : new TimestampType[] {TimestampType.CREATE_TIME, TimestampType.LOG_APPEND_TIME}) {
          if (magic == 0 && type == TimestampType.LOG_APPEND_TIME) continue;
          // The base offset is below the first record's, and the offsets have gaps, as after compaction.
          MemoryRecordsBuilder builder =
              MemoryRecords.builder(ByteBuffer.allocate(1024), magic, CompressionType.forName(codec), type, 100, time + 9);
          builder.appendWithOffset(102, time, "key".getBytes(), "abc".repeat(10).getBytes());
          builder.appendWithOffset(103, time + 5, null, new byte[0]);
          builder.appendWithOffset(107, time + 3, new byte[0], (byte[]) null);
          ByteBuffer built = builder.build().buffer();
          byte[] bytes = new byte[built.remaining()];
          built.get(bytes);
          System.out.println(magic + " " + codec + " " + type + " " + HexFormat.of().formatHex(bytes));
        }
  }
}
