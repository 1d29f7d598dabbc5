package example.bank;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** A row of the projection. */
@Entity
public class Balance {
    @Id
    private String account;
    private long cents;
    private long replayed;

    protected Balance() {
    }

    Balance(String account) {
        this.account = account;
    }

    public String getAccount() {
        return account;
    }

    public long getCents() {
        return cents;
    }

    /** Returns how many of the bookings came from a replay. */
    public long getReplayed() {
        return replayed;
    }

    void book(long amount, boolean isReplay) {
        cents += amount;
        replayed += isReplay ? 1 : 0;
    }
}
