package example.bank;

import jakarta.persistence.EntityManager;
import org.axonframework.queryhandling.QueryHandler;
import org.springframework.stereotype.Component;

/** The second handler of the scatter-gather query. */
@Component
class Transfers {
    private final EntityManager rows;

    Transfers(EntityManager rows) {
        this.rows = rows;
    }

    @QueryHandler(queryName = "report")
    String report(String prefix) {
        return rows.createQuery("SELECT count(*) FROM SagaEntry").getSingleResult() + " open transfers";
    }
}
