package example.bank;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** How many events of an account have arrived. */
@Entity
public class Statement {
    @Id
    private String account;
    private long events;
    private long gaps;

    protected Statement() {
    }

    Statement(String account) {
        this.account = account;
    }

    public String getAccount() {
        return account;
    }

    public long getEvents() {
        return events;
    }

    /** Returns how many events have arrived before an earlier one. */
    public long getGaps() {
        return gaps;
    }

    /** Counts an event, unless it is a repetition. */
    void add(long sequenceNumber) {
        gaps += sequenceNumber > events ? 1 : 0;
        events = Math.max(events, sequenceNumber + 1);
    }
}
