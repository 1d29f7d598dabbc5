package example.bank;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** A scheduled event that has arrived. */
@Entity
public class Reminder {
    @Id
    private String eventId;
    private String text;

    protected Reminder() {
    }

    Reminder(String eventId, String text) {
        this.eventId = eventId;
        this.text = text;
    }
}
