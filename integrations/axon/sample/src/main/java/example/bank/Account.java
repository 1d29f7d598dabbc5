package example.bank;

import org.axonframework.commandhandling.CommandHandler;
import org.axonframework.eventsourcing.EventSourcingHandler;
import org.axonframework.modelling.command.AggregateIdentifier;
import org.axonframework.modelling.command.AggregateLifecycle;
import org.axonframework.spring.stereotype.Aggregate;

/** An event-sourced account. It does not detect repeated commands, so one that is delivered twice is booked twice. */
@Aggregate(snapshotTriggerDefinition = "snapshots")
class Account {
    @AggregateIdentifier
    private String id;
    private long cents;

    Account() {
    }

    @CommandHandler
    Account(Commands.Open command) {
        AggregateLifecycle.apply(new Events.Opened(command.account));
    }

    @CommandHandler
    long handle(Commands.Book command) {
        book(command.booking, command.cents);
        return cents;
    }

    @CommandHandler
    long handle(Commands.Transfer command) {
        if (command.cents <= 0) {
            throw new IllegalArgumentException("a transfer needs a positive amount");
        }
        book(command.booking, -command.cents);
        AggregateLifecycle.apply(new Events.TransferStarted(command.booking, command.cents, command.to));
        return cents;
    }

    @EventSourcingHandler
    void on(Events.Opened event) {
        id = event.account;
    }

    @EventSourcingHandler
    void on(Events.Booked event) {
        cents += event.cents;
    }

    private void book(String booking, long amount) {
        if (cents + amount < 0) {
            throw new IllegalStateException("insufficient funds");
        }
        AggregateLifecycle.apply(new Events.Booked(id, booking, amount));
    }
}
