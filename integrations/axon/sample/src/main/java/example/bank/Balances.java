package example.bank;

import jakarta.persistence.EntityManager;
import java.util.List;
import org.axonframework.config.ProcessingGroup;
import org.axonframework.eventhandling.EventHandler;
import org.axonframework.eventhandling.ReplayStatus;
import org.axonframework.eventhandling.ResetHandler;
import org.axonframework.queryhandling.QueryHandler;
import org.axonframework.queryhandling.QueryUpdateEmitter;
import org.springframework.stereotype.Component;

/** The projection and its queries. Rows and tokens are committed in one transaction. */
@Component
@ProcessingGroup(Balances.PROCESSOR)
class Balances {
    static final String PROCESSOR = "balances";

    private final EntityManager rows;
    private final QueryUpdateEmitter updates;

    Balances(EntityManager rows, QueryUpdateEmitter updates) {
        this.rows = rows;
        this.updates = updates;
    }

    @EventHandler
    void on(Events.Opened event) {
        rows.persist(new Balance(event.account));
    }

    @EventHandler
    void on(Events.Booked event, ReplayStatus status) {
        Balance balance = rows.find(Balance.class, event.account);
        balance.book(event.cents, status.isReplay());
        updates.emit(String.class, event.account::equals, balance);
    }

    @ResetHandler
    void reset() {
        rows.createQuery("DELETE FROM Balance").executeUpdate();
    }

    @QueryHandler(queryName = "balance")
    Balance balance(String account) {
        Balance balance = rows.find(Balance.class, account);
        if (balance == null) {
            throw new IllegalArgumentException("unknown account " + account);
        }
        return balance;
    }

    @QueryHandler(queryName = "balances")
    List<Balance> balances(String prefix) {
        return rows.createQuery("FROM Balance WHERE locate(?1, account) = 1 ORDER BY account", Balance.class)
                .setParameter(1, prefix).getResultList();
    }

    @QueryHandler(queryName = "report")
    String report(String prefix) {
        return balances(prefix).stream().mapToLong(Balance::getCents).sum() + " cents";
    }
}
