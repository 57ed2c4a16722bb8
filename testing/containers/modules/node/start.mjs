// Starts an image with Testcontainers' Kafka module, prints its address, and removes it when stdin ends.
// Arguments: IMAGE [KEYSTORE]. With a key store, the address is that of a SASL_SSL listener.
import { readFileSync } from "node:fs";
import { text } from "node:stream/consumers";
import { KafkaContainer } from "@testcontainers/kafka";

const [image, keystore] = process.argv.slice(2);
const port = keystore ? 9096 : 9093;
const container = new KafkaContainer(image);
if (keystore) {
  container.withSaslSslListener({
    port,
    sasl: { mechanism: "SCRAM-SHA-512", user: { name: "app", password: "app-password" } },
    keystore: { content: readFileSync(keystore), passphrase: "store-password" },
  });
}
const kafka = await container.start();
console.log(`${kafka.getHost()}:${kafka.getMappedPort(port)}`);
await text(process.stdin);
await kafka.stop();
