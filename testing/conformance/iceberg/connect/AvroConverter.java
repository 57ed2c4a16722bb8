import com.fasterxml.jackson.databind.ObjectMapper;
import io.apicurio.registry.utils.converter.avro.AvroData;
import io.apicurio.registry.utils.converter.avro.AvroDataConfig;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.EncoderFactory;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.storage.Converter;

/**
 * Writes a source connector's structs as Avro, with the wire format and the registry API of Confluent.
 *
 * <p>Maven Central lacks Confluent's converter, and Apicurio's only calls Apicurio's registry API. The schemas and values here come from
 * Apicurio's AvroData, which is derived from Confluent's.
 */
public final class AvroConverter implements Converter {
  private static final ObjectMapper JSON = new ObjectMapper();
  private static final int ATTEMPTS_MAX = 240;

  private record Registration(String subject, String schema) {}

  private final HttpClient http = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();
  private final Map<Registration, Integer> ids = new HashMap<>();
  private AvroData avroData;
  private String registry;
  private String subjectSuffix;

  @Override
  public void configure(Map<String, ?> configs, boolean isKey) {
    avroData = new AvroData(new AvroDataConfig(configs));
    registry = (String) configs.get("schema.registry.url");
    subjectSuffix = isKey ? "-key" : "-value";
  }

  @Override
  public byte[] fromConnectData(String topic, Schema schema, Object value) {
    if (value == null) return null;
    var record = (GenericRecord) avroData.fromConnectData(schema, value);
    try {
      int id = register(new Registration(topic + subjectSuffix, record.getSchema().toString()));
      var bytes = new ByteArrayOutputStream();
      bytes.write(ByteBuffer.allocate(5).put((byte) 0).putInt(id).array());
      new GenericDatumWriter<>(record.getSchema()).write(record, EncoderFactory.get().directBinaryEncoder(bytes, null));
      return bytes.toByteArray();
    } catch (IOException | InterruptedException error) {
      throw new DataException("cannot write a record of " + topic, error);
    }
  }

  private int register(Registration registration) throws IOException, InterruptedException {
    if (!ids.containsKey(registration)) {
      var request = HttpRequest.newBuilder(URI.create(registry + "/subjects/" + registration.subject() + "/versions"))
          .header("Content-Type", "application/vnd.schemaregistry.v1+json")
          .POST(HttpRequest.BodyPublishers.ofString(JSON.writeValueAsString(Map.of("schema", registration.schema()))));
      var response = send(request.timeout(Duration.ofSeconds(20)).build());
      if (response.statusCode() != 200) throw new IOException("the registry responded " + response.statusCode() + ": " + response.body());
      ids.put(registration, JSON.readTree(response.body()).get("id").asInt());
    }
    return ids.get(registration);
  }

  /** Retries while the registry is unavailable, because tests kill its broker. */
  private HttpResponse<String> send(HttpRequest request) throws IOException, InterruptedException {
    for (int attempt = 1; ; attempt++) {
      try {
        var response = http.send(request, HttpResponse.BodyHandlers.ofString());
        if (response.statusCode() < 500 || attempt == ATTEMPTS_MAX) return response;
      } catch (IOException error) {
        if (attempt == ATTEMPTS_MAX) throw error;
      }
      Thread.sleep(500);
    }
  }

  @Override
  public SchemaAndValue toConnectData(String topic, byte[] value) {
    throw new UnsupportedOperationException("only for source connectors");
  }
}
