package conformance;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import java.util.HashMap;
import java.util.Map;

/** How to reach a broker, and to log in there as KLAMM_CONFORMANCE_LOGIN says. */
final class Security {
    private Security() {}

    static Map<String, Object> of(String bootstrap) throws IOException {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", bootstrap));
        String id = System.getenv("KLAMM_CONFORMANCE_CLIENT_ID");
        if (id != null) {
            config.put("client.id", id);
        }
        String text = System.getenv("KLAMM_CONFORMANCE_LOGIN");
        if (text == null) {
            return config;
        }
        JsonNode login = new ObjectMapper().readTree(text);
        config.put("security.protocol", login.has("user") ? "SASL_SSL" : "SSL");
        config.put("ssl.truststore.type", "PEM");
        config.put("ssl.truststore.location", login.get("ca").asText());
        if (login.has("user")) {
            String mechanism = login.get("mechanism").asText();
            config.put("sasl.mechanism", mechanism);
            if (login.has("tokenFile")) {
                String url = login.get("tokenFile").asText();
                System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
                System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.files", url.replace("file://", ""));
                config.put("sasl.oauthbearer.token.endpoint.url", url);
                config.put("sasl.login.callback.handler.class", "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler");
                config.put("sasl.jaas.config", "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;");
                return config;
            }
            String module = mechanism.equals("PLAIN") ? "plain.PlainLoginModule" : "scram.ScramLoginModule";
            config.put("sasl.jaas.config", "org.apache.kafka.common.security.%s required username=\"%s\" password=\"%s\" %s;".formatted(
                module, login.get("user").asText(), login.get("password").asText(), login.has("isToken") ? "tokenauth=\"true\"" : ""));
        } else {
            // Java wants the key and the certificate in one file.
            config.put("ssl.keystore.type", "PEM");
            config.put("ssl.keystore.location", login.get("both").asText());
        }
        return config;
    }
}
