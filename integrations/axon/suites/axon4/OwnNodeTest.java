import static org.junit.jupiter.api.Assertions.assertEquals;

import java.nio.file.Path;
import java.util.regex.Pattern;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** Starts a node of its own, as the manual shows. */
class OwnNodeTest {
    private static Process evener;
    private static String servers;

    @BeforeAll
    static void start(@TempDir Path folder) throws Exception {
        var any = "127.0.0.1:0";
        evener = new ProcessBuilder(System.getenv().getOrDefault("EVENER", "evener"), "serve", "--bootstrap",
            "--data", folder.resolve("data").toString(), "--listen", any, "--peer-listen", any, "--axon-listen", any)
            .redirectError(folder.resolve("evener.log").toFile()).start();
        var ready = evener.inputReader().readLine();
        servers = Pattern.compile("\"axon\":\"(.+?)\"").matcher(ready).results().findFirst().orElseThrow().group(1);
    }

    @AfterAll
    static void stop() throws Exception {
        evener.destroyForcibly().waitFor();
    }

    @Test
    void itsStoreIsEmpty() throws Exception {
        var connections = Node.clientOf(servers).build();
        assertEquals(-1, connections.connect("default").eventChannel().getLastToken().get());
        connections.shutdown();
    }
}
