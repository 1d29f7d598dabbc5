package example.bank;

import org.axonframework.commandhandling.gateway.CommandGateway;
import org.axonframework.config.ProcessingGroup;
import org.axonframework.modelling.saga.SagaEventHandler;
import org.axonframework.modelling.saga.SagaLifecycle;
import org.axonframework.modelling.saga.StartSaga;
import org.axonframework.spring.stereotype.Saga;

/** Credits the receiver of a transfer. A real bank would also retry or refund a credit that fails. */
@Saga
@ProcessingGroup("transfers")
public class TransferSaga {
    @StartSaga
    @SagaEventHandler(associationProperty = "booking")
    void on(Events.TransferStarted event, CommandGateway commands) {
        commands.send(new Commands.Book(event.to, event.booking, event.cents));
    }

    @SagaEventHandler(associationProperty = "booking")
    void on(Events.Booked event) {
        SagaLifecycle.end();
    }
}
