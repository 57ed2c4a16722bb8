// Judges pairs of schemas with Apache Avro, for avro-pairs. It reads and writes the lines of crates/schemas/schema/examples/compatibility.rs.

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

public class AvroPairs {
  public static void main(String[] args) throws IOException {
    var json = new ObjectMapper();
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line; (line = input.readLine()) != null; ) {
      System.out.println(json.writeValueAsString(judge(json.readTree(line))));
    }
  }

  static Map<String, Object> judge(JsonNode pair) {
    Schema reader;
    Schema writer;
    try {
      reader = new Schema.Parser().parse(pair.get("reader").asText());
      writer = new Schema.Parser().parse(pair.get("writer").asText());
    } catch (RuntimeException invalid) {
      return Map.of("invalid", invalid.toString());
    }
    try {
      var found = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult().getIncompatibilities();
      return Map.of("reasons", found.stream().map(each -> each.getLocation() + ": " + each.getMessage()).toList());
    } catch (AvroRuntimeException ambiguous) {
      // A field's name and aliases match several of the writer's fields. Confluent's registry calls that incompatible.
      return Map.of("reasons", List.of(ambiguous.toString()));
    }
  }
}
