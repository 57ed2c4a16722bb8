import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.common.metrics.internals.PluginMetricsImpl;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.metadata.authorizer.StandardAuthorizer;
import org.apache.kafka.server.authorizer.Action;
import org.apache.kafka.server.authorizer.AuthorizableRequestContext;

/**
 * Prints a decision of Kafka's authorizer for each check in a file. Enumerations are given by their codes.
 *
 * <pre>
 * reset ALLOW_EVERYONE
 * rule PRINCIPAL HOST OPERATION TOPIC PATTERN PERMISSION
 * check USER ADDRESS OPERATION TOPIC
 * </pre>
 */
final class Authorize {
    private record Request(KafkaPrincipal principal, InetAddress clientAddress, String listenerName, SecurityProtocol securityProtocol,
            int requestType, int requestVersion, String clientId, int correlationId) implements AuthorizableRequestContext {}

    public static void main(String[] arguments) throws IOException {
        StandardAuthorizer authorizer = new StandardAuthorizer();
        authorizer.withPluginMetrics(new PluginMetricsImpl(new Metrics(), Map.of()));
        authorizer.completeInitialLoad();
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            String[] words = line.split(" ");
            if (words[0].equals("reset")) {
                authorizer.configure(Map.of(StandardAuthorizer.ALLOW_EVERYONE_IF_NO_ACL_IS_FOUND_CONFIG, words[1]));
                authorizer.loadSnapshot(Map.of());
                continue;
            }
            AclOperation operation = AclOperation.fromCode(Byte.parseByte(words[3]));
            if (words[0].equals("rule")) {
                PatternType pattern = PatternType.fromCode(Byte.parseByte(words[5]));
                AclPermissionType permission = AclPermissionType.fromCode(Byte.parseByte(words[6]));
                authorizer.addAcl(Uuid.randomUuid(), new StandardAcl(ResourceType.TOPIC, words[4], pattern, words[1], words[2], operation, permission));
            } else {
                KafkaPrincipal user = new KafkaPrincipal(KafkaPrincipal.USER_TYPE, words[1]);
                Request request = new Request(user, InetAddress.getByName(words[2]), "", SecurityProtocol.PLAINTEXT, 0, 0, "", 0);
                Action action = new Action(operation, new ResourcePattern(ResourceType.TOPIC, words[4], PatternType.LITERAL), 1, false, false);
                System.out.println(authorizer.authorize(request, List.of(action)).get(0));
            }
        }
    }
}
