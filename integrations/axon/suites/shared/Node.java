import static org.junit.jupiter.api.Assertions.assertEquals;

import io.axoniq.axonserver.connector.AxonServerConnection;
import io.axoniq.axonserver.connector.AxonServerConnectionFactory;
import io.axoniq.axonserver.connector.impl.ServerAddress;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.util.Objects;
import java.util.UUID;
import org.axonframework.axonserver.connector.AxonServerConfiguration;

/** The node under test, whose addresses are in the environment. */
final class Node {
    static final String ADDRESS = Objects.requireNonNull(System.getenv("AXON_ADDRESS"), "AXON_ADDRESS is not set");
    private static final AxonServerConnectionFactory CONNECTIONS = clientOf(ADDRESS).build();
    private static final HttpClient HTTP = HttpClient.newBuilder().version(HttpClient.Version.HTTP_1_1).build();

    private Node() { }

    static AxonServerConnectionFactory.Builder clientOf(String address) {
        var uri = URI.create("axon://" + address);
        return AxonServerConnectionFactory.forClient("suites")
            .routingServers(new ServerAddress(uri.getHost(), uri.getPort()));
    }

    /** Creates an empty event store, and returns its name. */
    static String newContext() throws Exception {
        var name = "test-" + UUID.randomUUID();
        var request = HttpRequest.newBuilder(URI.create(System.getenv("EVENER_SERVER") + "/contexts"))
            .header("content-type", "application/json")
            .POST(HttpRequest.BodyPublishers.ofString("{\"name\":\"" + name + "\"}"));
        var response = HTTP.send(request.build(), HttpResponse.BodyHandlers.ofString());
        assertEquals(2, response.statusCode() / 100, response.body());
        return name;
    }

    static AxonServerConnection connect(String context) {
        return CONNECTIONS.connect(context);
    }

    /** Returns the framework's settings for a new context. */
    static AxonServerConfiguration configuration() throws Exception {
        return AxonServerConfiguration.builder().servers(ADDRESS).componentName("suites").context(newContext()).build();
    }
}
