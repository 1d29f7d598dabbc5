package example.bank;

import jakarta.persistence.EntityManager;
import jakarta.persistence.LockModeType;
import java.time.Duration;
import java.util.List;
import org.axonframework.config.ProcessingGroup;
import org.axonframework.eventhandling.EventHandler;
import org.axonframework.eventhandling.SequenceNumber;
import org.axonframework.eventhandling.scheduling.EventScheduler;
import org.axonframework.messaging.annotation.MessageIdentifier;
import org.axonframework.messaging.annotation.SourceId;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;

/** A projection on a persistent stream. The server keeps its progress, so its handlers must tolerate repetitions. */
@RestController
@ProcessingGroup(Statements.PROCESSOR)
@ConditionalOnProperty(name = "bank.statements", matchIfMissing = true)
class Statements {
    static final String PROCESSOR = "statements";

    private final EntityManager rows;
    private final ObjectProvider<EventScheduler> scheduler;

    Statements(EntityManager rows, ObjectProvider<EventScheduler> scheduler) {
        this.rows = rows;
        this.scheduler = scheduler;
    }

    @EventHandler
    void on(Object event, @SourceId String account, @SequenceNumber long sequenceNumber) {
        Statement statement = rows.find(Statement.class, account, LockModeType.PESSIMISTIC_WRITE);
        if (statement == null) {
            statement = new Statement(account);
            rows.persist(statement);
            rows.flush();
        }
        statement.add(sequenceNumber);
    }

    @EventHandler
    void on(Events.Reminded event, @MessageIdentifier String id) {
        rows.merge(new Reminder(id, event.text));
    }

    /** Schedules an event. */
    @PostMapping("/reminders/{text}")
    void remind(@PathVariable String text, long millis) {
        scheduler.getObject().schedule(Duration.ofMillis(millis), new Events.Reminded(text));
    }

    @GetMapping("/reminders")
    List<String> reminders() {
        return rows.createQuery("SELECT text FROM Reminder ORDER BY text", String.class).getResultList();
    }

    @GetMapping("/statements")
    List<Statement> statements(@RequestParam(defaultValue = "") String prefix) {
        return rows.createQuery("FROM Statement WHERE locate(?1, account) = 1 ORDER BY account", Statement.class)
                .setParameter(1, prefix).getResultList();
    }
}
