package example.bank;

import org.axonframework.modelling.command.TargetAggregateIdentifier;

/** The commands of an account. They are not records, which the default serializer cannot read. */
final class Commands {
    private Commands() {
    }

    /** Opens an empty account. */
    static final class Open {
        @TargetAggregateIdentifier
        final String account;

        Open(String account) {
            this.account = account;
        }
    }

    /** Deposits an amount, or withdraws a negative one. */
    static final class Book {
        @TargetAggregateIdentifier
        final String account;
        final String booking;
        final long cents;

        Book(String account, String booking, long cents) {
            this.account = account;
            this.booking = booking;
            this.cents = cents;
        }
    }

    /** Moves an amount to another account. */
    static final class Transfer {
        @TargetAggregateIdentifier
        final String account;
        final String booking;
        final long cents;
        final String to;

        Transfer(String account, String booking, long cents, String to) {
            this.account = account;
            this.booking = booking;
            this.cents = cents;
            this.to = to;
        }
    }
}
