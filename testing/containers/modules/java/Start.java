// Starts an image with one of Testcontainers' Kafka classes, prints its address, and removes it when stdin ends.
// Arguments: IMAGE apache|confluent

import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

public class Start {
    public static void main(String[] args) throws Exception {
        var image = DockerImageName.parse(args[0]);
        if (args[1].equals("apache")) {
            try (var kafka = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"))) {
                kafka.start();
                serve(kafka.getBootstrapServers());
            }
        } else {
            try (var kafka = new ConfluentKafkaContainer(image.asCompatibleSubstituteFor("confluentinc/cp-kafka"))) {
                kafka.start();
                serve(kafka.getBootstrapServers());
            }
        }
    }

    private static void serve(String address) throws Exception {
        System.out.println(address);
        System.in.readAllBytes();
    }
}
