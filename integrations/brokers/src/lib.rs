//! Bridges between Evener and Kafka or AMQP brokers.
