import static java.nio.charset.StandardCharsets.UTF_8;

import io.cloudevents.jackson.JsonFormat;
import java.io.IOException;

/** Prints the position of each event on stdin, or why the SDK rejects it. */
class Check {
    public static void main(String[] args) throws IOException {
        JsonFormat format = new JsonFormat();
        for (String line : new String(System.in.readAllBytes(), UTF_8).split("\n")) {
            try {
                System.out.println(format.deserialize(line.getBytes(UTF_8)).getExtension("position"));
            } catch (RuntimeException error) {
                System.out.println(error.toString().replace('\n', ' '));
            }
        }
    }
}
