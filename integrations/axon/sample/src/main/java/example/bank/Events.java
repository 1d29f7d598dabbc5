package example.bank;

/** The events of an account. */
final class Events {
    private Events() {
    }

    /** The account was opened. */
    public static final class Opened {
        final String account;

        Opened(String account) {
            this.account = account;
        }
    }

    /** The balance changed. */
    public static final class Booked {
        final String account;
        final String booking;
        final long cents;

        Booked(String account, String booking, long cents) {
            this.account = account;
            this.booking = booking;
            this.cents = cents;
        }

        public String getBooking() {
            return booking;
        }
    }

    /** The time of a reminder has come. */
    public static final class Reminded {
        final String text;

        Reminded(String text) {
            this.text = text;
        }
    }

    /** An amount was withdrawn for another account. */
    public static final class TransferStarted {
        final String booking;
        final long cents;
        final String to;

        TransferStarted(String booking, long cents, String to) {
            this.booking = booking;
            this.cents = cents;
            this.to = to;
        }

        public String getBooking() {
            return booking;
        }
    }
}
