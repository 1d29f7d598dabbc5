// Instances of Confluent's Parallel Consumer whose handlers wait.
//
// The arguments are SERVERS TOPIC CALLS limited|unlimited, and the milliseconds of a call on each instance. Each line
// of stdin is answered with the numbers of distinct, repeated and reordered events, and the milliseconds from the first
// call since the line `start` to the end of the last.

import com.fasterxml.jackson.databind.*;
import io.confluent.parallelconsumer.*;
import io.confluent.parallelconsumer.ParallelConsumerOptions.ProcessingOrder;
import java.io.*;
import java.util.*;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.serialization.StringDeserializer;

class Parallel {
    static final ObjectMapper JSON = new ObjectMapper();

    final BitSet handled = new BitSet();
    final Map<String, Integer> lastOfKey = new HashMap<>();
    int repeated, reordered;
    long begun = Long.MAX_VALUE, ended;
    String servers, topic;

    void main(String[] arguments) {
        servers = arguments[0];
        topic = arguments[1];
        var answers = System.out;
        // A library's log must not be taken for an answer.
        System.setOut(System.err);
        try {
            var waits = Arrays.stream(arguments).skip(4).mapToLong(Long::parseLong).toArray();
            for (var index = 0; index < waits.length; index++) {
                consume(index, Integer.parseInt(arguments[2]), arguments[3].equals("limited"), waits[index]);
            }
            awaitMembers(waits.length);
            for (var lines = new Scanner(System.in); lines.hasNextLine(); ) answers.println(answer(lines.nextLine()));
        } catch (Throwable error) {
            error.printStackTrace();
        }
        // The clients' threads would keep the JVM alive.
        Runtime.getRuntime().halt(1);
    }

    void consume(int index, int calls, boolean isLimited, long millis) {
        // Partitions are assigned in the order of the clients' ids, so the last instance never has more than another.
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", servers,
                "group.id", topic,
                "client.id", "instance-%02d".formatted(index),
                "enable.auto.commit", false,
                "auto.offset.reset", "earliest");
        var options = ParallelConsumerOptions.<String, String>builder()
                .consumer(new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer()))
                .ordering(ProcessingOrder.KEY)
                .maxConcurrency(calls)
                .build();
        var processor = ParallelStreamProcessor.createEosStreamProcessor(options);
        var freeAt = new AtomicLong(System.nanoTime());
        processor.subscribe(List.of(topic));
        processor.poll(message -> {
            long now = System.nanoTime(), wait = millis * 1_000_000;
            var due = isLimited ? freeAt.updateAndGet(free -> Math.max(free, now) + wait) : now + wait;
            var number = numberOf(message.value());
            while (System.nanoTime() < due) LockSupport.parkNanos(due - System.nanoTime());
            record(message.key(), number, now);
        });
    }

    // Waits until all instances have joined the group, so that no rebalance falls into a measurement.
    void awaitMembers(int count) throws Exception {
        try (var admin = Admin.create(Map.<String, Object>of("bootstrap.servers", servers))) {
            while (true) {
                Thread.sleep(100);
                try {
                    var group = admin.describeConsumerGroups(List.of(topic)).all().get().get(topic);
                    if (group.groupState() == GroupState.STABLE && group.members().size() == count) return;
                } catch (ExecutionException error) {
                    if (!(error.getCause() instanceof GroupIdNotFoundException)) throw error;
                }
            }
        }
    }

    static int numberOf(String event) {
        try {
            return JSON.readTree(event).get("id").asInt();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    synchronized void record(String key, int number, long calledAt) {
        if (handled.get(number)) {
            repeated++;
            return;
        }
        handled.set(number);
        if (lastOfKey.put(key, number) instanceof Integer last && last > number) reordered++;
        begun = Math.min(begun, calledAt);
        ended = System.nanoTime();
    }

    synchronized String answer(String request) {
        if (request.equals("start")) begun = Long.MAX_VALUE;
        var millis = begun == Long.MAX_VALUE ? 0 : (ended - begun) / 1_000_000;
        return handled.cardinality() + " " + repeated + " " + reordered + " " + millis;
    }
}
